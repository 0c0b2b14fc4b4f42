package bus_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/retry"
)

// logbook is a journal that keeps what it is told as text.
type logbook struct {
	mu      sync.Mutex
	entries []string
	batches []int
	byID    map[uint64][]bus.Op
	fail    func(bus.Op) error
}

func (l *logbook) Append(entries []bus.Entry) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range entries {
		e := &entries[i]
		if l.fail != nil {
			if err := l.fail(e.Op); err != nil {
				return err
			}
		}
		text := fmt.Sprint(e.Op, " ", e.Stage, " ", e.Envelope.Payload)
		switch e.Op {
		case bus.OpAdvance:
			if text += " to " + e.Next; e.NextKey != "" {
				text += " as " + e.NextKey
			}
		case bus.OpSettle:
			text += " " + e.End.String()
		case bus.OpDelay:
			text += " " + e.Delay.String()
		default:
		}
		if e.Reason != reason.None {
			text += " " + e.Reason.String()
		}
		l.entries = append(l.entries, text)
		if l.byID == nil {
			l.byID = map[uint64][]bus.Op{}
		}
		l.byID[e.Envelope.ID()] = append(l.byID[e.Envelope.ID()], e.Op)
	}
	l.batches = append(l.batches, len(entries))
	return nil
}

// said returns what was recorded since the last time.
func (l *logbook) said() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.entries
	l.entries = nil
	return s
}

func (l *logbook) failWith(f func(bus.Op) error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fail = f
}

func TestJournalRecordsWhatHappens(t *testing.T) {
	l := &logbook{}
	bustest.Run(t, bus.Config{Journal: l}, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Capacity: 4, Full: bus.Reject, Retry: retry.Policy{MaxAttempts: 2, Kind: retry.Constant, Base: time.Second}}
		s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
			switch e.Payload {
			case "fail":
				return errFails
			case "drop":
				return bus.Discard("")
			case "twice":
				if e.Attempt() == 1 {
					return errFails
				}
			}
			return nil
		})
		bustest.Stage(t, b, "next", bus.StageConfig{}, acknowledge)
		hold := bustest.Stage(t, b, "hold", bus.StageConfig{NoHandler: bus.NoHandlerHold, Capacity: 1, Full: bus.DropOldest}, nil)
		bustest.Stage(t, b, "none", bus.StageConfig{}, nil)
		bustest.Start(t, b)
		for _, c := range []struct {
			stage, payload string
			slip           bus.Slip
			want           []string
		}{
			{"s", "fine", bus.Via("next"), []string{"accept s fine", "advance s fine to next", "settle next fine completed"}},
			{"s", "fail", bus.Slip{}, []string{"accept s fail", "delay s fail 1s", "dead-letter s fail attempts"}},
			{"s", "twice", bus.Slip{}, []string{"accept s twice", "delay s twice 1s", "settle s twice completed"}},
			{"s", "drop", bus.Slip{}, []string{"accept s drop", "settle s drop dropped discarded"}},
			{"s", "lost", bus.Via("nowhere"), []string{"accept s lost", "advance s lost to nowhere", "dead-letter nowhere lost no_stage"}},
			{"none", "none", bus.Slip{}, []string{"accept none none", "dead-letter none none no_handler"}},
			{"hold", "first", bus.Slip{}, []string{"accept hold first"}},
			{"hold", "second", bus.Slip{}, []string{"settle hold first dropped evicted", "accept hold second"}},
		} {
			require.NoError(t, b.Publish(t.Context(), c.stage, &bus.Envelope{Payload: c.payload, Slip: c.slip}))
			synctest.Sleep(time.Minute)
			require.Equal(t, c.want, l.said(), c.payload)
		}
		s.Suspend(bus.Hold{})
		for range 4 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
		}
		l.said()
		require.ErrorIs(t, s.TryPublish(&bus.Envelope{}), bus.ErrFull)
		require.Empty(t, l.said(), "what is refused is not recorded")
		_, err := hold.PublishAfter(t.Context(), time.Hour, &bus.Envelope{Payload: "later"})
		require.NoError(t, err)
		require.Equal(t, []string{"settle hold second dropped evicted", "accept hold later", "delay hold later 1h0m0s"}, l.said())
		require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
		said := l.said()
		require.Len(t, said, 5)
		for _, text := range said {
			require.True(t, strings.HasSuffix(text, "abandoned shutdown"), text)
		}
	})
}

