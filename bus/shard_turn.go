package bus

import (
	"slices"
	"time"
)

// The stages that want a loop share its time evenly. By turns alone a stage with a backlog of long calls would
// leave a quick one next to nothing, however little that needs. This is start-time fair queueing (Goyal, Vin and
// Cheng, SIGCOMM 1996): a part's tag is the virtual time at which its next claim is due, and the lowest comes first.

// fairClock is the virtual time of a loop, in nanoseconds. It belongs to who has the loop's permit, as do the tags.
type fairClock struct {
	now     int64     // the tag of the last claim
	latest  int64     // the highest tag
	guests  guestTime // of the turn that goes on
	slowest struct {  // the part whose calls take longest of late
		part  *Stage
		call  time.Duration // in the mean
		until int64         // bus clock
	}
}

// guestTime is what the next stages have taken that run along. Each has a share of its own, so a turn costs only its longest claim.
type guestTime struct{ sum, longest, lent int64 }

// leastCharge is what a claim counts for however short it was: quick stages simply take turns, and no clock that stands
// lets one keep the loop.
const leastCharge = int64(slowHandler)

// lastTag is where a virtual time begins anew, and forgets who is ahead. It would overflow within months: it is quicker than the
// real one by as many times as claims run at once, or are shorter than they count for. A tag above the highest is from before.
const lastTag = int64(maxDuration)

// tagOf is the tag of a part. What it has left unused does not put it ahead.
func (c *fairClock) tagOf(s *Stage) int64 {
	if s.tag > c.latest {
		return c.now
	}
	return max(c.now, s.tag)
}

// chargeLocked books the claim of ex that was over at end, but for the time that it has lent. It reports whether its
// stage still comes before all that wait for the loop. A thief has only time that nobody wanted.
func (ex *executor) chargeLocked(end int64) (first bool) {
	lent := ex.lentFor.Load()
	if lent != 0 {
		ex.lentFor.Add(-lent)
	}
	if !ex.permit.loops() && ex.guest == 0 {
		return false
	}
	s, c, took := ex.stage, &ex.shard().fair, max(0, end-ex.start-lent)
	if ex.guest > 0 {
		c.guests = guestTime{c.guests.sum + took, max(c.guests.longest, took), c.guests.lent + lent}
		return false
	}
	guests := c.guests
	if c.guests = (guestTime{}); ex.away != nil || ex.permitRun == 0 {
		return false
	}
	took = max(0, took-guests.lent)
	most := int64(s.bus.cfg.Stall) // a call that hung is not followed by as long a pause
	charge := min(max(took-guests.sum, guests.longest), most)
	took = min(took, most)
	if took >= leastCharge*int64(ex.claimed) || c.slowest.part != nil {
		c.compareLocked(s, max(1, ex.claimed), ex.unstarted, time.Duration(took), end)
	}
	if c.latest > lastTag {
		c.now, c.latest = 0, 0
	}
	v := &s.mu.savings
	lone := charge > leastCharge && ex.start-v.ended >= charge && s.backlogLocked() == 0
	charge, v.ended = v.cover(charge, max(0, c.now-s.tag), most, lone), end
	c.now = c.tagOf(s)
	s.tag = max(c.now, s.subscribersTagLocked(c.tagOf)) + max(leastCharge, charge)
	c.latest = max(c.latest, s.tag)
	return s.tag < c.latest && s.home.permits.wanted() && s.home.permits.allAfter(s.tag)
}

// subscribersTagLocked is the highest tag of the quick subscribers on the shard that drop what they have no room for,
// or 0. A topic comes after these: with as much time as they it would make copies only to drop them.
func (s *Stage) subscribersTagLocked(tagOf func(*Stage) int64) (tag int64) {
	if s.mu.topic == nil {
		return 0
	}
	for _, sub := range *s.mu.topic.subs.Load() {
		if to := sub.to; sub.lag != LagWait && to.home == s.home && !to.slow.Load() {
			tag = max(tag, tagOf(to))
		}
	}
	return tag
}

