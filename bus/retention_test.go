package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/memtest"
	"github.com/sedabus/seda/shedder"
)

// parcel is a numbered payload, too large to share its memory with others.
type parcel struct {
	n int
	_ [64]byte
}

// badParcelError refers to the payload that has caused it.
type badParcelError struct{ payload any }

func (badParcelError) Error() string { return "bad parcel" }

// parcels knows which of those that it has made can still be reached.
type parcels []weak.Pointer[parcel]

func (all *parcels) next() *parcel {
	p := &parcel{n: len(*all)}
	*all = append(*all, weak.Make(p))
	return p
}

func (all *parcels) alive() (n int) {
	runtime.GC()
	runtime.GC()
	for _, w := range *all {
		if w.Value() != nil {
			n++
		}
	}
	return n
}

// A publish into a lane fills its slot first, and may then find that its place was called back.
func TestABatchGetsNoEnvelopeOfAnotherProducer(t *testing.T) {
	b := newBus(t, bus.Config{})
	s := addStage(t, b, "s", bus.StageConfig{Capacity: 128}, func(context.Context, *bus.Envelope) error { return nil })
	require.NoError(t, b.Start())
	n := 400_000
	if underRace {
		n /= 40
	}
	var singly sync.WaitGroup
	var left atomic.Int32
	for range left.Add(6) {
		singly.Go(func() {
			defer left.Add(-1)
			p := s.Producer()
			defer p.Close()
			for i := 0; i < n && p.Publish(t.Context(), &bus.Envelope{Payload: "theirs"}) == nil; {
				i++
			}
		})
	}
	p, foreign := s.Producer(), 0
	for left.Load() > 0 {
		batch := p.Begin(64)
		for e := batch.Next(); e != nil; e = batch.Next() {
			if e.Payload != nil {
				foreign++
			}
		}
		must(batch.Publish(t.Context()))
	}
	singly.Wait()
	require.Zero(t, foreign)
	finish(t, b)
}

// publishAndClose publishes n envelopes, each by a producer of its own.
func publishAndClose(s *sleeper, n int) {
	for range n {
		p := s.Producer()
		require.NoError(s.t, p.Publish(s.t.Context(), &bus.Envelope{}))
		p.Close()
	}
}

func TestClosedProducersLeaveNothing(t *testing.T) {
	onShards(t, "in the way of others", 0, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Order: bus.InOrder}, 40)
		publishAndClose(s, 2000)
		p := s.Producer()
		defer p.Close()
		var done atomic.Bool
		require.NoError(t, p.Publish(t.Context(), &bus.Envelope{OnDone: func(bus.Result) { done.Store(true) }}))
		for range 5000 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		}
		assert.True(t, done.Load())
	})
	onShards(t, "but their envelopes", 0, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{}, 40)
		s.warm()
		s.Suspend(bus.Hold{})
		before := memtest.Live()
		publishAndClose(s, 1000)
		assert.Less(t, memtest.Live()-before, int64(2<<20), "a chunk for each is 16 MiB")
		s.Resume("")
	})
}

func TestABusIsCollectedAlthoughItsHandlerHasAProducer(t *testing.T) {
	for _, full := range []bus.FullPolicy{bus.Block, bus.DropOldest} { // with a lane and without
		var all parcels
		synctest.Test(t, func(t *testing.T) {
			b := must(bus.New(bus.Config{}))
			s := must(b.Stage("s", bus.StageConfig{Full: full}))
			p, state := s.Producer(), all.next()
			require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { return p.TryPublish(&bus.Envelope{Payload: state}) }))
			require.NoError(t, b.Close())
		})
		require.Zero(t, all.alive())
	}
}

