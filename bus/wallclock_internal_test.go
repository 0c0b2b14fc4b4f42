package bus

import (
	"context"
	"fmt"
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/clock"
)

// setWallClock makes a new bus believe that the wall clock was set by d since it began, as it is when a
// machine has slept. Package time has no way to do that, and a bubble has no monotonic clock.
func setWallClock(t *testing.T, b *Bus, d time.Duration) {
	t.Helper()
	origin := (*time.Time)(unsafe.Pointer(b.clock))
	*origin = origin.Add(-d)
	(*[2]int64)(unsafe.Pointer(origin))[1] += int64(d) // its monotonic reading
	require.WithinDuration(t, time.Now().Add(-d), b.clock.Wall(b.clock.Now()).Round(0), time.Minute)
	b.epoch = clock.Steady(*origin) - 1
}

// A deadline that has passed through the bus is not corrected a second time, and one that a
// handler sets is corrected as well.
func TestDeadlinesHoldAfterTheWallClockWasSet(t *testing.T) {
	for _, by := range []time.Duration{5 * time.Hour, -5 * time.Hour} {
		t.Run(fmt.Sprint(by), func(t *testing.T) {
			b, err := New(Config{})
			require.NoError(t, err)
			setWallClock(t, b, by)
			require.NoError(t, b.Start())
			due := time.Now().Add(time.Hour)
			last := handledStage(t, b, "last", StageConfig{}, func(ctx context.Context, e *Envelope) error {
				own, _ := e.Deadline()
				limit, _ := ctx.Deadline()
				assert.WithinDuration(t, due, own, time.Minute, e.Payload)
				assert.WithinDuration(t, due, limit, time.Minute, e.Payload)
				return nil
			})
			call := func(ctx context.Context, s *Stage, e Envelope) {
				r, err := s.Call(ctx, &e)
				assert.NoError(t, err, e.Payload)
				assert.NoError(t, r.Error(), e.Payload)
			}
			first := handledStage(t, b, "first", StageConfig{}, func(ctx context.Context, e *Envelope) error {
				call(ctx, last, Envelope{Payload: "with the deadline of a handler's context"})
				clone := e.Clone()
				clone.Payload = "a clone"
				call(ctx, last, clone)
				e.Payload = "set for the next hop"
				e.SetDeadline(due.Round(0))
				e.Push("last")
				return nil
			})
			var e Envelope
			e.SetDeadline(due)
			call(t.Context(), first, e)
			r, err := b.Shutdown(t.Context())
			require.NoError(t, err)
			require.NoError(t, r.Stats.Check())
			require.EqualValues(t, 3, r.Stats.Completed)
		})
	}
}

// An operator lays these beside a log. The time of a reading is what rates are computed from, and never jumps.
func TestTimesOfEventsFollowAWallClockThatWasSet(t *testing.T) {
	for _, by := range []time.Duration{5 * time.Hour, -5 * time.Hour} {
		t.Run(fmt.Sprint(by), func(t *testing.T) {
			b, err := New(Config{})
			require.NoError(t, err)
			setWallClock(t, b, by)
			require.NoError(t, b.Start())
			s := handledStage(t, b, "s", StageConfig{}, func(context.Context, *Envelope) error { return DeadLetter("bad") })
			_, err = s.Call(t.Context(), &Envelope{})
			require.NoError(t, err)
			_, err = s.PublishAfter(t.Context(), time.Hour, &Envelope{})
			require.NoError(t, err)
			s.Suspend(Hold{For: time.Hour})

			var reading Stats
			b.ReadStats(&reading)
			now := time.Now().Round(0) // without the monotonic reading, times of day are compared
			letter, hold := b.Letters().List(LetterFilter{})[0], s.Holds()[0]
			for what, shown := range map[string]time.Time{
				"first":   letter.First,
				"last":    letter.Last,
				"due":     s.Delayed()[0].Due.Add(-time.Hour),
				"since":   hold.Since,
				"until":   hold.Until.Add(-time.Hour),
				"reading": reading.At.Add(by),
			} {
				assert.WithinDuration(t, now, shown, time.Minute, what)
			}
			require.Error(t, b.Close())
			b.ReadStats(&reading)
			require.NoError(t, reading.Check())
		})
	}
}
