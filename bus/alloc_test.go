package bus_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// noAllocs requires that f allocates nothing once it has warmed up. The
// average rounds down, so that what is renewed every 10 ms does not count.
func noAllocs(t *testing.T, f func()) {
	t.Helper()
	if invariant.Enabled {
		t.Skip("the race detector and the assertions allocate")
	}
	for range 500 {
		f()
	}
	require.Zero(t, testing.AllocsPerRun(500, f))
}

// echo returns a bus with a stage that leads over hops further stages, and a
// func that publishes one envelope and waits for its end.
func echo(t *testing.T, c bus.StageConfig, hops int) func() {
	t.Helper()
	return echoOn(t, bustest.New(t, bus.Config{}), c, hops)
}

func echoOn(t testing.TB, b *bus.Bus, c bus.StageConfig, hops int) func() {
	t.Helper()
	return echoWith(t, b, c, hops, bus.Envelope{})
}

func echoWith(t testing.TB, b *bus.Bus, c bus.StageConfig, hops int, e bus.Envelope) func() {
	t.Helper()
	done := make(chan struct{}, 1)
	var names []string
	last := func(context.Context, *bus.Envelope) error {
		done <- struct{}{}
		return nil
	}
	h := last
	if hops > 0 {
		h = ack
	}
	s := bustest.Stage(t, b, "s", c, h)
	for i := range hops {
		name := fmt.Sprint("h", i)
		if h = ack; i == hops-1 {
			h = last
		}
		bustest.Stage(t, b, name, c, h)
		names = append(names, name)
	}
	bustest.Start(t, b)
	t.Cleanup(func() { bustest.Drain(t, b) })
	e.Slip, e.Payload, e.Key = bus.Via(names...), t, "k"
	ctx := t.Context()
	return func() {
		if err := s.Publish(ctx, &e); err != nil {
			t.Error(err)
			return
		}
		<-done
	}
}

func TestAllocs_enter(t *testing.T) {
	for _, c := range []bus.StageConfig{{}, {Batch: 64}, {Concurrency: 4}, {Classes: []bus.Class{{Name: "a"}}}} {
		t.Run(fmt.Sprint(c.Batch, c.Concurrency, len(c.Classes)), func(t *testing.T) { noAllocs(t, echo(t, c, 0)) })
	}
}

func TestAllocs_unlockAndStart(t *testing.T) { noAllocs(t, echo(t, bus.StageConfig{}, 2)) }

// A handler that sleeps needs a timer, which belongs to the goroutine: so that is used
// again.
func TestAllocsOfSleepingHandlers(t *testing.T) {
	b := bustest.New(t, bus.Config{})
	done := make(chan struct{}, 1)
	s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
		time.Sleep(time.Nanosecond)
		done <- struct{}{}
		return nil
	})
	bustest.Start(t, b)
	t.Cleanup(func() { bustest.Drain(t, b) })
	noAllocs(t, func() {
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		<-done
	})
}

func TestAllocs_begin(t *testing.T) {
	b := bustest.New(t, bus.Config{})
	done := make(chan struct{}, 64)
	s := bustest.Stage(t, b, "s", bus.StageConfig{Batch: 64}, func(context.Context, *bus.Envelope) error {
		done <- struct{}{}
		return nil
	})
	bustest.Start(t, b)
	p := s.Producer()
	ctx := t.Context()
	noAllocs(t, func() {
		batch := p.Begin(64)
		for e := batch.Next(); e != nil; e = batch.Next() {
			e.Payload = t
		}
		if n, err := batch.Publish(ctx); n != 64 || err != nil {
			t.Error(n, err)
		}
		for range 64 {
			<-done
		}
	})
	p.Close()
	bustest.Drain(t, b)
}

func TestAllocs_put(t *testing.T) {
	b := bustest.New(t, bus.Config{})
	done := make(chan struct{}, 1)
	s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
		done <- struct{}{}
		return nil
	})
	bustest.Start(t, b)
	p := s.Producer()
	ctx := t.Context()
	e := &bus.Envelope{Payload: t}
	noAllocs(t, func() {
		if err := p.Publish(ctx, e); err != nil {
			t.Error(err)
			return
		}
		<-done
	})
	p.Close()
	bustest.Drain(t, b)
}

// A call with a deadline or a time limit, and everything else that one can ask for.
func TestAllocs_callTimed(t *testing.T) {
	var due bus.Envelope
	due.SetDeadline(time.Now().Add(time.Minute))
	for _, tc := range []struct {
		name string
		c    bus.StageConfig
		e    bus.Envelope
	}{
		{"deadline", bus.StageConfig{}, due},
		{"handler timeout", bus.StageConfig{HandlerTimeout: time.Hour}, bus.Envelope{}},
		{"both", bus.StageConfig{HandlerTimeout: time.Hour}, due},
		{"all", bus.StageConfig{ExactTiming: true, Classes: []bus.Class{{Name: "a"}, {Name: "b"}}, Retry: retry.Policy{MaxAttempts: 3}}, due},
	} {
		t.Run(tc.name, func(t *testing.T) {
			b := bustest.New(t, bus.Config{NewShedder: shedder.Default})
			noAllocs(t, echoWith(t, b, tc.c, 2, tc.e))
		})
	}
}