func TestWhatHasEndedIsNotKept(t *testing.T) {
	// publish returns how many parcels are alive a minute after e has been published with each.
	publish := func(s *bus.Stage, fill func(*parcel) *bus.Envelope) int {
		var all parcels
		for range 3000 {
			_ = s.Publish(context.Background(), fill(all.next())) // a shedder may refuse some
		}
		time.Sleep(time.Minute)
		defer time.Sleep(2 * time.Hour)
		return all.alive()
	}
	asPayload := func(p *parcel) *bus.Envelope { return &bus.Envelope{Payload: p, OnDone: func(bus.Result) {}} }
	odd := func(e *bus.Envelope) bool {
		time.Sleep(40)
		p, _ := e.Payload.(*parcel)
		return p.n%1001 == 700 && e.Attempt() == 1
	}
	onShards(t, "by a copy that waits for a retry", 0, func(t *testing.T, b *bus.Bus) {
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub, Batch: 64}, nil)
		must(topic.Subscribe("s", bus.StageConfig{}, bus.LagWait, func(_ context.Context, e *bus.Envelope) error {
			if odd(e) {
				return bus.RetryAfter(time.Hour)
			}
			return nil
		}))
		require.Equal(t, 3, publish(topic, asPayload))
	})
	for _, awaited := range []bool{false, true} {
		onShards(t, fmt.Sprint("as the error of another copy, awaited ", awaited), 0, func(t *testing.T, b *bus.Bus) {
			topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub, Batch: 64}, nil)
			must(topic.Subscribe("s", bus.StageConfig{}, bus.LagWait, func(_ context.Context, e *bus.Envelope) error {
				if odd(e) {
					return bus.RetryAfter(time.Hour)
				}
				return badParcelError{e.Payload}
			}))
			require.NoError(t, b.Tune(func(c *bus.Config) { c.DeadLetters.MaxAge = time.Second }))
			require.Equal(t, 3, publish(topic, func(p *parcel) *bus.Envelope {
				if awaited {
					return asPayload(p)
				}
				return &bus.Envelope{Payload: p}
			}))
			bustest.Drain(t, b)
		})
	}
	onShards(t, "by a handler that is stuck", 0, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 4}, func(_ context.Context, e *bus.Envelope) error {
			if odd(e) {
				time.Sleep(time.Hour)
			}
			return nil
		})
		require.Equal(t, 3, publish(s, asPayload))
	})
	onShards(t, "by the lot of a shedder", 0, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Shedder: must(shedder.New(shedder.Config{})), Capacity: 1 << 16}, 40)
		var all parcels
		p := s.Producer()
		defer p.Close()
		for range 3000 {
			value := all.next()
			_ = p.Publish(t.Context(), &bus.Envelope{Meta: &bus.Meta{Values: func(any) any { return value }}}) // or it is shed
			time.Sleep(time.Microsecond)
		}
		require.Zero(t, all.alive())
	})
	onShards(t, "by its key", 0, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 16}, time.Millisecond)
		before := memtest.Live()
		for i := range 200 {
			body := fmt.Sprintf("%08d%s", i, make([]byte, 128<<10))
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: body[:8]}))
		}
		time.Sleep(time.Minute)
		require.Less(t, memtest.Live()-before, int64(1<<20))
	})
	onShards(t, "by a key that others have followed", 0, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey}, func(_ context.Context, e *bus.Envelope) error {
			if e.Payload == "again" && e.Attempt() == 1 {
				return bus.RetryAfter(time.Second)
			}
			return nil
		})
		before := memtest.Live()
		for _, payload := range []string{"again", "", "", "", ""} {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: string(make([]byte, 4<<20))[:8], Payload: payload}))
		}
		time.Sleep(time.Minute)
		require.Less(t, memtest.Live()-before, int64(1<<20))
	})
	onShards(t, "by the key that was pulled last", 0, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Pull: true}, nil)
		before := memtest.Live()
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: string(make([]byte, 4<<20))[:8]}))
		require.NoError(t, must(s.TryReceive()).Ack())
		require.Less(t, memtest.Live()-before, int64(1<<20))
	})
	onShards(t, "by the idempotency keys of those who have waited", 0, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Capacity: 1, DedupWindow: 1}, time.Millisecond)
		crowd := func(key func(int) string) int64 {
			var all sync.WaitGroup
			for i := range 5000 {
				all.Go(func() { assert.NoError(t, s.Publish(t.Context(), &bus.Envelope{Meta: &bus.Meta{Idempotency: key(i)}})) })
			}
			all.Wait()
			time.Sleep(time.Minute)
			return memtest.Live()
		}
		before := crowd(func(int) string { return "" }) // the runtime keeps something of each goroutine
		require.Less(t, crowd(strconv.Itoa)-before, int64(128<<10))
	})
	onShards(t, "as the text of a purged letter", 0, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return fmt.Errorf("%s", make([]byte, 256<<10)) })
		before := memtest.Live()
		for range 50 {
			must(s.Call(t.Context(), &bus.Envelope{}))
		}
		require.Equal(t, 50, b.Letters().Purge(bus.LetterFilter{}))
		require.Less(t, memtest.Live()-before, int64(1<<20))
	})
	onShards(t, "as a letter beyond an age that was lowered", 0, func(t *testing.T, b *bus.Bus) {
		require.NoError(t, b.Tune(func(c *bus.Config) { c.DeadLetters.MaxAge = time.Hour }))
		time.AfterFunc(time.Second, func() { assert.NoError(t, b.Tune(func(c *bus.Config) { c.DeadLetters.MaxAge = 5 * time.Second })) })
		require.Zero(t, publish(bustest.Stage(t, b, "s", bus.StageConfig{}, nil), asPayload))
	})
}

