package bus

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/clock"
)

// timedContext is the context of calls that have a time limit. Most handlers return
// long before it and never ask: so the timer, and the context that it cancels, are
// made when somebody wants to wait for it. One that nobody has asked serves the next call, too.
type timedContext struct {
	context.Context //nolint:containedctx // this is a context

	clock *clock.Clock
	until atomic.Int64  // by the clock: the limit of the call under way, or of the last one
	state atomic.Uint32 // see below
	mu    struct {
		sync.Mutex
		real   context.Context //nolint:containedctx // the one that is asked from then on
		cancel context.CancelFunc
		polls  int // calls of Err without real
	}
}

// The bits of a timedContext's state.
const (
	timedIdle  uint32 = 0
	timedCall  uint32 = 1 // its call is under way
	timedAsked uint32 = 2 // it belongs to that call for good
)

// timedContextFor returns the context of a call that is to end at until.
func (ex *executor) timedContextFor(until int64) *timedContext {
	c := ex.limited.Load()
	if c != nil && c.state.Load() == timedIdle {
		if c.until.Load() != until { // a store is a fence
			c.until.Store(until)
		}
		if c.state.CompareAndSwap(timedIdle, timedCall) {
			return c
		}
	}
	c = &timedContext{Context: ex.ctx, clock: ex.stage.bus.clock}
	c.until.Store(until)
	c.state.Store(timedCall)
	ex.limited.Store(c)
	return c
}

// asked says that c, whose call is under way, serves no further one.
func (c *timedContext) asked() bool { return c.state.Load() != timedCall }

// serve lets c go on from one call to the next, which is to end at until, and reports whether it
// can. Who asks it for the first time reads the limit after it has said so: it gets this one, or is seen here.
func (c *timedContext) serve(until int64) bool {
	if c.until.Load() != until {
		c.until.Store(until)
	}
	return !c.asked()
}

// Deadline returns the time limit: it is never later than that of the parent, which
// has none.
func (c *timedContext) Deadline() (time.Time, bool) { return c.clock.Wall(c.until.Load()), true }

// Done is closed at the time limit, when the delivery is cancelled, and when the call
// has returned.
func (c *timedContext) Done() <-chan struct{} { return c.make().Done() }

// Err says why Done is closed.
func (c *timedContext) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.real == nil && c.mu.polls < mostPolls {
		c.mu.polls++
		if !c.askLocked() && c.Context.Err() == nil && c.clock.Now() < c.until.Load() {
			return nil
		}
	}
	return c.makeLocked().Err()
}

// mostPolls is how often Err, which each publish calls, looks at the clock before a timer is the cheaper.
const mostPolls = 8

// askLocked binds c to its call, and reports whether that is over.
func (c *timedContext) askLocked() (over bool) { return c.state.Or(timedAsked)&timedCall == 0 }

// Value answers package context, which looks for what it derives contexts from by a
// key of this type.
func (c *timedContext) Value(key any) any {
	if _, ok := key.(*int); ok {
		return c.make().Value(key)
	}
	return c.Context.Value(key)
}

func (c *timedContext) make() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.makeLocked()
}

func (c *timedContext) makeLocked() context.Context {
	if c.mu.real == nil {
		over := c.askLocked()
		c.mu.real, c.mu.cancel = context.WithDeadlineCause(c.Context, c.clock.Wall(c.until.Load()), errHandlerTimeout) //nolint:fatcontext // made once
		if over {
			c.mu.cancel()
		} else if c.mu.real.Err() != nil {
			c.clock.Touch() // the limit may be by a coarse reading that is old, and so would be the next call's
		}
	}
	return c.mu.real
}

// end is called when the handler has returned, once or more.
func (c *timedContext) end() {
	if c.state.CompareAndSwap(timedCall, timedIdle) || c.state.Load() == timedIdle {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state.Store(timedAsked); c.mu.real != nil {
		c.mu.cancel()
	}
}
