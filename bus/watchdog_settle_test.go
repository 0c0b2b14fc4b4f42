package bus_test

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// slowLetters makes a claim with a hop to nowhere take a second to settle.
var slowLetters = bus.Config{Hooks: bus.Hooks{DeadLetter: func(bus.LetterInfo) { time.Sleep(time.Second) }}}

func TestAnExecutorThatIsSlowToSettleIsNotCountedOn(t *testing.T) {
	for name, after := range map[string]time.Duration{"before the watchdog looks": time.Microsecond, "afterwards": 10 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, slowLetters, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 4}, func(_ context.Context, e *bus.Envelope) error {
					if e.Payload != nil {
						e.Push("nowhere")
					}
					return nil
				})
				bustest.Start(t, b)
				for range 100 {
					require.NoError(t, s.TryPublish(&bus.Envelope{}))
				}
				time.Sleep(time.Second)
				require.NoError(t, s.TryPublish(&bus.Envelope{Payload: "astray"}))
				time.Sleep(after)
				ended := make(chan time.Time, 1)
				began := time.Now()
				require.NoError(t, s.TryPublish(&bus.Envelope{OnDone: func(bus.Result) { ended <- time.Now() }}))
				assert.LessOrEqual(t, (<-ended).Sub(began), 3*time.Millisecond)
				time.Sleep(time.Minute)
				bustest.RequireBalanced(t, b)
			})
		})
	}
}

func TestBesideRetriesClaimsThatAreSlowToSettleKeepOneSlot(t *testing.T) {
	const paused, letters, others = 1000, 24, 1000
	bustest.Run(t, slowLetters, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Order: bus.ByKey, Concurrency: 2 * letters, Capacity: 4096}
		s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, i int, e *bus.Envelope) error {
			switch {
			case i < paused && e.Attempt() == 1:
				return bus.RetryAfter(time.Second)
			case i >= paused && i < paused+letters:
				e.Push("nowhere")
			}
			return nil
		}))
		bustest.Start(t, b)
		for i := range paused + letters + others {
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: i, Key: strconv.Itoa(i)}))
			if i >= paused-1 && i < paused+letters {
				time.Sleep(5 * time.Millisecond)
			}
		}
		time.Sleep(10 * time.Millisecond)
		var st bus.StageStats
		s.ReadStats(&st)
		assert.Greater(t, int(st.Completed), others*4/5, "a slot has an eighth of the keys at most")
		time.Sleep(time.Minute)
		require.EqualValues(t, paused+others, bustest.RequireBalanced(t, b).Completed)
	})
}
