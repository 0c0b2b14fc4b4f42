package bus_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/reason"
)

// envelope draws one for st. What the driver publishes by itself, and what a
// producer does, comes in order.
func (m *mix) envelope(st *mixStage, way string) (*bus.Envelope, *item) {
	var hops []string
	for range m.pick(0, 0, 1, 2, 3) {
		hops = append(hops, m.names[m.rnd.IntN(len(m.names))])
	}
	nowhere := m.chance(1)
	if nowhere {
		hops = append(hops, "nowhere")
	}
	it := m.books.item(way, st.name, hops)
	if nowhere {
		it.because(reason.NoStage)
	}
	e := &bus.Envelope{Payload: it.root, OnDone: it.done, Key: m.key(m.rnd), Slip: bus.Via(hops...)}
	if m.chance(3) {
		e.Payload = odd{it.root}
		it.because(reason.Type)
	}
	if m.has(withDeadlines) && m.chance(15) {
		e.SetDeadline(time.Now().Add(time.Duration(m.rnd.IntN(50)-3) * time.Millisecond))
		it.because(reason.Expired, reason.Doomed)
	}
	if m.chance(30) {
		e.Meta = &bus.Meta{Class: []string{"high", "low", "other"}[m.rnd.IntN(3)]}
		if m.has(withDedup) {
			e.Meta.Idempotency = fmt.Sprint("once", m.rnd.IntN(200))
		}
	}
	return e, it
}

// context draws one that ends soon, or never does where time is virtual and all
// waits must come to an end by themselves.
func (m *mix) context() (context.Context, context.CancelFunc) {
	if m.chance(30) {
		return context.WithCancel(context.Background())
	}
	return context.WithTimeout(context.Background(), time.Duration(m.pick(0, 1, 5, 30))*time.Millisecond)
}

// apart runs f, which publishes, on a goroutine of its own.
func (m *mix) apart(h *mixHand, f func(ctx context.Context)) {
	ctx, cancel := m.context()
	m.late.Add(1)
	if h != nil {
		h.busy.Store(true)
	}
	m.out.Go(func() {
		f(ctx)
		cancel()
		if h != nil {
			h.busy.Store(false)
		}
		m.late.Add(-1)
	})
}

// steps does n random operations. Few runs are watched meanwhile: a reading helps a stage on, and could hide a lost wake-up.
func (m *mix) steps(n int) {
	if m.seed%4 == 2 {
		defer m.watch()()
	}
	for range n {
		m.step()
	}
}

// step does one random operation.
func (m *mix) step() {
	st := m.stages[m.rnd.IntN(len(m.stages))]
	switch op := m.rnd.IntN(100); {
	case op < 45:
		m.publish(st)
	case op < 65:
		if h := m.hands[m.rnd.IntN(len(m.hands))]; !h.busy.Load() {
			m.use(h)
		}
	case op < 82:
		m.operate(st)
	default:
		m.wait(time.Duration(m.rnd.IntN(5000)) * time.Microsecond)
		if m.bubble && m.chance(30) {
			synctest.Wait()
			m.balanced()
		}
	}
}

// publish publishes without a producer.
func (m *mix) publish(st *mixStage) {
	switch m.rnd.IntN(8) {
	case 0, 1, 2:
		for range m.pick(1, 3, 40) {
			e, it := m.envelope(st, "driver")
			it.verdict(st.TryPublish(e))
		}
	case 3, 4:
		e, it := m.envelope(st, "")
		m.apart(nil, func(ctx context.Context) { it.verdict(st.Publish(ctx, e)) })
	case 5:
		if !m.has(withDelays) {
			return
		}
		e, it := m.envelope(st, "")
		ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
		_, err := st.PublishAfter(ctx, time.Duration(m.rnd.IntN(9))*time.Millisecond, e)
		cancel()
		it.verdict(err)
	case 6:
		e, it := m.envelope(st, "")
		m.apart(nil, func(ctx context.Context) { m.call(ctx, st, e, it) })
	case 7:
		var es []bus.Envelope
		var its []*item
		for range m.pick(1, 10, 70) {
			e, it := m.envelope(st, "")
			es, its = append(es, *e), append(its, it)
		}
		m.apart(nil, func(ctx context.Context) {
			verdicts := make([]error, len(es))
			_, _ = st.PublishBatch(ctx, es, verdicts)
			for i, it := range its {
				it.verdict(verdicts[i])
			}
		})
	}
}