func TestTheOldestIsEvictedFromBehindManyHeldKeys(t *testing.T) {
	onShards(t, "unsharded", 0, func(t *testing.T, b *bus.Bus) {
		const keys, behind = 50, 150
		s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Full: bus.DropOldest, Capacity: keys + behind}, func(_ context.Context, e *bus.Envelope) error {
			if e.Attempt() == 1 && e.OnDone == nil {
				return bus.RetryAfter(time.Second)
			}
			return nil
		})
		for i := range keys {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i)}))
		}
		var evicted atomic.Int64
		for i := range 3 * behind {
			synctest.Wait()
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i * i % keys), OnDone: func(r bus.Result) {
				if r.End == bus.Dropped {
					assert.EqualValues(t, i, evicted.Add(1)-1)
				}
			}}))
		}
		time.Sleep(time.Minute)
		require.EqualValues(t, 2*behind, evicted.Load())
	})
}

func TestABatchOfDropsIsTheHooksAloneAndKeepsNothing(t *testing.T) {
	told := 0
	hook := func(batch []bus.DropInfo) {
		time.Sleep(10 * time.Millisecond) // more are dropped meanwhile
		for i := range batch {
			assert.Equal(t, &parcel{n: told}, batch[i].Envelope.Payload)
			told++
		}
		for _, stale := range batch[len(batch):cap(batch)] {
			assert.Nil(t, stale.Envelope.Payload)
		}
	}
	bustest.Run(t, bus.Config{Hooks: bus.Hooks{Drop: hook}}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
		bustest.Start(t, b)
		var all parcels
		for i := range 200 {
			require.True(t, s.CancelDelayed(must(s.PublishAfter(t.Context(), time.Hour, &bus.Envelope{Payload: all.next()}))))
			time.Sleep(time.Duration(i) * 20 * time.Microsecond) // batches get smaller
		}
		bustest.Drain(t, b)
		require.Equal(t, 200, told)
		require.Zero(t, all.alive())
	})
}

func TestChunksThatAreUsedAgainKeepNothing(t *testing.T) {
	onShards(t, "callbacks", 0, func(t *testing.T, b *bus.Bus) {
		var all parcels
		s := newSleeper(t, b, "s", bus.StageConfig{}, quickCall)
		for range 300 {
			p := all.next()
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{OnDone: func(bus.Result) { p.n++ }}))
		}
		time.Sleep(time.Minute)
		require.Zero(t, all.alive())
	})
	onShards(t, "a batch of which some fit", 0, func(t *testing.T, b *bus.Bus) {
		var all parcels
		p := newSleeper(t, b, "s", bus.StageConfig{Capacity: 40, Concurrency: 1, Full: bus.Reject}, time.Millisecond).Producer()
		defer p.Close()
		batch := p.Begin(64)
		for e := batch.Next(); e != nil; e = batch.Next() {
			e.Payload = all.next()
		}
		_, err := batch.Publish(t.Context())
		require.ErrorIs(t, err, bus.ErrFull)
		time.Sleep(time.Minute)
		require.Zero(t, all.alive())
	})
}