func TestAllocs_hop(t *testing.T) {
	for _, hops := range []int{1, 5} {
		t.Run(fmt.Sprint(hops), func(t *testing.T) { noAllocs(t, echo(t, bus.StageConfig{}, hops)) })
	}
}

// The default shedder, at the door and over an itinerary of three stages.
func TestAllocs_Rekey(t *testing.T) {
	b := bustest.New(t, bus.Config{})
	done, keys, n := make(chan struct{}, 1), [64]string{}, 0
	for i := range keys {
		keys[i] = fmt.Sprint("key", i)
	}
	for i := range 3 {
		bustest.Stage(t, b, fmt.Sprint("s", i), bus.StageConfig{Order: bus.ByKey}, func(_ context.Context, e *bus.Envelope) error {
			if i == 2 {
				done <- struct{}{}
				return nil
			}
			n++
			e.Rekey(keys[n%len(keys)])
			return nil
		})
	}
	bustest.Start(t, b)
	t.Cleanup(func() { bustest.Drain(t, b) })
	e := &bus.Envelope{Slip: bus.Via("s1", "s2")}
	one := func() {
		require.NoError(t, b.Publish(t.Context(), "s0", e))
		<-done
	}
	for range 2_000 { // until each key has been kept
		one()
	}
	noAllocs(t, one)
}

func TestAllocs_ask(t *testing.T) {
	for _, hops := range []int{0, 3} {
		t.Run(fmt.Sprint("admit", hops), func(t *testing.T) {
			b := bustest.New(t, bus.Config{NewShedder: shedder.Default})
			noAllocs(t, echoOn(t, b, bus.StageConfig{}, hops))
		})
	}
	t.Run("shed", func(t *testing.T) {
		b := bustest.New(t, bus.Config{NewShedder: shedder.Default})
		gate := bustest.NewGate()
		var busy atomic.Bool
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			if busy.Load() {
				return gate.Wait(ctx)
			}
			for began := time.Now(); time.Since(began) < 200*time.Microsecond; { // long enough for a bound below the capacity
			}
			return nil
		})
		bustest.Start(t, b)
		for range 50 {
			_, err := s.Call(t.Context(), &bus.Envelope{})
			require.NoError(t, err)
		}
		busy.Store(true)
		e := &bus.Envelope{}
		for s.TryPublish(e) == nil { // until the bound is reached
		}
		refused := 0
		noAllocs(t, func() { // the bound moves a little with time
			if errors.Is(s.TryPublish(e), bus.ErrShed) {
				refused++
			}
		})
		require.Greater(t, refused, 900)
		gate.Open()
		bustest.Drain(t, b)
	})
}

func TestAllocs_refuse(t *testing.T) {
	type setup struct {
		why     reason.Reason
		c       bus.StageConfig
		e       bus.Envelope
		prepare func(b *bus.Bus, s *bus.Stage)
	}
	start := func(b *bus.Bus, _ *bus.Stage) { bustest.Start(t, b) }
	fill := func(b *bus.Bus, s *bus.Stage) {
		start(b, s)
		s.Suspend(bus.Hold{})
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
	}
	expired := bus.Envelope{}
	expired.SetDeadline(time.Now().Add(-time.Hour))
	shed := &bustest.Refuse{}
	shed.Shed()
	for _, tc := range []setup{
		{why: reason.Full, c: bus.StageConfig{Capacity: 1, Full: bus.Reject}, prepare: fill},
		{why: reason.Newest, c: bus.StageConfig{Capacity: 1, Full: bus.DropNewest}, prepare: fill},
		{why: reason.NotStarted, prepare: func(*bus.Bus, *bus.Stage) {}},
		{why: reason.Paused, prepare: func(b *bus.Bus, s *bus.Stage) { start(b, s); b.Pause(bus.Hold{}) }},
		{why: reason.Closed, prepare: func(b *bus.Bus, _ *bus.Stage) { _ = b.Close() }},
		{why: reason.Expired, e: expired, prepare: start},
		{why: reason.NoHandler, c: bus.StageConfig{NoHandler: bus.NoHandlerReject}, prepare: func(b *bus.Bus, s *bus.Stage) {
			start(b, s)
			_ = s.RemoveHandler()
		}},
		{why: reason.Shed, c: bus.StageConfig{Shedder: shed.Shedder()}, prepare: start},
		{
			why: reason.Duplicate, c: bus.StageConfig{DedupWindow: 8}, e: bus.Envelope{Meta: &bus.Meta{Idempotency: "k"}},
			prepare: func(b *bus.Bus, s *bus.Stage) {
				start(b, s)
				require.NoError(t, s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Idempotency: "k"}}))
			},
		},
	} {
		t.Run(tc.why.String(), func(t *testing.T) {
			b := bustest.New(t, bus.Config{})
			s := bustest.Stage(t, b, "s", tc.c, ack)
			tc.prepare(b, s)
			err := s.TryPublish(&tc.e)
			r, ok := errors.AsType[*bus.RejectedError](err)
			require.True(t, ok, "%v", err)
			require.Equal(t, tc.why, r.Reason)
			noAllocs(t, func() {
				if s.TryPublish(&tc.e) == nil {
					t.Error("accepted")
				}
			})
			_ = b.Close()
		})
	}
}

