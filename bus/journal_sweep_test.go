package bus_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// voyage is a payload that knows its way, a letter for each stage. Stage a changes the key; t is a topic with t.x and t.y; z takes dead letters.
type voyage struct {
	n, by    int // by is its producer; 0 is none
	way, key string
	due      time.Time
}

// cruise is one life of a bus, and its journal. What is restored has a calm one, in which nothing is given up.
type cruise struct {
	t                      *testing.T
	calm, ordered, failing bool
	takes                  time.Duration // a call of the journal
	mu                     sync.Mutex
	rnd                    *rand.Rand
	log                    tape
	times                  []time.Time // of the entries
	kept                   unfinished
	acks, latest           map[string]int // by voyage and stage; by those that keep their order
	loose                  map[int]bool   // voyages that were given up, or of which an entry is lost
}

func anyOf[T any](c *cruise, list ...T) T {
	c.mu.Lock()
	defer c.mu.Unlock()
	return list[c.rnd.IntN(len(list))]
}

// Append checks that nothing is recorded as done before it is, or before an earlier one of its key.
func (c *cruise) Append(entries []bus.Entry) error {
	time.Sleep(anyOf(c, 0, c.takes, c.takes, 3*c.takes))
	fails := c.failing && anyOf(c, 0, 1, 2, 3, 4, 5, 6, 7) == 0
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range entries {
		switch v, ok := e.Envelope.Payload.(voyage); {
		case !ok: // abandoned in a handler
		case fails || e.Op == bus.OpDeadLetter || e.End == bus.Dropped || e.End == bus.DeadLettered:
			c.loose[v.n] = true
		case e.Op == bus.OpDelay && e.Envelope.Attempt() == 0 && !c.loose[v.n]:
			assert.WithinDuration(c.t, v.due, e.Due, 0)
		case e.Op == bus.OpAdvance || (e.Op == bus.OpSettle && e.End == bus.Completed):
			for _, at := range handlersOf(e.Stage) {
				assert.Positive(c.t, c.acks[fmt.Sprint(v.n, at)], "%v is recorded before %s has handled it", v, at)
			}
			if e.Op == bus.OpAdvance || e.Stage != "t" { // ends at a topic are in no order
				c.inOrder(v, "the record of "+e.Stage)
			}
		}
	}
	if fails {
		return errMix
	}
	c.times = append(c.times, slices.Repeat([]time.Time{time.Now()}, len(entries))...)
	return cmp.Or(c.log.Append(entries), c.kept.Append(entries))
}

func handlersOf(stages ...string) []string {
	if i := slices.Index(stages, "t"); i >= 0 {
		return slices.Concat(stages[:i], []string{"t.x", "t.y"}, stages[i+1:])
	}
	return stages
}

func (c *cruise) inOrder(v voyage, at string) {
	if lane := fmt.Sprint(at, " ", v.way, v.key, v.by, v.due); c.ordered && !c.loose[v.n] && at[len(at)-1] != 'z' {
		assert.GreaterOrEqual(c.t, v.n, c.latest[lane], "overtaken at %s", lane)
		c.latest[lane] = v.n
	}
}