// call publishes and waits for the end. The context may be over before.
func (m *mix) call(ctx context.Context, st *mixStage, e *bus.Envelope, it *item) {
	if _, ok := ctx.Deadline(); ok {
		it.because(reason.Expired, reason.Doomed)
	}
	r, err := st.Call(ctx, e)
	switch {
	case errors.Is(err, bus.ErrRejected):
		it.verdict(err)
	case err != nil:
		it.verdict(nil)
	default:
		it.verdict(nil)
		if r.ID == 0 {
			m.books.faultf("%v: a call without result", it)
		}
	}
}

// use publishes with a producer.
func (m *mix) use(h *mixHand) {
	switch m.rnd.IntN(6) {
	case 0, 1:
		for range m.pick(1, 5, 70) {
			e, it := m.envelope(h.at, h.way)
			it.verdict(h.p.TryPublish(e))
		}
	case 2:
		e, it := m.envelope(h.at, h.way)
		f, next := m.envelope(h.at, h.way)
		m.apart(h, func(ctx context.Context) { it.verdict(h.p.Publish(ctx, e)); next.verdict(h.p.Publish(ctx, f)) })
	case 3:
		batch := h.p.Begin(64)
		var its []*item
		for range m.pick(1, 9, 64) {
			e, it := m.envelope(h.at, h.way)
			*batch.Next() = *e
			its = append(its, it)
		}
		m.apart(h, func(ctx context.Context) {
			_, err := batch.Publish(ctx)
			for i, it := range its {
				if err != nil {
					err = batch.Errs()[i]
					it.verdict(err)
					err = errMix // there is more to read
					continue
				}
				it.verdict(nil)
			}
		})
	case 4:
		if h.at.Config().Full != bus.Credit {
			return
		}
		n := m.pick(1, 3, 20)
		m.apart(h, func(ctx context.Context) {
			if err := h.p.Acquire(ctx, n); err != nil {
				m.books.refuse(err)
			}
		})
	case 5:
		h.p.Close()
		h.at = m.stages[m.rnd.IntN(len(m.stages))]
		h.p, h.way = h.at.Producer(), fmt.Sprint(h.way, "'")
	}
}

// operate does what operators do.
func (m *mix) operate(st *mixStage) {
	d := time.Duration(1+m.rnd.IntN(9)) * time.Millisecond
	switch op := m.rnd.IntN(12); {
	case op == 0 && m.has(withHolds):
		st.Suspend(bus.Hold{For: d})
	case op == 1 && m.has(withHolds):
		m.b.Pause(bus.Hold{For: d})
	case op == 2 && m.has(withHolds):
		st.Resume("")
	case op < 5 && m.has(withTuning):
		m.tune(st)
	case op == 5 && m.has(withReshard) && m.b.Shards() > 0:
		n := m.pick(1, 2, 3, 4, 8)
		require.NoError(m.t, m.b.Tune(func(c *bus.Config) { c.Shards = n }))
	case op == 6 && m.has(withLimit):
		require.NoError(m.t, m.b.Tune(func(c *bus.Config) { c.MaxHandlers = m.pick(0, 1, 2, 5) }))
	case op == 7 && m.has(withGaps):
		if m.chance(50) {
			require.NoError(m.t, st.RemoveHandler())
			st.lone = true
		} else {
			m.rehire(st)
		}
	case op == 8 && m.has(withLeavers):
		m.leave()
	case op == 9 && m.has(withCancels):
		m.cancel(st)
	case op == 10 && m.has(withRedrives):
		m.redrive()
	}
}