func TestAllocsOfRefusalsWithACause(t *testing.T) {
	b := bustest.New(t, bus.Config{})
	s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
	ints := bustest.Stage(t, b, "ints", bus.StageConfig{Accepts: bus.TypeOf[int]()}, ack)
	full := bustest.Stage(t, b, "full", bus.StageConfig{Capacity: 1, Full: bus.Reject}, ack)
	bustest.Start(t, b)
	ctx, e, p := t.Context(), &bus.Envelope{Payload: "text"}, s.Producer()
	full.Suspend(bus.Hold{})
	require.NoError(t, full.TryPublish(e))
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	late, cancel := context.WithTimeout(ctx, 0)
	defer cancel()
	for _, tc := range []struct {
		name, says string
		publish    func() error
	}{
		{"canceled", "context canceled", func() error { return s.Publish(canceled, e) }},
		{"late", "deadline exceeded", func() error { return s.Publish(late, e) }},
		{"producer", "context canceled", func() error { return p.Publish(canceled, e) }},
		{"nil", "envelope must not be nil", func() error { return s.TryPublish(nil) }},
		{"type", "payload is string", func() error { return ints.TryPublish(e) }},
		{"another type", "payload is nil", func() error { return ints.TryPublish(&bus.Envelope{}) }},
		{"no stage", `"one"`, func() error { return b.Publish(ctx, "one", e) }},
		{"another name", `"two"`, func() error { return b.Publish(ctx, "two", e) }},
		{"call", "(full)", func() error { _, err := full.Call(ctx, e); return err }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			require.ErrorContains(t, tc.publish(), tc.says)
			noAllocs(t, func() {
				if tc.publish() == nil {
					t.Error("accepted")
				}
			})
		})
	}
	full.Resume("")
	bustest.Drain(t, b)
	require.ErrorIs(t, b.Publish(ctx, "two", e), bus.ErrClosed)
}

func TestAllocs_AppendEdges(t *testing.T) {
	b := bustest.New(t, bus.Config{})
	once := echoOn(t, b, bus.StageConfig{}, 3)
	once()
	edges := b.AppendEdges(nil)
	require.Len(t, edges, 4)
	noAllocs(t, func() { edges = b.AppendEdges(edges[:0]) })
}

func TestAllocs_ReadStats(t *testing.T) {
	for _, shards := range []int{0, 3} {
		b := bustest.New(t, bus.Config{Shards: shards})
		var s *bus.Stage
		for i := range 5 {
			s = bustest.Stage(t, b, fmt.Sprint("s", i), bus.StageConfig{}, ack)
		}
		bustest.Start(t, b)
		var st bus.Stats
		var one bus.StageStats
		all := make([]bus.ShardStats, 0, shards)
		noAllocs(t, func() { b.ReadStats(&st); s.ReadStats(&one); all = b.AppendShards(all[:0]) })
		bustest.Drain(t, b)
	}
}

// Refusals are shared and show a state that is at most 10 ms old while they
// keep coming, also while nothing else moves.
func TestRefusalsAreRenewed(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 3, Full: bus.Reject}, ack)
		s.Suspend(bus.Hold{})
		bustest.Start(t, b)
		publish(t, s, bus.Slip{}, nil, 1, 2, 3)
		first := s.TryPublish(&bus.Envelope{})
		require.Same(t, first, s.TryPublish(&bus.Envelope{}))
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 2 }))
		time.Sleep(10 * time.Millisecond)
		var r *bus.RejectedError
		for range 64 {
			r, _ = errors.AsType[*bus.RejectedError](s.TryPublish(&bus.Envelope{}))
		}
		require.Equal(t, 2, r.Capacity)
		require.Equal(t, 3, r.Depth)
	})
}

// What a burst has needed goes back to the collector.
func TestABurstsMemoryIsGivenBack(t *testing.T) {
	b := bustest.New(t, bus.Config{})
	const n = 200_000
	s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: n}, ack)
	s.Suspend(bus.Hold{})
	bustest.Start(t, b)
	heap := func() uint64 {
		for range 3 { // pools let go at the second collection
			runtime.GC()
		}
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := heap()
	for range n {
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
	}
	full := heap()
	require.Greater(t, full-before, uint64(n*100*strconv.IntSize/64))
	s.Resume("")
	bustest.Drain(t, b)
	require.Less(t, heap(), before+(full-before)/10)
	runtime.KeepAlive(b)
}

func TestAllocs_SetHeaderAndRetryNow(t *testing.T) {
	e, had := new(bus.Envelope), make([]bus.Header, 2)
	noAllocs(t, func() { e.Payload = bus.RetryNow() })
	require.EqualValues(t, 1, testing.AllocsPerRun(100, func() {
		e.Headers = had
		e.SetHeader("new", "")
	}))
}