// handle checks that a crash at this moment would bring e back as it is now.
func (c *cruise) handle(at string, e *bus.Envelope) error {
	time.Sleep(anyOf(c, 0, 0, 0, 0, time.Microsecond, 50*time.Microsecond, time.Millisecond))
	v, d := e.Payload.(voyage), anyOf(c, 0, 100*time.Microsecond, 3*time.Millisecond)
	if err := anyOf(c, append(make([]error, 30), errMix, errMix, bus.RetryAfter(d), bus.DeadLetter("bad"), bus.Discard("old"))...); err != nil && !c.calm {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acks[fmt.Sprint(v.n, at)]++
	c.inOrder(v, at)
	assert.False(c.t, time.Now().Before(v.due), "%v is early", v)
	if _, rest, mine := strings.Cut(v.way, at); mine { // no copy, and no letter in z
		if at != "a" && v.way[0] == 'a' {
			v.key += "'"
		}
		assert.Equal(c.t, []string{v.key, rest}, []string{e.Key, strings.Join(e.Slip.Stages(), "")}, "%v at %s", v, at)
		if r := c.kept.work[e.ID()]; !c.loose[v.n] && assert.NotNil(c.t, r, "%v at %s is not in the journal", v, at) {
			assert.Equal(c.t, fmt.Sprint(at, e.Key, e.Slip), fmt.Sprint(r.stage, r.env.Key, r.env.Slip))
		}
	}
	if at == "a" {
		e.Rekey(e.Key + "'")
	}
	return nil
}

// staff draws a stage, or a subscriber of the topic, with a handler or a consumer.
func (c *cruise) staff(b *bus.Bus, topic *bus.Stage, at string) {
	s := bus.StageConfig{Batch: anyOf(c, 0, 0, 1, 64), Order: anyOf(c, bus.ByKey, bus.ByKey, bus.InOrder), Pull: anyOf(c, 0, 1, 2, 3) == 0}
	if !c.ordered {
		s.Order, s.Classes = bus.Unordered, anyOf(c, nil, []bus.Class{{Name: "high"}, {Name: "low"}})
	}
	if !c.calm {
		s.Capacity, s.Full = anyOf(c, 3, 20, 0, 0), anyOf(c, bus.Block, bus.Block, bus.Reject, bus.DropOldest, bus.Credit)
		s.HopTimeout, s.Shedder = anyOf(c, 0, 0, 2*time.Millisecond), anyOf(c, nil, nil, shedder.Default(""))
		s.Retry = anyOf(c, retry.Policy{}, retry.Policy{MaxAttempts: 3}, retry.Policy{MaxAttempts: 3, Kind: retry.Constant, Base: time.Millisecond})
		s.DeadLetterTo = anyOf(c, "", strings.Trim("z", at)) // not of z itself
	}
	var h bus.Handler
	if !s.Pull {
		s.Concurrency, h = anyOf(c, 0, 1, 3, 12), func(_ context.Context, e *bus.Envelope) error { return c.handle(at, e) }
	}
	if name, ok := strings.CutPrefix(at, "t."); ok {
		must(topic.Subscribe(name, s, bus.LagWait, h))
	} else {
		bustest.Stage(c.t, b, at, s, h)
	}
	go func(s *bus.Stage, _ bool) { // ends with the bus, or at once if there is a handler
		for l, err := s.Receive(context.Background()); err == nil; l, err = s.Receive(context.Background()) {
			if err := c.handle(at, l.Envelope()); err != nil {
				_ = l.Nack(err)
			} else {
				_ = l.Ack()
			}
		}
	}(b.Lookup(at))
}

// run calls f with a new bus.
func (c *cruise) run(t *testing.T, f func(t *testing.T, b *bus.Bus)) {
	t.Helper()
	c.acks, c.latest, c.kept.work = map[string]int{}, map[string]int{}, map[uint64]*resumption{}
	bustest.Run(t, bus.Config{Shards: anyOf(c, 0, 0, 1, 2, 8), Journal: c}, func(t *testing.T, b *bus.Bus) {
		c.t = t
		topic := bustest.Stage(t, b, "t", bus.StageConfig{Delivery: bus.PubSub, Order: anyOf(c, bus.Unordered, bus.InOrder)}, nil)
		for _, at := range handlersOf("z", "a", "b", "c", "t") {
			c.staff(b, topic, at)
		}
		bustest.Start(t, b)
		f(t, b)
		time.Sleep(time.Second) // for the calls that outlive the bus
	})
}

// publish sends some voyages, numbered from n, by one of the ways in, and returns the next number.
func (c *cruise) publish(ctx context.Context, b *bus.Bus, n int) int {
	v := voyage{way: anyOf(c, "a", "abc", "atc", "act", "bc", "tb", "t"), by: anyOf(c, 0, 0, n), due: anyOf(c, time.Time{}, time.Time{}, time.Now().Add(5*time.Millisecond))}
	s, _ := b.Lookup(v.way[:1])
	es, p := make([]bus.Envelope, anyOf(c, 1, 3, 10, 40)), s.Producer()
	defer p.Close()
	batch := p.Begin(len(es))
	for i := range es {
		v.n, v.key = n+i, anyOf(c, "k", "l", "m", "n")
		es[i] = bus.Envelope{Payload: v, Key: v.key, Slip: bus.Via(strings.Split(v.way[1:], "")...), Meta: anyOf(c, nil, &bus.Meta{Class: "high"})}
		es[i].SetDeadline(anyOf(c, append(make([]time.Time, 9), time.Now().Add(7*time.Millisecond))...))
		if *batch.Next() = es[i]; !v.due.IsZero() {
			_, _ = s.PublishAt(ctx, v.due, &es[i])
		}
	}
	if v.due.IsZero() && v.by > 0 {
		_, _ = batch.Publish(ctx)
	} else if v.due.IsZero() {
		_, _ = s.PublishBatch(ctx, es, make([]error, len(es)))
	}
	return n + len(es)
}

// restore runs what the entries leave on another bus, which has to do the rest of each way, once, and nothing else.
func (c *cruise) restore(t *testing.T, entries []bus.Entry) {
	t.Helper()
	kept, last, want := &unfinished{work: map[uint64]*resumption{}}, map[uint64]bus.Entry{}, map[string]int{}
	require.NoError(t, kept.Append(entries))
	for _, e := range entries {
		if e.Op == bus.OpAccept || e.Op == bus.OpAdvance {
			last[e.Envelope.ID()] = e
		} else if e.Op != bus.OpDelay && e.End != bus.Abandoned {
			delete(last, e.Envelope.ID())
		}
	}
	for _, e := range last {
		v, at := e.Envelope.Payload.(voyage), cmp.Or(e.Next, e.Stage)
		_, rest, _ := strings.Cut(v.way, at)
		for _, h := range handlersOf(append(strings.Split(rest, ""), at)...) {
			want[fmt.Sprint(v.n, h)]++
		}
	}
	next := &cruise{calm: true, ordered: c.ordered, takes: c.takes, rnd: c.rnd, loose: c.loose}
	next.run(t, func(t *testing.T, b *bus.Bus) {
		time.Sleep(time.Until(c.times[len(entries)-1]))
		for _, r := range kept.left() {
			r.env.SetDeadline(time.Time{})
			require.NoError(t, r.publishTo(t.Context(), b))
		}
		bustest.Drain(t, b)
	})
	require.Equal(t, want, next.acks, "after %d entries", len(entries))
}

func TestRandomWorkIsRestoredAfterACrashAtAnyEntry(t *testing.T) {
	for seed := range uint64(scaled(repeats(20), 1000)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			c := &cruise{ordered: seed%3 > 0, failing: seed%5 == 4, rnd: rand.New(rand.NewPCG(seed, 1)), loose: map[int]bool{}}
			c.takes = anyOf(c, 0, 20*time.Microsecond, 500*time.Microsecond)
			c.run(t, func(t *testing.T, b *bus.Bus) {
				for n := 0; n < 200; n = c.publish(t.Context(), b, n) {
					time.Sleep(anyOf(c, 0, 0, time.Millisecond))
					must(b.Letters().Redrive(t.Context(), bus.RedriveOptions{Identity: anyOf(c, bus.KeepID, bus.NewID), Delay: anyOf(c, 0, time.Millisecond)}))
				}
				if seed%4 == 3 {
					_ = b.Close()
					return
				}
				bustest.Drain(t, b)
				require.True(t, c.failing || len(c.kept.left()) == 0, "what has ended would come back")
			})
			for _, cut := range []int{1 + c.rnd.IntN(len(c.times)), 1 + c.rnd.IntN(len(c.times)), len(c.log.entries)} {
				if cut < len(c.log.entries) && c.log.entries[cut].Op == bus.OpDelay { // it belongs to its accept
					cut++
				}
				c.restore(t, c.log.entries[:cut])
			}
		})
	}
}
