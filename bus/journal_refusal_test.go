package bus_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// A letter whose accept the journal refuses goes to the store, and leaves its place in the stage for letters.
func TestLetterThatTheJournalRefusesIsStored(t *testing.T) {
	eachMode(t, func(t *testing.T, shards int) {
		for _, box := range []bus.StageConfig{{Capacity: 1}, credit(1)} {
			var refuses atomic.Bool
			journal := journalFunc(func(entries []bus.Entry) error {
				if entries[0].Op == bus.OpAccept && entries[0].Stage == "dead" && refuses.Load() {
					return errFails
				}
				return nil
			})
			bustest.Run(t, bus.Config{Shards: shards, Journal: &journal}, func(t *testing.T, b *bus.Bus) {
				bustest.Stage(t, b, "dead", box, acknowledge)
				s := bustest.Stage(t, b, "s", bus.StageConfig{DeadLetterTo: "dead"}, fails)
				bustest.Start(t, b)
				refuses.Store(true)
				stored := letter(t, s, bus.Envelope{})
				refuses.Store(false)
				letter(t, s, bus.Envelope{})
				require.Equal(t, []uint64{stored}, idsOf(b.Letters().List(bus.LetterFilter{})))
				stats := finish(t, b).Stats
				require.EqualValues(t, 1, stats.Completed)
				require.EqualValues(t, 1, stats.JournalErrors, "no publisher has got the error")
			})
		}
	})
}

// A letter takes no room in the store while the journal is asked about its redrive, so it is of no use to evict it.
func TestEvictionPassesALetterThatIsBeingRedriven(t *testing.T) {
	var refuses atomic.Bool
	journal := journalFunc(func(entries []bus.Entry) error {
		if entries[0].Op == bus.OpAccept && refuses.Swap(false) {
			time.Sleep(time.Second)
			return errFails
		}
		return nil
	})
	bustest.Run(t, bus.Config{Journal: &journal, DeadLetters: bus.LetterBounds{MaxCount: 2}}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, fails)
		bustest.Start(t, b)
		letter(t, s, bus.Envelope{})
		refuses.Store(true)
		done := make(chan bus.RedriveReport, 1)
		go func() {
			report, err := b.Letters().Redrive(t.Context(), bus.RedriveOptions{})
			if err != nil {
				t.Error(err)
			}
			done <- report
		}()
		synctest.Wait()
		var later []uint64
		for range 4 {
			later = append(later, letter(t, s, bus.Envelope{}))
		}
		require.EqualValues(t, 2, b.Letters().Stats().Evicted)
		require.Equal(t, 1, (<-done).Refused)
		require.EqualValues(t, 3, b.Letters().Stats().Evicted, "it has come back as the oldest")
		require.Equal(t, later[2:], idsOf(b.Letters().List(bus.LetterFilter{})))
		finish(t, b)
	})
}

// Else the program would take it for work that was under way when it crashed.
func TestJournalIsToldOfWorkThatFailsForTheShutdown(t *testing.T) {
	eachMode(t, func(t *testing.T, shards int) {
		l := &logbook{}
		bustest.Run(t, bus.Config{Shards: shards, Journal: l}, func(t *testing.T, b *bus.Bus) {
			next := bustest.Stage(t, b, "next", bus.StageConfig{}, acknowledge)
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
				time.Sleep(time.Second)
				return next.TryPublish(&bus.Envelope{})
			})
			bustest.Start(t, b)
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: 1}))
			_, err := b.Shutdown(t.Context())
			require.ErrorIs(t, err, bus.ErrNotDrained)
			require.Equal(t, []string{"accept s 1", "settle s 1 abandoned shutdown"}, l.said())
		})
	})
}

// The journal has not failed: it has answered after the end, and its entry is taken back.
func TestUnhandledPublishThatTheJournalKeepsBeyondTheEndIsClosedOut(t *testing.T) {
	eachMode(t, func(t *testing.T, shards int) {
		l := &logbook{}
		slow := journalFunc(func(entries []bus.Entry) error { time.Sleep(time.Minute); return l.Append(entries) })
		bustest.Run(t, bus.Config{Shards: shards, Journal: &slow}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, nil)
			bustest.Start(t, b)
			done := make(chan error, 1)
			go func() { done <- s.TryPublish(&bus.Envelope{Payload: 1}) }()
			synctest.Wait()
			require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
			err := <-done
			require.ErrorIs(t, err, bus.ErrClosed)
			require.NotErrorIs(t, err, bus.ErrStore)
			require.Equal(t, []string{"accept s 1", "refuse s 1"}, l.said())
		})
	})
}

func TestAFailureBelowTwoTopicsEndsThePublishOnce(t *testing.T) {
	eachMode(t, func(t *testing.T, shards int) {
		l := &logbook{}
		bustest.Run(t, bus.Config{Shards: shards, Journal: l}, func(t *testing.T, b *bus.Bus) {
			topic := topicOf(t, b, bus.StageConfig{})
			inner := subscribe(t, topic, "inner", bus.StageConfig{Delivery: bus.PubSub}, bus.LagWait, nil)
			subscribe(t, inner, "s", bus.StageConfig{}, bus.LagWait, fails)
			bustest.Start(t, b)
			letter(t, topic, bus.Envelope{Payload: 1})
			bustest.Drain(t, b)
			require.Equal(t, []string{
				"accept topic 1", "accept topic.inner.s 1", "dead-letter topic.inner.s 1 attempts", "settle topic 1 dead-lettered attempts",
			}, l.said())
		})
	})
}

func TestALeaseThatDoesNotWaitHasNoDelayRecorded(t *testing.T) {
	l := &logbook{}
	bustest.Run(t, bus.Config{Journal: l}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
		bustest.Start(t, b)
		put(t, s, 1)
		require.NoError(t, take(t, s).RetryAfter(0))
		require.NoError(t, take(t, s).DeadLetter("no"))
		require.Equal(t, []string{"accept s 1", "dead-letter s 1 handler"}, l.said())
	})
}

// A journal that forgot the id at the refusal would have neither the work nor its letter.
func TestARefusedRedriveMayHaveTheIDOfAnAcceptWithoutARecordedEnd(t *testing.T) {
	eachMode(t, func(t *testing.T, shards int) {
		l := &logbook{}
		journal := journalFunc(func(entries []bus.Entry) error {
			if entries[0].Op == bus.OpDeadLetter {
				return errFails
			}
			time.Sleep(time.Millisecond)
			return l.Append(entries)
		})
		bustest.Run(t, bus.Config{Shards: shards, Journal: &journal}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, fails)
			bustest.Start(t, b)
			id := letter(t, s, bus.Envelope{Payload: 1})
			done := make(chan bus.RedriveReport, 1)
			go func() { done <- must(b.Letters().Redrive(t.Context(), bus.RedriveOptions{Identity: bus.KeepID})) }()
			synctest.Wait()
			require.NoError(t, b.Close())
			require.ErrorIs(t, (<-done).Err, bus.ErrClosed)
			require.Equal(t, []string{"accept s 1", "accept s 1", "refuse s 1"}, l.said())
			require.Equal(t, []uint64{id}, idsOf(b.Letters().List(bus.LetterFilter{})))
			require.EqualValues(t, 1, bustest.RequireBalanced(t, b).JournalErrors)
		})
	})
}