// savings are what a part has left unused of its share. They pay for a rare long claim, after which a stage that needs little
// would else stand until each busy one has had as long. So they do for a lone one, which follows a pause of its own length
// and leaves nothing waiting. They pay for no other, or a burst would keep the loop.
type savings struct {
	left, usual int64
	ended       int64 // the last claim, by the bus clock
}

// rareClaim is how many times as long as usual such a claim is, and over about how many the usual is taken.
const rareClaim = 8

// cover adds what was unused, up to most, and returns what remains of the charge.
func (v *savings) cover(charge, unused, most int64, lone bool) int64 {
	v.left = min(v.left+unused, most)
	var paid int64
	if lone {
		paid = min(charge, v.left)
	} else if charge > rareClaim*v.usual {
		paid = min(charge-v.usual, v.left)
	}
	v.left -= paid
	v.usual += (charge - v.usual) / rareClaim
	return charge - paid
}

// allAfter says whether all in line for a loop have higher tags.
func (p *permits) allAfter(tag int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !slices.ContainsFunc(p.mu.queue, func(s *Stage) bool { return p.loop.fair.tagOf(s) <= tag })
}

// next is the place of who comes next in a line that is not empty: of equals the first.
func (c *fairClock) next(line []*Stage) (at int) {
	for i, s := range line {
		if c.tagOf(s) == c.now {
			return i
		}
		if s.tag < line[at].tag {
			at = i
		}
	}
	return at
}

// turnSize is how many envelopes a part can handle in the time that it gets for one call of the slowest of its shard. So many
// have to be allowed to wait during that call. Else the part would get little done, look slow for that, and be allowed fewer still.
type turnSize struct {
	each  pace // of the loop's time, with the next stages that run along
	n     int
	time  time.Duration // of that call
	of    string        // whose it is
	until int64         // bus clock
}

// slowestKept is for how many of its calls the slowest is expected back.
const slowestKept = 16

// compareLocked takes in that n envelopes of s have taken so much of the loop's time. So many of them were dropped for their deadlines.
func (c *fairClock) compareLocked(s *Stage, n, dropped int, took time.Duration, now int64) {
	t, o := &s.mu.turn, &c.slowest
	if t.each.add(took/time.Duration(n), now, false); now > o.until || o.part == s {
		o.part, o.call = nil, 0
	}
	if call := t.each.mean; call >= max(slowHandler, o.call) { // not its pace, which has time that was lent, and all of a hang
		o.part, o.call, o.until = s, call, now+slowestKept*int64(call)
	}
	own := max(1, t.each.mean, s.mu.pace.mean) // each misses what s does in the turns of others
	fit := fitBeside(own, o.call)
	if dropped == n && fit > 0 { // these take no time, and while they fill the room nothing gets in that is in time at the next turn
		fit = s.whole.info.Load().Capacity
	}
	if s.sentLocked()+s.heldLocked() > 0 {
		t.n /= 2 // more would only wait for a next stage
	} else {
		t.n += n
	}
	t.n, t.time, t.until = min(t.n, fit), o.call, o.until
	if t.n > 0 {
		t.of = o.part.name
	}
}

// turnRoomLocked is how many may wait for a turn of s, beyond those that would where it had the shard to itself.
func (s *Stage) turnRoomLocked() int {
	if t := &s.mu.turn; t.n > 0 && s.needsLoop() && s.bus.clock.Coarse() < t.until {
		return t.n
	}
	return 0
}

// besideSlowLocked says that s has to wait long for its turns. Shards are hardly idle then, and would not take
// on what a run of publishes brings to one of them.
func (s *Stage) besideSlowLocked() bool {
	t := &s.mu.turn
	return t.time >= watchAfter && s.bus.clock.Coarse() < t.until
}

// fitBeside is how many more calls than one fit into a turn.
func fitBeside(call, turn time.Duration) int { return max(0, int(min(turn/call, maxCapacity))-1) }
