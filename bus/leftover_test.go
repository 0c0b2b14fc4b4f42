package bus_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestShutdownKeepsItsDeadlineBesideAJournalThatHangs(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for _, where := range []string{"queued", "parked", "copied", "claimed"} {
			t.Run(fmt.Sprint(where, shards), func(t *testing.T) {
				l := &slowJournal{}
				bustest.Run(t, bus.Config{Shards: shards, Journal: l}, func(t *testing.T, b *bus.Bus) {
					const n = 8
					var got ended
					s := leaveSomething(t, b, where)
					bustest.Start(t, b)
					s.Suspend(bus.Hold{})
					for i := range n {
						require.NoError(t, s.TryPublish(&bus.Envelope{Payload: i, Key: "k", OnDone: got.add}))
					}
					s.Resume("")
					if where == "parked" {
						time.Sleep(time.Minute)
					}
					synctest.Wait()
					began := time.Now()
					err := b.Close()
					require.Equal(t, time.Second, time.Since(began))
					require.ErrorIs(t, err, bus.ErrNotDrained)
					require.ErrorContains(t, err, "journal")
					synctest.Sleep(time.Hour) // the journal returns after all
					require.Len(t, got.results, n)
					for id, ops := range l.byID {
						require.Equal(t, bus.OpSettle, ops[len(ops)-1], id)
					}
				})
			})
		}
	}
}

// leaveSomething returns a stage whose envelopes the end of the bus finds there.
func leaveSomething(t *testing.T, b *bus.Bus, where string) *bus.Stage {
	t.Helper()
	holds := bus.StageConfig{NoHandler: bus.NoHandlerHold}
	switch where {
	case "parked":
		holds.Capacity, holds.HopTimeout = 1, time.Hour
		bustest.Stage(t, b, "next", holds, nil)
		return bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			e.Push("next")
			return nil
		})
	case "copied":
		topic := topicOf(t, b, bus.StageConfig{})
		subscribe(t, topic, "s", bus.StageConfig{Pull: true, Capacity: 4}, bus.LagWait, nil)
		return topic
	case "claimed":
		return bustest.Stage(t, b, "s", bus.StageConfig{Batch: 8}, func(ctx context.Context, e *bus.Envelope) error {
			if e.Payload == 2 {
				<-ctx.Done()
			}
			return ctx.Err()
		})
	default:
		return bustest.Stage(t, b, "s", holds, nil)
	}
}

// Copies are not in the account that the summary begins with, so its figures would not add up.
func TestTheSummaryOfAShutdownSaysWhatOfTheAbandonedAreCopies(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		topic := must(b.Stage("out", bus.StageConfig{Delivery: bus.PubSub}))
		sink := must(topic.Subscribe("sink", bus.StageConfig{Pull: true}, bus.LagWait, nil))
		for range 3 {
			require.NoError(t, topic.TryPublish(&bus.Envelope{}))
		}
		require.NoError(t, sink.TryPublish(&bus.Envelope{}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		r, err := b.Shutdown(ctx)
		require.ErrorIs(t, err, bus.ErrNotDrained)
		require.Contains(t, r.String(), "abandoned 4 + pending 0\n"+`left: 3 abandoned in stage "out", 4 abandoned in stage "out.sink" (copies among them: 3)`)
	})
}

// The account has the publish as dead-lettered, and nothing as abandoned.
func TestABusThatAbandonsOnlyACopyIsNotDrained(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{})
		subscribe(t, topic, "fails", bus.StageConfig{}, bus.LagWait, fails)
		subscribe(t, topic, "holds", bus.StageConfig{Pull: true}, bus.LagWait, nil)
		put(t, topic, 1)
		synctest.Wait()
		require.ErrorContains(t, b.Close(), "1 copies abandoned")
		require.Zero(t, bustest.RequireBalanced(t, b).Abandoned)
	})
}