// slowJournal takes its time over all records but those of accepts.
type slowJournal struct{ logbook }

func (l *slowJournal) Append(entries []bus.Entry) error {
	if entries[0].Op != bus.OpAccept {
		time.Sleep(5 * time.Second)
	}
	return l.logbook.Append(entries)
}

// A program closes its journal after the shutdown: what ends while it drains is
// recorded before that, and told to whoever asked.
func TestShutdownWaitsUntilEndsAreRecorded(t *testing.T) {
	for payload, want := range map[string]string{
		"fine": "settle s fine completed",
		"fail": "dead-letter s fail attempts",
		"drop": "settle s drop dropped discarded",
		"late": "settle s late dropped expired",
	} {
		t.Run(payload, func(t *testing.T) {
			l := &slowJournal{}
			bustest.Run(t, bus.Config{Journal: l}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 1}}, func(_ context.Context, e *bus.Envelope) error {
					switch e.Payload {
					case "fail":
						return errFails
					case "drop":
						return bus.Discard("")
					}
					return nil
				})
				bustest.Start(t, b)
				var got ended
				e := &bus.Envelope{Payload: payload, OnDone: got.add}
				if payload == "late" {
					s.Suspend(bus.Hold{})
					e.SetDeadline(time.Now().Add(time.Second))
				}
				require.NoError(t, s.Publish(t.Context(), e))
				if payload == "late" {
					time.Sleep(time.Minute)
					s.Resume("")
				}
				time.Sleep(time.Second) // the record of the end is being written
				r := bustest.Drain(t, b)
				require.Equal(t, []string{"accept s " + payload, want}, l.said())
				require.Len(t, got.results, 1)
				require.Zero(t, r.Callbacks)
			})
		})
	}
}

func TestShutdownSaysWhatIsNotRecorded(t *testing.T) {
	l := &slowJournal{}
	bustest.Run(t, bus.Config{Journal: l}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return bus.Discard("") })
		bustest.Start(t, b)
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		r, err := b.Shutdown(ctx)
		require.ErrorIs(t, err, bus.ErrNotDrained)
		require.ErrorContains(t, err, "1 ends untold")
		require.Equal(t, 1, r.Untold)
		require.Empty(t, r.Abandoned)
		time.Sleep(time.Minute) // the journal returns after all
	})
}

// Each envelope's records come in the order of its life, and in batches.
func TestJournalKeepsOrderUnderLoad(t *testing.T) {
	l := &logbook{}
	b := bustest.New(t, bus.Config{Journal: l})
	a := bustest.Stage(t, b, "a", bus.StageConfig{Concurrency: 2, Retry: retry.Policy{MaxAttempts: 3}}, func(_ context.Context, e *bus.Envelope) error {
		if n, _ := e.Payload.(int); n%10 == 0 {
			return errFails
		}
		return nil
	})
	bustest.Stage(t, b, "b", bus.StageConfig{}, acknowledge)
	bustest.Start(t, b)
	const n = 2000
	var wg sync.WaitGroup
	for p := range 4 {
		wg.Go(func() {
			for i := range n / 4 {
				if err := a.Publish(context.Background(), &bus.Envelope{Payload: i*4 + p, Slip: bus.Via("b")}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	r := bustest.Drain(t, b)
	require.Zero(t, r.Stats.JournalErrors)
	require.Len(t, l.byID, n)
	for id, ops := range l.byID {
		want := []bus.Op{bus.OpAccept, bus.OpAdvance, bus.OpSettle}
		if len(ops) == 2 {
			want = []bus.Op{bus.OpAccept, bus.OpDeadLetter}
		}
		require.Equal(t, want, ops, "envelope %d", id)
	}
}

func TestJournalRecordsAChunkAtOnce(t *testing.T) {
	l := &logbook{}
	bustest.Run(t, bus.Config{Journal: l}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Batch: 16, NoHandler: bus.NoHandlerHold}, nil)
		bustest.Start(t, b)
		for i := range 64 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: i}))
		}
		l.batches = nil
		require.NoError(t, s.Handle(acknowledge))
		synctest.Wait()
		require.Equal(t, []int{16, 16, 16, 16}, l.batches)
	})
}

