package bus

import "github.com/sedabus/seda/reason"

// counters are a stage's monotonic counts, guarded by Stage.mu.
type counters struct {
	accepted  uint64 // new envelopes of the bus's account, by publish
	letters   uint64 // of it: dead letters that entered as a dead-letter stage
	redriven  uint64 // of it: redrives
	entered   uint64 // everything that entered: publishes, hops, copies
	copies    uint64 // of it: copies of a pub/sub stage
	hopped    uint64 // left to the next stage
	delivered uint64 // handler calls started and deliveries handed out
	nacked    uint64 // handler errors
	retried   uint64 // deliveries after the first, scheduled
	late      uint64 // settlements after the end
	panics    uint64
	detached  uint64 // subscribers detached for lag
	lapsed    uint64 // leases that lapsed
	moved     int64  // in sharded mode: came from other parts, less those that went there
	end       [2]ends
}

// ends counts how envelopes ended here: own ones, and copies.
type ends struct {
	completed    uint64
	deadLettered uint64
	abandoned    uint64
	drops        uint64 // for all reasons
	dropped      [reason.Count]uint64
}

func (e *ends) total() uint64 { return e.completed + e.deadLettered + e.abandoned + e.drops }

func (e *ends) drop(why reason.Reason, n int) {
	e.dropped[why] += uint64(n)
	e.drops += uint64(n)
}

// take adds what t says of the account, and clears that.
func (c *counters) take(t *tally) {
	c.hopped += t.hopped
	c.end[0].completed += t.completed[0]
	c.end[1].completed += t.completed[1]
	t.hopped, t.completed = 0, [2]uint64{}
}

// left is how many envelopes have left the stage.
func (c *counters) left() uint64 { return c.hopped + c.end[0].total() + c.end[1].total() }

// acked is how many of them were acknowledged.
func (c *counters) acked() uint64 { return c.hopped + c.end[0].completed + c.end[1].completed }

// here is how many have not.
func (c *counters) here() int { return int(c.entered-c.left()) + int(c.moved) }

func copyIndex(e *Envelope) int {
	if e.flags&flagCopy != 0 {
		return 1
	}
	return 0
}

// endLocked counts the end of e at s. Whoever calls it tells of that end once the
// lock is released, and then calls told: a shutdown waits for it.
func (s *Stage) endLocked(e *Envelope, end End, why reason.Reason) {
	if s.mu.desk.hasOverdue() {
		s.mu.desk.unqueuedLocked(e.id)
	}
	s.bus.untold.Add(1)
	c := &s.mu.count.end[copyIndex(e)]
	switch end {
	case Completed:
		c.completed++
	case DeadLettered:
		c.deadLettered++
	case Dropped:
		c.drop(why, 1)
	case Abandoned:
		c.abandoned++
	}
}
