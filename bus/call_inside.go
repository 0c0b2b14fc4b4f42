package bus

import (
	"cmp"
	"context"
	"slices"
	"time"
)

// A handler keeps what it has while it waits in a Call: its place, its key, its shard, its permit. If the
// envelope needs one of them, both would wait for ever. So such a Call looks once in each HopTimeout.

// caller is the handler that waits in a Call, as far as the envelope may need what it has.
type caller struct {
	ex     *executor
	loops  bool // it may be in the loop of a shard
	permit bool // it has one of MaxHandlers
	own    bool // the envelope, or a copy, is to visit its stage

	waited  time.Duration // at the latest look
	counted bool          // among those whom the permits know to wait in a Call
}

// callerOf returns who calls s with ctx and that slip; the zero value if that is no handler of the bus.
func (s *Stage) callerOf(ctx context.Context, slip Slip) caller {
	b := s.bus
	ex, ok := ownValue(ctx, executorKey{}).(*executor)
	if !ok || ex.stage.bus != b {
		return caller{}
	}
	return caller{
		ex: ex, loops: b.cfg.Shards > 0 && !ex.stage.blocking, permit: b.permits.limited.Load(),
		own: s.passesTo(ex.stage.name) || slices.ContainsFunc(slip.ahead(), func(name string) bool { return b.lookup(name).passesTo(ex.stage.name) }),
	}
}

// passesTo says whether s, which may be nil, is the stage of that name or has copies made for it.
func (s *Stage) passesTo(name string) bool {
	if s == nil || s.name == name {
		return s != nil
	}
	t := s.mu.topic // immutable
	return t != nil && slices.ContainsFunc(*t.subs.Load(), func(sub *subscription) bool { return sub.to.passesTo(name) })
}

// mayObstruct says whether there is anything to look at.
func (c *caller) mayObstruct() bool { return c.loops || c.permit || c.own }

// obstructs returns what the handler is in the way of, after it has waited so long once more, or nil.
func (c *caller) obstructs(limit time.Duration) error {
	s, since := c.ex.stage, c.ex.busySince()
	c.waited += limit
	waits := since != 0 && time.Duration(s.bus.clock.Now()-since) >= c.waited
	c.count(waits && c.permit)
	switch {
	case !waits: // it has left the Call to a goroutine, and has returned
	case c.permit && s.bus.permits.allCall():
		return errHoldsPermit
	case c.loops && c.ex.holdsOthersUp():
		return errHoldsShard
	case c.own && slices.ContainsFunc(cmp.Or(s.whole, s).workers(), func(p *Stage) bool { return p.keepsWaiting(limit) }):
		return errHoldsPlace
	}
	return nil
}

// count tells the permits whether the handler waits with one of them.
func (c *caller) count(waits bool) {
	if waits == c.counted {
		return
	}
	n := -1
	if c.counted = waits; waits {
		n = 1
	}
	c.ex.stage.bus.permits.noteCalls(c.ex, n)
}

// keepsWaiting says whether something has waited for its start at s for that long.
func (s *Stage) keepsWaiting(d time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	first := s.oldestLocked()
	return first != 0 && time.Duration(s.bus.clock.Now()-first) >= d
}
