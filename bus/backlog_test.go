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
