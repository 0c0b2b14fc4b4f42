package bus_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/retry"
)

// requireSpentRises looks each second at two calls that began just now, of 3 and 7 seconds.
func requireSpentRises(t *testing.T, s *bus.Stage) {
	t.Helper()
	var st bus.StageStats
	for secs := range 10 {
		synctest.Wait()
		s.ReadStats(&st)
		require.InDelta(t, min(secs, 3)+min(secs, 7), st.Service.Seconds()+st.InFlightSeconds, .01, "after %d s", secs)
		time.Sleep(time.Second)
	}
	require.Zero(t, st.InFlightSeconds)
}

func TestTimeInHandlersRisesAsItIsSpent(t *testing.T) {
	for name, cfg := range map[string]bus.StageConfig{
		"plain":       {},
		"exact":       {ExactTiming: true},
		"blocking":    {Blocking: true},
		"over a time": {HandlerTimeout: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, b *bus.Bus) {
				cfg.Concurrency = 8
				s := bustest.Stage(t, b, "work", cfg, func(_ context.Context, e *bus.Envelope) error {
					if time.Sleep(e.Payload.(time.Duration)); e.Payload == 3*time.Second {
						return errors.New("a failure has taken its time, too")
					}
					return nil
				})
				for _, d := range []time.Duration{3 * time.Second, 7 * time.Second} {
					require.NoError(t, s.TryPublish(&bus.Envelope{Payload: d}))
					synctest.Wait()
				}
				requireSpentRises(t, s)
				bustest.Drain(t, b)
			})
		})
	}
}

// journalThatTakes takes that long for all but accepts.
type journalThatTakes time.Duration

func (j journalThatTakes) Append(entries []bus.Entry) error {
	if entries[0].Op != bus.OpAccept {
		time.Sleep(time.Duration(j))
	}
	return nil
}

// What is booked at the end of a claim must not be missing until then, nor what is booked before count twice.
func TestTimeInHandlersNeitherFallsNorJumps(t *testing.T) {
	const call, other = 3, 5 // seconds
	for name, c := range map[string]struct {
		cfg      bus.Config
		attempts int
		others   int // seconds for which the worker is kept beside the calls
	}{
		"retries at once": {attempts: 3},
		"journal":         {bus.Config{Journal: journalThatTakes(other * time.Second)}, 1, other},
		"letter hook":     {bus.Config{Hooks: bus.Hooks{DeadLetter: func(bus.LetterInfo) { time.Sleep(other * time.Second) }}}, 1, other},
		"panic hook":      {bus.Config{Hooks: bus.Hooks{Panic: func(bus.PanicInfo) { time.Sleep(other * time.Second) }}}, 1, other},
	} {
		for i := range 4 {
			cfg, exact, total := c.cfg, i%2 == 1, c.attempts*call
			if cfg.Shards = i / 2 * 2; !exact {
				total += c.others
			}
			t.Run(fmt.Sprint(name, ", shards ", cfg.Shards, ", exact ", exact), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					b := bustest.New(t, cfg)
					s := bustest.Stage(t, b, "work", bus.StageConfig{ExactTiming: exact, Retry: retry.Policy{MaxAttempts: c.attempts}}, func(context.Context, *bus.Envelope) error {
						time.Sleep(call * time.Second)
						panic("in vain")
					})
					bustest.Start(t, b)
					require.NoError(t, s.TryPublish(&bus.Envelope{}))
					var st bus.StageStats
					for secs := range 12 {
						synctest.Wait()
						s.ReadStats(&st)
						assert.InDelta(t, min(secs, total), st.Service.Seconds()+st.InFlightSeconds, .01, "after %d s", secs)
						if c.others == 0 {
							assert.EqualValues(t, min(secs, total)/call, st.Service.Count(), "after %d s", secs)
						}
						time.Sleep(time.Second)
					}
					bustest.Drain(t, b)
				})
			})
		}
	}
}

func TestTimeWithConsumersRisesAsItIsSpent(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s, err := b.Stage("work", bus.StageConfig{Pull: true, MaxOutstanding: 8, Lease: 7 * time.Second})
		require.NoError(t, err)
		for i := range 2 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			l, err := s.Receive(t.Context())
			require.NoError(t, err)
			if i == 0 { // the other lapses
				time.AfterFunc(3*time.Second, func() { _ = l.Ack() })
			}
		}
		requireSpentRises(t, s)
		bustest.RequireBalanced(t, b)
	})
}

// Service gets nothing of a claim without a call, however long the journal takes to hear of it.
func TestWhatHasExpiredIsNoTimeInHandlers(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, Journal: journalThatTakes(5 * time.Second)}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "work", bus.StageConfig{Batch: 1}, ack)
			bustest.Start(t, b)
			s.Suspend(bus.Hold{By: "test"})
			e := &bus.Envelope{}
			e.SetDeadline(time.Now().Add(time.Second))
			require.NoError(t, s.TryPublish(e))
			time.Sleep(2 * time.Second)
			s.Resume("test")
			var st bus.StageStats
			for secs := range 7 {
				synctest.Wait()
				s.ReadStats(&st)
				assert.Zero(t, st.Service.Seconds()+st.InFlightSeconds, "after %d s", secs)
				time.Sleep(time.Second)
			}
			require.EqualValues(t, 1, st.Dropped[reason.Expired])
		})
	}
}

// The worker has looked at the clock for the hop, before it waited for the callbacks.
func TestTimeInHandlersKeepsTheWaitForCallbacksAfterAHop(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		const crowd = 9000
		first := bustest.Stage(t, b, "first", bus.StageConfig{}, ack)
		bustest.Stage(t, b, "second", bus.StageConfig{}, ack)
		other := bustest.Stage(t, b, "other", bus.StageConfig{Capacity: crowd}, ack)
		bustest.Start(t, b)
		hang := make(chan struct{})
		defer close(hang)
		done := func(bus.Result) { <-hang }
		for range crowd {
			require.NoError(t, other.TryPublish(&bus.Envelope{OnDone: done}))
		}
		time.Sleep(time.Hour)
		e := &bus.Envelope{OnDone: done}
		e.Push("second")
		require.NoError(t, first.TryPublish(e))
		var during, after bus.StageStats
		time.Sleep(100 * time.Microsecond)
		first.ReadStats(&during)
		require.Positive(t, during.InFlightSeconds)
		time.Sleep(time.Minute)
		first.ReadStats(&after)
		require.GreaterOrEqual(t, after.Service.Seconds(), during.InFlightSeconds)
	})
}

// So many expire that a worker has to tell the journal itself, in the midst of a claim.
func TestAClaimThatIsHeldUpWithoutACallIsNotInService(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, Journal: journalThatTakes(time.Second)}, func(t *testing.T, b *bus.Bus) {
			const timely, n = 3, 1030
			s := bustest.Stage(t, b, "work", bus.StageConfig{Batch: 50, Concurrency: 1, Capacity: 4 * n}, ack)
			bustest.Start(t, b)
			s.Suspend(bus.Hold{By: "test"})
			for range timely { // or the limit is met with the first of a claim
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k"}))
			}
			for range n {
				e := &bus.Envelope{Key: "k"}
				e.SetDeadline(time.Now().Add(time.Second))
				require.NoError(t, s.TryPublish(e))
			}
			time.Sleep(2 * time.Second)
			s.Resume("test")
			time.Sleep(time.Minute)
			st := readStage(s)
			require.EqualValues(t, n, st.Dropped[reason.Expired])
			require.EqualValues(t, timely, st.Delivered)
			require.EqualValues(t, timely, st.Service.Count())
		})
	}
}
