package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// slowEnds is a journal, and a hook, that takes ten seconds to be told of an end.
type slowEnds struct{ waiting atomic.Int64 }

func (j *slowEnds) tell(bus.LetterInfo) {
	j.waiting.Add(1)
	time.Sleep(10 * time.Second)
}

func (j *slowEnds) Append(entries []bus.Entry) error {
	if op := entries[0].Op; op == bus.OpSettle || op == bus.OpDeadLetter {
		j.tell(bus.LetterInfo{})
	}
	return nil
}

// consumeEach gives each delivery of s to f until the bus ends.
func consumeEach(s *bus.Stage, f func(*bus.Lease)) {
	for {
		l, err := s.Receive(context.Background())
		if err != nil {
			return
		}
		f(l)
	}
}

// Each of these ends waits on a goroutine of its own.
func TestEndsByTimeDoNotPileUpAtASlowJournalOrHook(t *testing.T) {
	const capacity = 20
	type publisher func(*testing.T, *bus.Bus) (publish func(context.Context) error)
	lapse := func(full bus.FullPolicy) publisher {
		return func(t *testing.T, b *bus.Bus) func(context.Context) error {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: capacity, Full: full, Pull: true, Lease: time.Millisecond}, nil)
			go consumeEach(s, func(*bus.Lease) {})
			return func(ctx context.Context) error { return s.Publish(ctx, &bus.Envelope{}) }
		}
	}
	hop := func(t *testing.T, b *bus.Bus) func(context.Context) error {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: capacity}, ack)
		bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 1, HopTimeout: time.Millisecond}, ack).Suspend(bus.Hold{For: time.Hour})
		return func(ctx context.Context) error { return s.Publish(ctx, &bus.Envelope{Slip: bus.Via("next")}) }
	}
	expiry := func(t *testing.T, b *bus.Bus) func(context.Context) error {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: capacity}, ack)
		return func(ctx context.Context) error {
			var e bus.Envelope
			e.SetDeadline(time.Now().Add(time.Microsecond))
			_, err := s.PublishAfter(ctx, time.Millisecond, &e)
			return err
		}
	}
	for name, c := range map[string]struct {
		start   publisher
		journal bool
	}{
		"lease and hook": {lapse(bus.Block), false}, "lease and journal": {lapse(bus.Credit), true},
		"hop and hook": {hop, false}, "expiry and journal": {expiry, true},
	} {
		for _, shards := range []int{0, 2} {
			t.Run(fmt.Sprint(name, " ", shards), func(t *testing.T) {
				var slow slowEnds
				cfg := bus.Config{Shards: shards, Hooks: bus.Hooks{DeadLetter: slow.tell}}
				if c.journal {
					cfg = bus.Config{Shards: shards, Journal: &slow}
				}
				bustest.Run(t, cfg, func(t *testing.T, b *bus.Bus) {
					bustest.Start(t, b)
					publish := c.start(t, b)
					ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
					defer cancel()
					for publish(ctx) == nil {
						time.Sleep(2 * time.Millisecond)
					}
					assert.Less(t, slow.waiting.Load(), int64(1024+3*capacity))
					time.Sleep(100 * time.Hour)
					s, _ := b.Lookup("s")
					require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.Reject }))
					s.Suspend(bus.Hold{For: time.Second})
					synctest.Wait()
					places := 0
					for s.TryPublish(&bus.Envelope{}) == nil {
						places++
					}
					assert.Equal(t, capacity, places, "all have come back")
					time.Sleep(100 * time.Hour)
					bustest.Drain(t, b)
				})
			})
		}
	}
}

func TestBlockedCallbackSlowsConsumersDown(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
			go consumeEach(s, func(l *bus.Lease) { assert.NoError(t, l.Ack()) })
			gate := make(chan struct{})
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			n := 0
			for n < 20_000 && s.Publish(ctx, &bus.Envelope{OnDone: func(bus.Result) { <-gate }}) == nil {
				n++
			}
			close(gate)
			assert.Less(t, n, 10_000)
			bustest.Drain(t, b)
		})
	}
}

// No handler is there to be slowed down, and these callers never wait.
func TestBlockedCallbackRefusesWhatEndsWithoutAHandler(t *testing.T) {
	const most = 1 << 18
	onShards(t, "unsharded", 0, func(t *testing.T, b *bus.Bus) {
		latest := bustest.Stage(t, b, "latest", bus.StageConfig{Capacity: 1, Full: bus.DropOldest, NoHandler: bus.NoHandlerHold}, nil)
		unhandled := bustest.Stage(t, b, "unhandled", bus.StageConfig{}, nil)
		pulled := bustest.Stage(t, b, "pulled", bus.StageConfig{Pull: true}, nil)
		require.NoError(t, pulled.TryPublish(&bus.Envelope{}))
		gate := make(chan struct{})
		e := &bus.Envelope{OnDone: func(bus.Result) { <-gate }}
		ways := map[string]func() error{
			"evicting":  func() error { return latest.Publish(t.Context(), e) },
			"unhandled": func() error { return unhandled.Publish(t.Context(), e) },
			"for later": func() error {
				_, err := unhandled.PublishAfter(t.Context(), time.Second, e)
				return err
			},
		}
		n := 0
		for evicting := ways["evicting"]; n < 2*most && evicting() == nil; n++ {
			if n == 1 {
				synctest.Wait() // the first callback has begun
			}
		}
		assert.Equal(t, most+2, n, "and one in the callback, one in the stage")
		for name, publish := range ways {
			err := publish()
			assert.ErrorIs(t, err, bus.ErrFull, name)           //nolint:testifylint // the gate has to be opened
			assert.ErrorContains(t, err, "OnDone blocks", name) //nolint:testifylint // likewise
		}
		assert.NoError(t, latest.Publish(t.Context(), &bus.Envelope{}), "it adds no callback")
		_, err := pulled.TryReceive()
		assert.ErrorIs(t, err, bus.ErrEmpty, "where Receive would wait") //nolint:testifylint // likewise
		assert.ErrorContains(t, err, "OnDone blocks")                    //nolint:testifylint // likewise
		close(gate)
		synctest.Wait()
		l, err := pulled.TryReceive()
		require.NoError(t, err)
		require.NoError(t, l.Ack())
		for name, publish := range ways {
			require.NoError(t, publish(), name)
		}
		require.NoError(t, latest.Handle(ack))
		bustest.Drain(t, b)
	})
}

// A consumer that polls until ErrClosed would else never end.
func TestAClosedBusSaysSoToWhoPollsWhileACallbackBlocks(t *testing.T) {
	onShards(t, "unsharded", 0, func(t *testing.T, b *bus.Bus) {
		latest := bustest.Stage(t, b, "latest", bus.StageConfig{Capacity: 1, Full: bus.DropOldest, NoHandler: bus.NoHandlerHold}, nil)
		pulled := bustest.Stage(t, b, "pulled", bus.StageConfig{Pull: true}, nil)
		gate := make(chan struct{})
		defer close(gate)
		e := &bus.Envelope{OnDone: func(bus.Result) { <-gate }}
		for latest.TryPublish(e) == nil {
			if b.CallbacksPending() == 1 {
				synctest.Wait() // the first callback has begun
			}
		}
		_, err := pulled.TryReceive()
		require.ErrorContains(t, err, "OnDone blocks")
		require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
		_, err = pulled.TryReceive()
		require.ErrorIs(t, err, bus.ErrClosed)
		require.NotErrorIs(t, err, bus.ErrEmpty)
	})
}
