package bus

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// batchRoom is the room that a shedder or an adaptive window leaves so that batches can fill. Both size the queue by the
// rate that they measure, and both shorten it when calls get slow. A consumer whose time hardly depends on the size of its batch then
// gets less done, which shortens the queue again. So while work is kept out and batches are not full, more room is tried.
// It stays if it pays: a consumer that takes its time for each envelope would only make work wait longer.
type batchRoom struct {
	room, before int           // now, and before the trial
	seen, base   batchSamples  // so far, and before the trial; base is empty without one
	since        int64         // bus clock; batches that began earlier say nothing about this room
	rest, rested int           // rounds until the next trial, and how many they were at first
	each         time.Duration // what an envelope took in the trial that caused that rest
	unacked      int           // deliveries since the last of a batch was acked
	held         int           // what consumers could hold before the latest trial
	undo         int           // deliveries for which that is believed again, after the trial has failed
}

// batchSamples sums up the batches of one round.
type batchSamples struct {
	batches, envelopes int
	first, took        time.Duration // until the first and the last ack
	late               int           // batches whose oldest envelope missed its deadline
	tight              bool          // work was kept out
}

const (
	batchRound    = 8   // batches
	batchGrowth   = 3   // the most room, in mean batches
	batchRest     = 8   // times as long after each trial that fails
	batchMostRest = 256 // rounds
)

// each is the time that they took for an envelope.
func (s *batchSamples) each() time.Duration { return s.took / time.Duration(s.envelopes) }

// endRound judges the trial and begins the next one. Consumers ask for batches of that size, and can hold so many.
func (b *batchRoom) endRound(size, held int) {
	seen := b.seen
	b.seen, b.rest = batchSamples{}, max(0, b.rest-1)
	if seen.each() > 2*b.each { // that was another time
		b.rest, b.rested = 0, 0
	}
	if b.base.batches > 0 && (seen.tight || seen.envelopes >= 2*b.base.envelopes) { // else the room is not used up yet
		b.judge(&seen)
	}
	mean, together := seen.envelopes/batchRound, seen.first > seen.took/2
	if seen.tight && together && b.rest == 0 && mean < size-size/5 {
		b.base, b.before, b.room, b.held, b.undo = seen, b.room, size, held, 0
	}
	b.room = min(b.room, size, batchGrowth*mean)
}

// judge keeps the room if batches have grown, took longer by less than the root of that, and are as much in time as before.
func (b *batchRoom) judge(seen *batchSamples) {
	const leastGrowth = 1.2
	base, grown := b.base, float64(seen.envelopes)/float64(b.base.envelopes)
	b.base = batchSamples{}
	switch {
	case grown < leastGrowth: // something else limits them, and the trial has cost nothing
	case float64(seen.took) < math.Sqrt(grown)*float64(base.took) && seen.late <= base.late+1:
		b.rested = 0
		return
	default:
		b.backOff(seen.each())
	}
	b.room = min(b.room, b.before)
}

// backOff puts the next trial off after one that has failed.
func (b *batchRoom) backOff(each time.Duration) {
	b.rested = min(max(1, batchRest*b.rested), batchMostRest)
	b.rest, b.each, b.undo = b.rested, each, 2*batchRound*b.held
}

// mostHeld is told of each delivery, and limits the estimate of what consumers can hold. The queue is sized by that
// estimate, which follows the batches. Without a limit a trial would feed on itself, and outlast its failure.
func (b *batchRoom) mostHeld() int {
	switch {
	case b.base.batches > 0:
		return b.held + max(b.room, b.held) // the room alone would be far too little for consumers that are added
	case b.undo > 0:
		b.undo--
		return b.held
	}
	return math.MaxInt
}

// lapses is told of each delivery, of which consumers can hold so many. It gives the room up, and says so, after a
// round without an acked batch: consumers no longer take batches, or those of this size fail or outlast their lease.
func (b *batchRoom) lapses(held int) bool {
	if b.room == 0 {
		return false
	}
	if b.unacked++; (b.unacked-held)/batchRound < b.room {
		return false
	}
	if b.base.batches > 0 {
		b.backOff(b.base.each())
	}
	b.room, b.unacked, b.seen, b.base = 0, 0, batchSamples{}, batchSamples{}
	return true
}

// keepsOut says that s has no room in any part, or that its shedder has refused work since then.
func (s *Stage) keepsOut(since int64) bool {
	whole := cmp.Or(s.whole, s)
	return (s.shed != nil && s.door.shedAt.Load() > since) || whole.crowdedAnywhere() ||
		!slices.ContainsFunc(whole.workers(), func(p *Stage) bool { return p.hopRoom() > 0 })
}

// markBatch makes the first and the last of got report on their batch, which had room for size.
func (s *Stage) markBatch(got []*Lease, size int) {
	s.consumers().asked(size)
	got[0].leads, got[len(got)-1].batch = true, int32(len(got))
}

// noteBatchLocked is told when such a one is acked, before its place is free.
func (s *Stage) noteBatchLocked(l *Lease, now int64) {
	c := s.consumers()
	c.mu.Lock()
	defer c.mu.Unlock()
	b := &c.mu.batches
	if l.batch > 0 {
		b.unacked = 0
	}
	if l.start < b.since {
		return
	}
	b.seen.tight = b.seen.tight || s.keepsOut(l.start) // either may be acked first
	if l.leads {
		b.seen.first += time.Duration(now - l.start)
		if l.given.deadline != 0 && !l.inTime {
			b.seen.late++
		}
	}
	if l.batch == 0 {
		return
	}
	b.seen.envelopes, b.seen.took = b.seen.envelopes+int(l.batch), b.seen.took+time.Duration(now-l.start)
	if b.seen.batches++; b.seen.batches < batchRound {
		return
	}
	was := b.room
	if b.endRound(int(c.size.Load()), int(c.n.Load())); b.room != was {
		b.since = now + 1
		c.room.Store(int32(b.room))
	}
}
