package bus_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/reason"
)

// errMix is how handlers of a mix fail.
var errMix = errors.New("failed")

// handler returns the stage's handler.
func (m *mix) handler(st *mixStage) bus.Handler {
	return func(ctx context.Context, e *bus.Envelope) (err error) {
		c := m.books.begin(st, e)
		acked := false
		defer func() { // also after a panic
			c.end(acked, e.Slip.Stages())
		}()
		if m.has(withQuick) {
			m.wait(quickCall)
		}
		err = m.work(ctx, c, e)
		acked = err == nil
		return err
	}
}

// work does what chance says; when the mix is to end, nothing but acknowledge.
func (m *mix) work(ctx context.Context, c *call, e *bus.Envelope) error {
	if m.calm.Load() {
		return nil
	}
	rnd := rand.New(rand.NewPCG(m.seed, uint64(c.p.n)<<20|uint64(c.turn)<<8|uint64(e.Attempt())))
	d := time.Duration(rnd.IntN(3000)) * time.Microsecond
	switch what := rnd.IntN(60); {
	case what < 12 && m.has(withWaits):
		m.wait(d)
	case what == 12 && m.has(withWaits):
		m.wait(10 * d)
		if err := ctx.Err(); err != nil {
			c.p.because(reason.Attempts, reason.RetryTime)
			return err
		}
	case what < 18 && m.has(withFailures):
		return m.failure(rnd, c.p, d)
	case what < 20 && m.has(withPanics):
		c.p.because(reason.Attempts, reason.RetryTime)
		if what == 18 {
			runtime.Goexit()
		}
		panic("boom")
	case what < 23 && m.has(withPushes) && c.turn < 8:
		if c.p.copy {
			c.p.because(reason.Invalid)
		}
		e.Push(m.names[rnd.IntN(len(m.names))])
	case what < 25 && m.has(withRekeys):
		c.p.mu.Lock()
		c.p.loose = true
		c.p.mu.Unlock()
		e.Rekey(m.key(rnd))
	case what < 28 && m.has(withInside):
		m.publishInside(ctx, rnd)
	case what == 28:
		e.Reply(c.p.n)
		e.SetHeader("seen", c.st.name)
	}
	return nil
}

// failure draws one of the ways to refuse an envelope.
func (*mix) failure(rnd *rand.Rand, p *piece, d time.Duration) error {
	switch rnd.IntN(6) {
	case 0:
		p.because(reason.RetryTime)
		return bus.RetryAfter(d)
	case 1:
		p.because(reason.RetryTime)
		return bus.RetryNow()
	case 2:
		p.because(reason.Handler)
		return bus.DeadLetter("bad")
	case 3:
		p.because(reason.Discarded)
		return bus.Discard("old")
	default:
		p.because(reason.Attempts, reason.RetryTime)
		return errMix
	}
}

// publishInside publishes from inside a handler: it must not wait for long, since
// the stage may be waiting for this very handler.
func (m *mix) publishInside(ctx context.Context, rnd *rand.Rand) {
	s := m.stages[rnd.IntN(len(m.stages))]
	it := m.books.item("", s.name, nil)
	e := &bus.Envelope{Payload: it.root, OnDone: it.done, Key: m.key(rnd)}
	ctx, cancel := context.WithTimeout(ctx, time.Millisecond)
	defer cancel()
	it.verdict(s.Publish(ctx, e))
}

// consume works as a pull consumer until the bus has ended.
func (m *mix) consume(st *mixStage, seed uint64) {
	rnd := rand.New(rand.NewPCG(m.seed, seed))
	leases := make([]*bus.Lease, 1+rnd.IntN(5))
	for {
		n, err := st.ReceiveBatch(context.Background(), leases)
		if err != nil {
			if !errors.Is(err, bus.ErrClosed) {
				m.books.faultf("%s: receive: %v", st.name, err)
			}
			return
		}
		for _, l := range leases[:n] {
			m.settle(st, l, rnd)
		}
	}
}

// settle works on a lease and gives it back, or forgets to.
func (m *mix) settle(st *mixStage, l *bus.Lease, rnd *rand.Rand) {
	e := l.Envelope()
	c := m.books.begin(st, e)
	rest := e.Slip.Stages()
	if st.Config().Lease > 0 && !m.calm.Load() && rnd.IntN(20) == 0 {
		c.p.because(reason.Attempts, reason.RetryTime)
		c.end(false, nil)
		return // it lapses
	}
	if m.has(withWaits) && !m.calm.Load() && rnd.IntN(5) == 0 {
		if st.lapses { // it may lapse meanwhile
			c.p.because(reason.Attempts, reason.RetryTime)
		}
		m.wait(time.Duration(rnd.IntN(4000)) * time.Microsecond)
	}
	if st.Config().Lease > 0 && rnd.IntN(10) == 0 {
		_ = l.Extend(time.Second)
	}
	var err error
	switch what := rnd.IntN(40); {
	case m.calm.Load() || what > 5 || !m.has(withFailures):
		err = m.ack(c, l, rest)
	case what == 0:
		c.p.because(reason.RetryTime)
		c.end(false, nil)
		err = l.RetryAfter(time.Millisecond)
	case what == 1:
		c.p.because(reason.Handler)
		c.end(false, nil)
		err = l.DeadLetter("bad")
	default:
		failed := m.failure(rnd, c.p, time.Millisecond)
		c.end(false, nil)
		err = l.Nack(failed)
	}
	if err != nil && !m.has(withCancels) && !errors.Is(err, bus.ErrSettled) && !errors.Is(err, bus.ErrLeaseExpired) && !errors.Is(err, bus.ErrClosed) {
		m.books.faultf("%s: settle: %v", st.name, err)
	}
}

// ack acknowledges. It may be refused, and the next stage may have the envelope at
// once: so the books are closed meanwhile.
func (*mix) ack(c *call, l *bus.Lease, rest []string) error {
	c.release()
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	err := l.Ack()
	c.endLocked(err == nil, rest)
	return err
}
