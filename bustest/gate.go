package bustest

import (
	"context"
	"sync"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// Gate holds handlers until the test lets them go. It is safe for concurrent use. Make one with
// NewGate, inside the bubble: with one from outside, synctest.Wait hangs while a handler waits.
//
// In sharded mode a handler at the gate holds up its shard, unless its stage is Blocking. The
// bus keeps checking that shard, so virtual time keeps advancing. With [bus.AutoShards] that also
// happens in a Blocking stage, since the bus keeps checking GOMAXPROCS. A test that then waits in
// vain, as for room or for a reply, never ends, whereas without shards it fails as a deadlock.
// In either mode it never ends while a subscriber that has been unsubscribed is at the gate: the
// bus keeps checking whether that is done. Give such a wait a context with a timeout.
type Gate struct {
	open chan struct{}
	pass chan struct{}
	once sync.Once

	mu      sync.Mutex
	waiting int
	passed  int
}

// NewGate returns a closed gate.
func NewGate() *Gate {
	return &Gate{open: make(chan struct{}), pass: make(chan struct{})}
}

// Handler returns a handler that waits at the gate and then calls h, which may
// be nil. It returns the error of [Gate.Wait] if there is one.
func (g *Gate) Handler(h bus.Handler) bus.Handler {
	return func(ctx context.Context, e *bus.Envelope) error {
		if err := g.Wait(ctx); err != nil {
			return err
		}
		if h == nil {
			return nil
		}
		return h(ctx, e)
	}
}

// Wait waits at the gate. If ctx ends first, it returns the context's cause. It also does so at
// an open gate if ctx has already ended.
func (g *Gate) Wait(ctx context.Context) error {
	g.add(1, 0)
	defer g.add(-1, 1)
	if ctx.Err() != nil { // the select would leave it to chance, and might use up a pass
		return context.Cause(ctx)
	}
	select {
	case <-g.open:
		return nil
	case <-g.pass:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (g *Gate) add(waiting, passed int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting += waiting
	g.passed += passed
}

// Waiting is the number of handlers at the gate.
func (g *Gate) Waiting() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.waiting
}

// Passed is the number of handlers that have left the gate, including those that left because
// their context ended.
func (g *Gate) Passed() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.passed
}

// Pass lets n handlers through, one at a time, and waits for each to arrive. At an open gate it
// does nothing. If fewer arrive, it waits for ever, which package synctest reports as a deadlock;
// but see [Gate] for sharded mode, if a handler waits at another gate.
func (g *Gate) Pass(n int) {
	for range n {
		select {
		case g.pass <- struct{}{}:
		case <-g.open:
			return
		}
	}
}

// Open lets all through, now and later.
func (g *Gate) Open() { g.once.Do(func() { close(g.open) }) }

// Refuse is an admission policy that refuses with a reason while it is switched
// on. The zero value admits everything. Give [Refuse.Shedder] to a stage.
type Refuse struct {
	shedder.Passive

	once    sync.Once
	shedder *shedder.Shedder

	mu      sync.Mutex
	verdict shedder.Verdict
	asked   int
}

// Shedder returns a shedder with r as its policy; every call returns the same one.
func (r *Refuse) Shedder() *shedder.Shedder {
	r.once.Do(func() {
		s, err := shedder.New(shedder.Config{Policy: r})
		invariant.Check(err == nil, "a shedder with a policy alone is valid")
		r.shedder = s
	})
	return r.shedder
}

// With makes r refuse with v from now on, if v has a Reason. The zero Verdict makes it admit
// again. The bus reuses an error for 10 ms, so let that time pass if only the figures of v, such
// as RetryAfter, have changed.
func (r *Refuse) With(v shedder.Verdict) {
	if v.Reason != reason.None {
		v.Action = shedder.Refuse
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.verdict = v
}

// Shed makes it refuse with reason shed.
func (r *Refuse) Shed() { r.With(shedder.Verdict{Reason: reason.Shed}) }

// Asked is how often r was asked.
func (r *Refuse) Asked() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.asked
}

// Admit implements shedder.Policy.
func (r *Refuse) Admit(*shedder.Request) shedder.Verdict {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.asked++
	return r.verdict
}