func TestJournalErrorRefusesThePublish(t *testing.T) {
	for name, fail := range map[string]func(bus.Op) error{
		"error": func(bus.Op) error { return errFails },
		"panic": func(bus.Op) error { panic("journal") },
	} {
		t.Run(name, func(t *testing.T) {
			l := &logbook{}
			bustest.Run(t, bus.Config{Journal: l}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 1, DedupWindow: 9, NoHandler: bus.NoHandlerHold}, nil)
				bustest.Start(t, b)
				l.failWith(fail)
				var got ended
				e := keyed("k")
				e.OnDone = got.add
				for range 3 {
					err := s.Publish(t.Context(), e)
					require.ErrorIs(t, err, bus.ErrStore)
					require.ErrorIs(t, err, bus.ErrRejected)
					if name == "error" {
						require.ErrorIs(t, err, errFails)
					}
				}
				st := bustest.RequireBalanced(t, b)
				require.Zero(t, st.Accepted)
				require.EqualValues(t, 3, st.Refused[reason.Store])
				require.Zero(t, st.JournalErrors)
				l.failWith(nil)
				require.NoError(t, s.TryPublish(e), "neither its place nor its key is taken")
				require.NoError(t, s.Handle(acknowledge))
				synctest.Wait()
				require.Len(t, got.results, 1)
			})
		})
	}
}

// So it does where nobody would handle it, and there are three kinds of that.
func TestJournalErrorRefusesWhatNobodyHandles(t *testing.T) {
	for _, shards := range []int{0, 2} {
		l := &logbook{}
		bustest.Run(t, bus.Config{Journal: l, Shards: shards}, func(t *testing.T, b *bus.Bus) {
			stages := []*bus.Stage{
				bustest.Stage(t, b, "never", bus.StageConfig{}, nil),
				bustest.Stage(t, b, "removed", bus.StageConfig{}, acknowledge),
				bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil),
			}
			require.NoError(t, stages[1].RemoveHandler())
			bustest.Start(t, b)
			for _, s := range stages {
				l.failWith(func(bus.Op) error { return errFails })
				err := s.Publish(t.Context(), &bus.Envelope{Payload: 1})
				require.ErrorIs(t, err, bus.ErrStore, s.Name())
				require.ErrorIs(t, err, errFails)
				l.failWith(nil)
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: 2}))
			}
			synctest.Wait()
			st := bustest.RequireBalanced(t, b)
			require.EqualValues(t, 3, st.DeadLettered)
			require.EqualValues(t, 3, st.Refused[reason.Store])
			for id, ops := range l.byID {
				require.Equal(t, []bus.Op{bus.OpAccept, bus.OpDeadLetter}, ops, id)
			}
		})
	}
}

func TestLaterJournalErrorsAreCounted(t *testing.T) {
	for name, fail := range map[string]error{"error": errFails, "panic": nil} {
		t.Run(name, func(t *testing.T) {
			l := &logbook{fail: func(op bus.Op) error {
				if op == bus.OpAccept {
					return nil
				}
				if fail == nil {
					panic("journal")
				}
				return fail
			}}
			bustest.Run(t, bus.Config{Journal: l}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
					if e.Payload == 1 {
						return errFails
					}
					return nil
				})
				bustest.Start(t, b)
				var got ended
				for i := range 4 {
					require.NoError(t, s.TryPublish(&bus.Envelope{Payload: i, OnDone: got.add}))
					synctest.Wait()
				}
				r := bustest.Drain(t, b)
				require.EqualValues(t, 4, r.Stats.JournalErrors)
				require.Contains(t, r.String(), "\njournal: 4 entries were not recorded")
				require.EqualValues(t, 3, r.Stats.Completed)
				require.Len(t, got.results, 4, "the work itself goes on")
			})
		})
	}
}

// While the journal is written a publish that waits for it holds its place.
func TestJournalThatTakesLong(t *testing.T) {
	l := &logbook{}
	bustest.Run(t, bus.Config{Journal: l}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 1, NoHandler: bus.NoHandlerHold, Full: bus.Reject}, nil)
		bustest.Start(t, b)
		writing := make(chan struct{})
		l.failWith(func(bus.Op) error { <-writing; return nil })
		first := make(chan error, 1)
		go func() { first <- s.Publish(context.Background(), &bus.Envelope{Payload: 1}) }()
		synctest.Wait()
		require.ErrorIs(t, s.TryPublish(&bus.Envelope{}), bus.ErrFull)
		err := b.Close()
		close(writing)
		require.ErrorIs(t, <-first, bus.ErrClosed, "the bus was closed meanwhile")
		require.ErrorIs(t, err, bus.ErrNotDrained)
		require.ErrorContains(t, err, "1 publishes in a journal that has not returned")
		require.Equal(t, []string{"accept s 1", "refuse s 1"}, l.said())
		st := bustest.RequireBalanced(t, b)
		require.Zero(t, st.Accepted)
	})
}