// rehire gives a stage the handler back that it had to go without.
func (m *mix) rehire(st *mixStage) {
	if c := st.Config(); !st.lone || c.Pull || c.Delivery == bus.PubSub {
		return
	}
	st.lone = false
	require.NoError(m.t, st.Handle(m.handler(st)))
}

func (m *mix) tune(st *mixStage) {
	require.NoError(m.t, st.Tune(func(c *bus.StageConfig) {
		c.Capacity, c.EgressCap, c.Batch, c.HopTimeout = m.capacity(), m.pick(0, 1, 5), m.pick(0, 1, 64), m.hopTimeout()
		if len(c.Classes) == 0 || c.Full != bus.Credit {
			c.Full = m.policy()
		}
		if c.Delivery != bus.PubSub && !c.Pull {
			c.Concurrency = m.pick(0, 1, 2, 3, 9)
		}
	}))
}

// leave ends a subscription, or takes one up again.
func (m *mix) leave() {
	if len(m.topics) == 0 {
		return
	}
	t := m.topics[m.rnd.IntN(len(m.topics))]
	if names := t.Subscribers(); len(names) > 0 && m.chance(50) {
		if err := t.Unsubscribe(names[m.rnd.IntN(len(names))]); !m.has(withLag) || !errors.Is(err, bus.ErrNoStage) { // detached meanwhile
			require.NoError(m.t, err)
		}
		return
	}
	m.join(t)
}

func (m *mix) cancel(st *mixStage) {
	mark := func(id uint64) {
		m.books.mu.Lock()
		defer m.books.mu.Unlock()
		m.books.canceled[id] = true
	}
	for _, d := range st.InFlight() {
		mark(d.ID)
		st.Cancel(d.ID)
	}
	for _, d := range st.Delayed() {
		mark(d.ID)
		st.CancelDelayed(d.ID)
	}
}

// redrive publishes or purges dead letters. What comes back is a new envelope with
// an old payload, of which the books know nothing.
func (m *mix) redrive() {
	if m.chance(20) {
		m.b.Letters().Purge(bus.LetterFilter{Limit: 3})
		return
	}
	const most = 5
	// What is passed over does not count against the limit, which would then reach letters that come meanwhile.
	list := slices.DeleteFunc(m.b.Letters().List(bus.LetterFilter{}), func(l bus.Letter) bool { return l.Redrives >= most })
	for i := range list {
		p := pieceOf(list[i].Envelope.Payload)
		p.mu.Lock()
		p.wild = true
		p.mu.Unlock()
	}
	if len(list) == 0 {
		return
	}
	_, err := m.b.Letters().Redrive(context.Background(), bus.RedriveOptions{
		Filter: bus.LetterFilter{Limit: len(list)}, Identity: bus.RedriveIdentity(m.rnd.IntN(3)),
		Delay: time.Duration(m.pick(0, 0, 3)) * time.Millisecond, MaxRedrives: most,
	})
	require.NoError(m.t, err)
}

// cut says that the bus is made to give up what is left.
func (b *books) cut() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ending = true
}

// ledgerJournal counts what a journal is told: each id that is accepted has one end.
type ledgerJournal struct {
	mu    sync.Mutex
	books map[uint64]int
	takes time.Duration // for each call
}

// Append books the entries.
func (l *ledgerJournal) Append(entries []bus.Entry) error {
	time.Sleep(l.takes)
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range entries {
		switch id := entries[i].Envelope.ID(); entries[i].Op {
		case bus.OpAccept:
			l.books[id]++
		case bus.OpRefuse, bus.OpSettle, bus.OpDeadLetter:
			l.books[id]--
		case bus.OpAdvance, bus.OpDelay:
		}
	}
	return nil
}

func (l *ledgerJournal) check(m *mix) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, n := range l.books {
		if n != 0 {
			m.fail(fmt.Sprintf("journal: envelope %d was accepted %d times more than it ended", id, n))
		}
	}
}
