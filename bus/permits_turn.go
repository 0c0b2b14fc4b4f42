package bus

import (
	"cmp"
	"slices"
)

// Where more stages have work than MaxHandlers allows, an even part is less than one permit, so it is one of time. By turns
// alone a quick stage would make one call for each of a slow one. The law is that of a shard's loop, see shard_turn.go.

// permitClock is the virtual time of the bus's permits, in nanoseconds; guarded by their lock.
type permitClock struct {
	now    int64 // the highest tag with which a claim has begun
	latest int64 // the highest tag
}

// permitTime is what a stage has had of the time of the bus's permits; guarded by their lock.
type permitTime struct {
	tag     int64 // the virtual time at which its next claim is due
	unused  int64 // of its share, since its last claim
	savings savings
}

// permitTime returns that of the whole stage. The lock of the permits is held.
func (s *Stage) permitTime() *permitTime {
	c, t := &s.bus.turns, &cmp.Or(s.whole, s).permitted
	if t.tag > c.latest { // see lastTag
		t.tag = c.now
	}
	return t
}

func permitTag(s *Stage) int64 { return s.permitTime().tag }

// catchUp begins a turn at the virtual time now: what was left unused does not put a stage ahead.
func (t *permitTime) catchUp(now int64) {
	if t.tag < now {
		t.unused, t.tag = min(t.unused+now-t.tag, int64(maxDuration)), now
	}
}

// chargePermitLocked books the claim of ex that was over at end, if stages wait for a permit.
func (ex *executor) chargePermitLocked(end int64) {
	s, p := ex.stage, ex.permit.bus
	if p == nil || !ex.working || !p.wanted() {
		return
	}
	most := int64(s.bus.cfg.Stall) // else hops to a slow stage would time out while each of the others has as long
	took, last := min(max(0, end-ex.start), most), s.backlogLocked() == 0
	p.mu.Lock()
	defer p.mu.Unlock()
	c := &s.bus.turns
	if c.latest > lastTag {
		*c = permitClock{}
	}
	t := s.permitTime()
	lone := last && took > leastCharge && ex.start-t.savings.ended >= took
	charge := max(leastCharge, t.savings.cover(took, t.unused, most, lone))
	t.unused, t.savings.ended = 0, end
	c.now = max(c.now, t.tag)
	t.tag = max(c.now, max(t.tag, s.subscribersTagLocked(permitTag))+charge)
	c.latest = max(c.latest, t.tag)
}

// permitDue is in how much virtual time s is to get a first permit. The lock of the permits is held.
func (s *Stage) permitDue() int64 { return max(0, permitTag(s)-s.bus.turns.now) }

// turnGoesOnLocked says whether s, which has one permit, is due before all that wait without any, and none of its other parts waits.
func (p *permits) turnGoesOnLocked(s *Stage) bool {
	own, due := p.share(s), s.permitDue()
	return !slices.ContainsFunc(p.mu.queue, func(o *Stage) bool {
		k := p.share(o)
		return (k.held == 0 && o.permitDue() <= due) || (k == own && o != s)
	})
}