func TestJournalHasWhatADeadLetterStageAndARedriveTakeIn(t *testing.T) {
	l := &logbook{}
	bustest.Run(t, bus.Config{Journal: l}, func(t *testing.T, b *bus.Bus) {
		bustest.Stage(t, b, "dead", bus.StageConfig{}, acknowledge)
		s := bustest.Stage(t, b, "s", bus.StageConfig{DeadLetterTo: "dead"}, fails)
		mended := errFails
		other := bustest.Stage(t, b, "other", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return mended })
		bustest.Start(t, b)
		letter(t, s, bus.Envelope{Payload: 1})
		synctest.Wait()
		require.ElementsMatch(t, []string{"accept s 1", "dead-letter s 1 attempts", "accept dead 1", "settle dead 1 completed"}, l.said())
		letter(t, other, bus.Envelope{Payload: 2})
		mended = nil
		l.said()
		redrive(t, b, bus.RedriveOptions{Identity: bus.NewID})
		require.Equal(t, []string{"accept other 2", "settle other 2 completed"}, l.said())
		letterAgain := errors.New("again")
		mended = letterAgain
		letter(t, other, bus.Envelope{Payload: 3})
		mended = nil
		l.said()
		redrive(t, b, bus.RedriveOptions{Delay: time.Second})
		synctest.Sleep(time.Second)
		require.Equal(t, []string{"accept other 3", "delay other 3 1s", "settle other 3 completed"}, l.said())
		mended = letterAgain
		letter(t, other, bus.Envelope{Payload: 4})
		l.failWith(func(bus.Op) error { return errFails })
		rep := redrive(t, b, bus.RedriveOptions{})
		require.Equal(t, 1, rep.Refused)
		require.ErrorIs(t, rep.Err, bus.ErrStore)
		require.Len(t, b.Letters().List(bus.LetterFilter{}), 1)
		l.failWith(nil)
	})
}

// tardyJournal takes a second over the records of one op, before it keeps or refuses them.
type tardyJournal struct {
	logbook

	op bus.Op
}

func (l *tardyJournal) Append(entries []bus.Entry) error {
	if entries[0].Op == l.op {
		time.Sleep(time.Second)
	}
	return l.logbook.Append(entries)
}

func TestShutdownGoesOnWhenTheJournalHasAnsweredAPublish(t *testing.T) {
	for _, way := range []string{"publish", "unhandled", "redrive", "later", "later redrive"} {
		t.Run(way, func(t *testing.T) {
			l := &tardyJournal{op: bus.OpAccept}
			bustest.Run(t, bus.Config{Journal: l}, func(t *testing.T, b *bus.Bus) {
				s, none := bustest.Stage(t, b, "s", bus.StageConfig{}, fails), bustest.Stage(t, b, "none", bus.StageConfig{}, nil)
				bustest.Start(t, b)
				letter(t, s, bus.Envelope{})
				if !strings.HasPrefix(way, "later") {
					l.failWith(func(bus.Op) error { return errFails })
				}
				go map[string]func(){
					"publish":       func() { _ = s.TryPublish(&bus.Envelope{}) },
					"unhandled":     func() { _ = none.TryPublish(&bus.Envelope{}) },
					"redrive":       func() { _, _ = b.Letters().Redrive(t.Context(), bus.RedriveOptions{}) },
					"later":         func() { _, _ = s.PublishAfter(t.Context(), time.Hour, &bus.Envelope{}) },
					"later redrive": func() { _, _ = b.Letters().Redrive(t.Context(), bus.RedriveOptions{Delay: time.Hour}) },
				}[way]()
				synctest.Wait()
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				r, _ := b.Shutdown(ctx)
				require.Equal(t, time.Second, r.Took)
			})
		})
	}
}

func TestJournalHasADelayBeforeWhatComesAfterIt(t *testing.T) {
	for _, pull := range []bool{false, true} {
		l := &tardyJournal{op: bus.OpDelay}
		bustest.Run(t, bus.Config{Journal: l}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 2, Pull: pull}, nil)
			h := func(_ context.Context, e *bus.Envelope) error {
				if e.Attempt() == 1 {
					return bus.RetryAfter(time.Millisecond)
				}
				return nil
			}
			if pull {
				go consumeLikeHandler(s, h)
				go consumeLikeHandler(s, h)
			} else {
				require.NoError(t, s.Handle(h))
			}
			bustest.Start(t, b)
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: 1}))
			require.Equal(t, time.Second, bustest.Drain(t, b).Took, "the delay runs meanwhile")
			require.Equal(t, []string{"accept s 1", "delay s 1 1ms", "settle s 1 completed"}, l.said())
		})
	}
}

func TestWhatIsEndedWhileItsDelayIsRecorded(t *testing.T) {
	for _, why := range []reason.Reason{reason.Canceled, reason.Shutdown} {
		bustest.Run(t, bus.Config{Journal: &tardyJournal{op: bus.OpDelay}}, func(t *testing.T, b *bus.Bus) {
			var id uint64
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
				id = e.ID()
				return bus.RetryAfter(time.Hour)
			})
			bustest.Start(t, b)
			var got ended
			require.NoError(t, s.TryPublish(&bus.Envelope{OnDone: got.add}))
			synctest.Wait()
			if why == reason.Canceled {
				require.True(t, s.Cancel(id) || s.CancelDelayed(id))
			} else {
				require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
			}
			synctest.Sleep(time.Minute)
			require.Len(t, got.results, 1)
			require.Equal(t, why, got.results[0].Reason)
		})
	}
}

// Else the last word on an envelope that is under way again would be that it is dead.
func TestJournalHasADeadLetterBeforeItsRedrive(t *testing.T) {
	l := &tardyJournal{op: bus.OpDeadLetter}
	bustest.Run(t, bus.Config{Journal: l}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, fails)
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{Payload: 1}))
		synctest.Wait()
		s.Suspend(bus.Hold{})
		for range 3 {
			_, err := b.Letters().Redrive(t.Context(), bus.RedriveOptions{})
			require.NoError(t, err)
			time.Sleep(time.Second)
		}
		require.Equal(t, []string{"accept s 1", "dead-letter s 1 attempts", "accept s 1"}, l.said())
	})
}

func TestJournalIsToldTheKeyAtTheNextStage(t *testing.T) {
	for _, shards := range []int{0, 4} {
		l := &logbook{}
		bustest.Run(t, bus.Config{Journal: l, Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
				if key, ok := e.Payload.(string); ok {
					e.Rekey(key)
				}
				return nil
			})
			bustest.Stage(t, b, "next", bus.StageConfig{}, acknowledge)
			bustest.Start(t, b)
			for payload, want := range map[any]string{"new": "advance s new to next as new", "": "advance s  to next", 1: "advance s 1 to next as old"} {
				_, err := s.Call(t.Context(), &bus.Envelope{Payload: payload, Key: "old", Slip: bus.Via("next")})
				require.NoError(t, err)
				require.Contains(t, l.said(), want)
			}
		})
	}
}

func TestJournalIsToldOfTheDeadLetterOfACopy(t *testing.T) {
	for _, shards := range []int{0, 4} {
		l := &logbook{}
		bustest.Run(t, bus.Config{Journal: l, Shards: shards}, func(t *testing.T, b *bus.Bus) {
			topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
			for name, h := range map[string]bus.Handler{"well": acknowledge, "ill": func(context.Context, *bus.Envelope) error { return errFails }} {
				_, err := topic.Subscribe(name, bus.StageConfig{}, bus.LagWait, h)
				require.NoError(t, err)
			}
			bustest.Start(t, b)
			_, err := topic.Call(t.Context(), &bus.Envelope{Payload: "x"})
			require.NoError(t, err)
			require.Equal(t, []string{
				"accept topic x", "accept topic.ill x", "dead-letter topic.ill x attempts", "settle topic x dead-lettered attempts",
			}, l.said())
			require.Equal(t, []int{1, 2, 1}, l.batches, "after a crash between the two the copy would come again")
		})
	}
}

func TestAPublishWhoseCopyHasFailedCountsOnceWhileThatIsRecorded(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, Journal: &slowJournal{}}, func(t *testing.T, b *bus.Bus) {
			topic := topicOf(t, b, bus.StageConfig{})
			subscribe(t, topic, "s", bus.StageConfig{}, bus.LagWait, func(context.Context, *bus.Envelope) error { return bus.Discard("") })
			bustest.Start(t, b)
			publish(t, topic, bus.Slip{}, nil, 1)
			require.Zero(t, bustest.RequireBalanced(t, b).Pending)
		})
	}
}
