package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// brokenStage is a stage whose handler fails until it is mended.
type brokenStage struct {
	s      *bus.Stage
	mended atomic.Bool
	seen   []bus.Envelope
	at     []time.Time
}

func (m *brokenStage) handle(_ context.Context, e *bus.Envelope) error {
	if !m.mended.Load() {
		return errFails
	}
	m.seen = append(m.seen, e.Clone())
	m.at = append(m.at, time.Now())
	return nil
}

// broken runs f with a started bus of the stages "s", which is broken, and
// "next".
func broken(t *testing.T, c bus.StageConfig, f func(t *testing.T, b *bus.Bus, m *brokenStage)) {
	t.Helper()
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		m := &brokenStage{}
		m.s = bustest.Stage(t, b, "s", c, m.handle)
		bustest.Stage(t, b, "next", bus.StageConfig{}, acknowledge)
		bustest.Start(t, b)
		f(t, b, m)
	})
}

func redrive(t *testing.T, b *bus.Bus, o bus.RedriveOptions) bus.RedriveReport {
	t.Helper()
	rep, err := b.Letters().Redrive(t.Context(), o)
	require.NoError(t, err)
	synctest.Wait()
	return rep
}

func TestRedriveIdentities(t *testing.T) {
	for _, c := range []struct {
		identity bus.RedriveIdentity
		sameID   bool
		key      string
	}{{bus.KeepID, true, "once"}, {bus.NewID, false, "once"}, {bus.AllNew, false, ""}} {
		t.Run(c.identity.String(), func(t *testing.T) {
			broken(t, bus.StageConfig{}, func(t *testing.T, b *bus.Bus, m *brokenStage) {
				results := 0
				meta := &bus.Meta{ID: "text", Idempotency: "once"}
				r, err := m.s.Call(t.Context(), &bus.Envelope{
					Payload: 1, Key: "k", Headers: []bus.Header{{Name: "a"}}, Meta: meta,
					Slip: bus.Via("next"), OnDone: func(bus.Result) { results++ },
				})
				require.NoError(t, err)
				m.mended.Store(true)
				require.Equal(t, bus.RedriveReport{Redriven: 1}, redrive(t, b, bus.RedriveOptions{Identity: c.identity}))
				require.Len(t, m.seen, 1)
				e := &m.seen[0]
				require.Equal(t, c.sameID, e.ID() == r.ID)
				require.Equal(t, c.key, e.Meta.Idempotency)
				require.Equal(t, "once", meta.Idempotency, "the publisher's own is not written to")
				require.Equal(t, "text", e.TextID())
				require.True(t, e.Redelivered())
				require.Equal(t, 1, e.Attempt())
				require.Equal(t, []any{1, "k", 1}, []any{e.Payload, e.Key, len(e.Headers)})
				require.Equal(t, []string{"next"}, e.Slip.Stages(), "it resumes with the rest of its slip")
				require.Equal(t, 1, results, "no second result")
				st := bustest.RequireBalanced(t, b)
				require.EqualValues(t, 2, st.Accepted)
				require.EqualValues(t, 1, st.Completed)
				require.EqualValues(t, 1, st.Stages[0].FromRedrive)
				require.EqualValues(t, 1, st.Stages[1].Completed)
				require.Zero(t, st.Letters.Count)
				require.Zero(t, st.Letters.Purged)
			})
		})
	}
}

func TestRedriveResumesWhereItFailed(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		var visited []string
		ok := false
		for _, name := range []string{"a", "b", "c"} {
			bustest.Stage(t, b, name, bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
				visited = append(visited, name)
				if name == "b" && !ok {
					return errFails
				}
				return nil
			})
		}
		a, _ := b.Lookup("a")
		bustest.Start(t, b)
		letter(t, a, bus.Envelope{Slip: bus.Via("b", "c")})
		ok = true
		redrive(t, b, bus.RedriveOptions{})
		require.Equal(t, []string{"a", "b", "b", "c"}, visited)

		visited = nil // a hop that failed resumes at the next stage
		letter(t, a, bus.Envelope{Slip: bus.Via("new", "c")})
		require.Equal(t, "a", b.Letters().List(bus.LetterFilter{})[0].From)
		rep := redrive(t, b, bus.RedriveOptions{})
		require.Equal(t, 1, rep.Refused)
		require.ErrorIs(t, rep.Err, bus.ErrNoStage)
		bustest.Stage(t, b, "new", bus.StageConfig{}, acknowledge)
		require.Equal(t, 1, redrive(t, b, bus.RedriveOptions{}).Redriven)
		require.Equal(t, []string{"a", "c"}, visited)
	})
}

func TestRedrivenThatFailsAgain(t *testing.T) {
	for _, identity := range []bus.RedriveIdentity{bus.KeepID, bus.NewID} {
		t.Run(identity.String(), func(t *testing.T) {
			broken(t, bus.StageConfig{}, func(t *testing.T, b *bus.Bus, m *brokenStage) {
				first := letter(t, m.s, bus.Envelope{Slip: bus.Via("next")})
				for i := 1; i <= 3; i++ {
					require.Equal(t, 1, redrive(t, b, bus.RedriveOptions{Identity: identity}).Redriven)
					l := b.Letters().List(bus.LetterFilter{})
					require.Len(t, l, 1)
					require.Equal(t, i, l[0].Redrives)
					require.Equal(t, identity == bus.KeepID, l[0].ID == first)
					require.Equal(t, []string{"next"}, l[0].Slip)
				}
				require.Equal(t, bus.RedriveReport{Skipped: 1}, redrive(t, b, bus.RedriveOptions{MaxRedrives: 3}))
				m.mended.Store(true)
				require.Equal(t, bus.RedriveReport{Redriven: 1}, redrive(t, b, bus.RedriveOptions{MaxRedrives: 4, Delay: time.Second}))
				synctest.Sleep(time.Second)
				require.Len(t, m.seen, 1)
				st := bustest.RequireBalanced(t, b)
				require.EqualValues(t, 5, st.Accepted)
				require.EqualValues(t, 4, st.DeadLettered)
				require.EqualValues(t, 4, st.Letters.Added)
			})
		})
	}
}

func TestDelayedRedriveThatFailsAgainKeepsItsCount(t *testing.T) {
	broken(t, bus.StageConfig{}, func(t *testing.T, b *bus.Bus, m *brokenStage) {
		letter(t, m.s, bus.Envelope{})
		for i := 1; i <= 2; i++ {
			redrive(t, b, bus.RedriveOptions{Delay: time.Minute})
			require.Len(t, m.s.Delayed(), 1)
			require.Empty(t, b.Letters().List(bus.LetterFilter{}))
			synctest.Sleep(time.Minute)
			require.Equal(t, i, b.Letters().List(bus.LetterFilter{})[0].Redrives)
		}
		redrive(t, b, bus.RedriveOptions{Delay: time.Minute})
		require.True(t, m.s.CancelDelayed(m.s.Delayed()[0].ID))
		require.EqualValues(t, 1, bustest.RequireBalanced(t, b).Dropped[reason.Canceled])
	})
}

func TestRedriveRate(t *testing.T) {
	broken(t, bus.StageConfig{}, func(t *testing.T, b *bus.Bus, m *brokenStage) {
		for range 5 {
			letter(t, m.s, bus.Envelope{})
		}
		m.mended.Store(true)
		began := time.Now()
		rep := redrive(t, b, bus.RedriveOptions{Delay: time.Second, Rate: 2, Filter: bus.LetterFilter{Limit: 4}})
		require.Equal(t, 4, rep.Redriven)
		require.Len(t, b.Letters().List(bus.LetterFilter{}), 1)
		synctest.Sleep(time.Minute)
		require.Len(t, m.at, 4)
		for i, at := range m.at {
			require.Equal(t, time.Second+time.Duration(i)*time.Second/2, at.Sub(began))
		}
	})
}

// A full stage takes no more redrives: those letters stay in the store as
// they were.
func TestRedriveIntoAFullStage(t *testing.T) {
	broken(t, bus.StageConfig{Capacity: 3, NoHandler: bus.NoHandlerHold}, func(t *testing.T, b *bus.Bus, m *brokenStage) {
		var ids []uint64
		for i := range 6 {
			ids = append(ids, letter(t, m.s, bus.Envelope{Payload: i}))
			time.Sleep(time.Minute)
		}
		before := b.Letters().Stats()
		m.s.Suspend(bus.Hold{})
		rep := redrive(t, b, bus.RedriveOptions{Filter: bus.LetterFilter{Limit: 5}})
		require.Equal(t, 3, rep.Redriven)
		require.Equal(t, 2, rep.Refused)
		require.ErrorIs(t, rep.Err, bus.ErrFull)
		require.Zero(t, bustest.RequireBalanced(t, b).Refused, "the bus still has them, and nobody has published")
		left := b.Letters().List(bus.LetterFilter{})
		require.Equal(t, ids[3:], idsOf(left), "in the same order")
		require.Zero(t, left[0].Redrives)
		st := b.Letters().Stats()
		require.Equal(t, before.Added, st.Added, "not counted again")
		require.Equal(t, 3*time.Minute, st.Oldest, "and not younger")
		require.Equal(t, 3, depthOf(m.s))
		bustest.RequireBalanced(t, b)
		m.mended.Store(true)
		m.s.Resume("")
		synctest.Wait()
		require.Equal(t, 3, redrive(t, b, bus.RedriveOptions{}).Redriven)
		require.Len(t, m.seen, 6)
	})
}

func TestRedriveByFilter(t *testing.T) {
	broken(t, bus.StageConfig{}, func(t *testing.T, b *bus.Bus, m *brokenStage) {
		other := bustest.Stage(t, b, "other", bus.StageConfig{}, fails)
		letter(t, other, bus.Envelope{})
		id := letter(t, m.s, bus.Envelope{})
		m.mended.Store(true)
		last, _ := b.Letters().Get(id)
		require.Zero(t, redrive(t, b, bus.RedriveOptions{Filter: bus.LetterFilter{After: last.Seq}}))
		require.Equal(t, 1, redrive(t, b, bus.RedriveOptions{Filter: bus.LetterFilter{Stage: "s"}}).Redriven)
		require.Len(t, m.seen, 1)
		over, cancel := context.WithCancel(t.Context())
		cancel()
		rep, err := b.Letters().Redrive(over, bus.RedriveOptions{})
		require.ErrorIs(t, err, context.Canceled)
		require.Zero(t, rep)
		require.Len(t, b.Letters().List(bus.LetterFilter{}), 1)
	})
}

// A deadline that has passed would only drop what somebody wants to be done.
func TestRedriveForgetsTheDeadline(t *testing.T) {
	broken(t, bus.StageConfig{}, func(t *testing.T, b *bus.Bus, m *brokenStage) {
		e := bus.Envelope{}
		e.SetDeadline(time.Now().Add(time.Second))
		letter(t, m.s, e)
		time.Sleep(time.Hour)
		m.mended.Store(true)
		redrive(t, b, bus.RedriveOptions{})
		require.Len(t, m.seen, 1)
		_, ok := m.seen[0].Deadline()
		require.False(t, ok)
	})
}

// Several redrives at once send each letter once.
func TestConcurrentRedrives(t *testing.T) {
	broken(t, bus.StageConfig{Capacity: 1000}, func(t *testing.T, b *bus.Bus, m *brokenStage) {
		const n = 100
		for i := range n {
			letter(t, m.s, bus.Envelope{Payload: i})
		}
		m.mended.Store(true)
		var redriven atomic.Int64
		for range 4 {
			go func() {
				rep, _ := b.Letters().Redrive(context.Background(), bus.RedriveOptions{})
				redriven.Add(int64(rep.Redriven))
			}()
		}
		synctest.Wait()
		require.EqualValues(t, n, redriven.Load())
		seen := map[string]bool{}
		for i := range m.seen {
			seen[fmt.Sprint(m.seen[i].Payload)] = true
		}
		require.Len(t, m.seen, n)
		require.Len(t, seen, n)
		require.Zero(t, b.Letters().Stats().Count)
		bustest.RequireBalanced(t, b)
	})
}

// A letter of a subscriber goes back to that subscriber alone.
func TestRedriveOfACopy(t *testing.T) {
	broken(t, bus.StageConfig{}, func(t *testing.T, b *bus.Bus, m *brokenStage) {
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		others := 0
		_, err := topic.Subscribe("other", bus.StageConfig{}, bus.LagWait, func(context.Context, *bus.Envelope) error {
			others++
			return nil
		})
		require.NoError(t, err)
		_, err = topic.Subscribe("broken", bus.StageConfig{}, bus.LagWait, m.handle)
		require.NoError(t, err)
		letter(t, topic, bus.Envelope{Payload: 1})
		m.mended.Store(true)
		require.Equal(t, 1, redrive(t, b, bus.RedriveOptions{}).Redriven)
		require.Len(t, m.seen, 1)
		require.Equal(t, 1, others)
		st := bustest.RequireBalanced(t, b)
		require.EqualValues(t, 2, st.Accepted)
		require.EqualValues(t, 2, st.Copies.Made)
	})
}

// Else redrives with a limit would find the same hopeless letters for ever.
func TestLettersThatAreSkippedDoNotUseTheLimitUp(t *testing.T) {
	for _, most := range []int{1, 1000} { // the count stops at 255
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return bus.DeadLetter("no") })
			bustest.Start(t, b)
			o := bus.RedriveOptions{Filter: bus.LetterFilter{Limit: 1}, MaxRedrives: most}
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			for range min(most, 255) {
				synctest.Wait()
				require.Equal(t, bus.RedriveReport{Redriven: 1}, redrive(t, b, o))
			}
			synctest.Wait()
			for range 2 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			}
			synctest.Wait()
			require.Equal(t, bus.RedriveReport{Redriven: 1, Skipped: 1}, redrive(t, b, o))
		})
	}
}

// interrupted is a context with which something happens when it is asked.
type interrupted struct {
	context.Context
	by func()
}

func (c interrupted) Err() error {
	c.by()
	return nil
}

func TestARedriveThatTheJournalAnswersAfterTheEndIsRefusedAsClosed(t *testing.T) {
	l := &tardyJournal{op: bus.OpAccept}
	bustest.Run(t, bus.Config{Journal: l}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, fails)
		bustest.Start(t, b)
		letter(t, s, bus.Envelope{Payload: 1})
		l.said()
		l.failWith(func(bus.Op) error { time.Sleep(time.Second); return nil }) // longer than Close waits
		said := make(chan error, 1)
		go func() {
			rep, _ := b.Letters().Redrive(t.Context(), bus.RedriveOptions{})
			said <- rep.Err
		}()
		synctest.Wait()
		require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
		err := <-said
		require.ErrorIs(t, err, bus.ErrClosed)
		require.NotErrorIs(t, err, bus.ErrStore, "the journal has not failed")
		require.Equal(t, []string{"accept s 1", "refuse s 1"}, l.said())
		require.Len(t, b.Letters().List(bus.LetterFilter{}), 1)
	})
}

func TestTwoRedrivesRepeatNoStage(t *testing.T) {
	broken(t, bus.StageConfig{}, func(t *testing.T, b *bus.Bus, m *brokenStage) {
		bustest.Stage(t, b, "last", bus.StageConfig{}, fails)
		letter(t, m.s, bus.Envelope{Slip: bus.Via("last")})
		m.mended.Store(true)
		quicker := func() { require.Equal(t, 1, redrive(t, b, bus.RedriveOptions{}).Redriven) }
		rep, err := b.Letters().Redrive(interrupted{t.Context(), quicker}, bus.RedriveOptions{})
		require.NoError(t, err)
		synctest.Wait()
		require.Len(t, m.seen, 1, "calls of the stage that it has passed")
		require.Zero(t, rep.Redriven)
		letters := b.Letters().List(bus.LetterFilter{})
		require.Len(t, letters, 1)
		require.Equal(t, "last", letters[0].Stage)
	})
}

func TestARedrivenCopyIsAnEnvelopeOfItsOwn(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{})
		next := bustest.Stage(t, b, "next", bus.StageConfig{}, ack)
		other := subscribe(t, topic, "other", bus.StageConfig{}, bus.LagWait, ack)
		subscribe(t, topic, "s", bus.StageConfig{}, bus.LagWait, func(_ context.Context, e *bus.Envelope) error {
			e.Push("next")
			return nil
		})
		bustest.Start(t, b)
		require.Equal(t, bus.DeadLettered, must(topic.Call(t.Context(), &bus.Envelope{})).End)
		require.Equal(t, 1, must(b.Letters().Redrive(t.Context(), bus.RedriveOptions{})).Redriven)
		bustest.Drain(t, b)
		require.EqualValues(t, 1, readStage(next).Completed)
		require.EqualValues(t, 1, readStage(other).Entered)
	})
}

// slowAccepts is a journal that takes a second to accept the payload "slow".
type slowAccepts struct{}

func (*slowAccepts) Append(entries []bus.Entry) error {
	if entries[0].Op == bus.OpAccept && entries[0].Envelope.Payload == "slow" {
		time.Sleep(time.Second)
	}
	return nil
}

func TestALetterThatIsBeingRedrivenEvictsNoOther(t *testing.T) {
	for _, bounds := range []bus.LetterBounds{{MaxCount: 2}, {MaxBytes: 1500}} {
		letterBus(t, bus.Config{DeadLetters: bounds, Journal: &slowAccepts{}}, func(t *testing.T, b *bus.Bus, s *bus.Stage) {
			oldest, slow := letter(t, s, bus.Envelope{}), letter(t, s, bus.Envelope{Payload: "slow"})
			go func() {
				_, _ = b.Letters().Redrive(t.Context(), bus.RedriveOptions{Filter: bus.LetterFilter{ID: slow}, Delay: time.Minute})
			}()
			synctest.Wait()
			newest := letter(t, s, bus.Envelope{})
			require.Equal(t, 2, b.Letters().Stats().Count)
			time.Sleep(2 * time.Second)
			require.Equal(t, []uint64{oldest, newest}, idsOf(b.Letters().List(bus.LetterFilter{})))
			require.Zero(t, b.Letters().Stats().Evicted)
		})
	}
}

// Redrives that took all places would stop a stage whose handlers have nothing to do.
func TestRedrivesForLaterLeavePlacesToOtherWork(t *testing.T) {
	for name, c := range map[string]bus.StageConfig{
		"capacity": {Capacity: 64},
		"window":   {Full: bus.Credit, Credit: bus.CreditConfig{Window: 64}},
	} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(name, "/", shards), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					var mended atomic.Bool
					s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error {
						if !mended.Load() {
							return errFails
						}
						return nil
					})
					bustest.Start(t, b)
					for range 100 {
						letter(t, s, bus.Envelope{})
					}
					mended.Store(true)
					rep := redrive(t, b, bus.RedriveOptions{Delay: time.Minute})
					for range 8 {
						require.NoError(t, s.TryPublish(&bus.Envelope{}))
					}
					require.Equal(t, 56, rep.Redriven)
					require.Equal(t, 44, rep.Refused)
					require.ErrorIs(t, rep.Err, bus.ErrFull)
					require.Equal(t, 44, b.Letters().Stats().Count)
					time.Sleep(2 * time.Minute)
					require.Equal(t, 44, redrive(t, b, bus.RedriveOptions{Delay: time.Second}).Redriven)
				})
			})
		}
	}
}

func TestACopyHasNoRedrivesOfItsPublish(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		topic := must(b.Stage("topic", bus.StageConfig{Delivery: bus.PubSub}))
		require.NoError(t, topic.TryPublish(&bus.Envelope{})) // a letter, for want of a subscriber
		must(topic.Subscribe("sub", bus.StageConfig{}, bus.LagWait, func(context.Context, *bus.Envelope) error { return bus.DeadLetter("no") }))
		for _, want := range []bus.RedriveReport{{Redriven: 1}, {Redriven: 1}, {Skipped: 1}} {
			synctest.Wait()
			require.Equal(t, want, redrive(t, b, bus.RedriveOptions{MaxRedrives: 1}))
		}
	})
}

// A letter leaves its deadline behind, so no shedder is to hold that against it.
func TestALetterIsNotShedForTheDeadlineItHad(t *testing.T) {
	for _, box := range []string{"", "box"} {
		bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			bustest.Stage(t, b, "box", bus.StageConfig{ShedInside: true}, acknowledge)
			s := bustest.Stage(t, b, "s", bus.StageConfig{ShedInside: true, DeadLetterTo: box}, func(_ context.Context, e *bus.Envelope) error {
				if e.Redelivered() {
					return nil
				}
				time.Sleep(2 * time.Second)
				return bus.DeadLetter("too late")
			})
			bustest.Start(t, b)
			var e bus.Envelope
			e.SetDeadline(time.Now().Add(time.Second))
			letter(t, s, e)
			if box == "" {
				require.NoError(t, redrive(t, b, bus.RedriveOptions{}).Err)
			}
			require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Completed, "dead letters to %q", box)
		})
	}
}

func TestRedrivesForLaterRaiseTheMarkOfTheDepth(t *testing.T) {
	broken(t, bus.StageConfig{}, func(t *testing.T, b *bus.Bus, m *brokenStage) {
		const n = 5
		var ids []uint64
		for range n {
			ids = append(ids, letter(t, m.s, bus.Envelope{}))
		}
		redrive(t, b, bus.RedriveOptions{Delay: time.Hour})
		for _, id := range ids {
			require.True(t, m.s.CancelDelayed(id))
		}
		var st bus.StageStats
		m.s.ReadStats(&st)
		require.Equal(t, n, st.MaxDepth)
	})
}

// The stage is nearly empty: it is the window that takes no more.
func TestARedriveThatFindsNoCreditDoesNotBlameTheCapacity(t *testing.T) {
	for _, c := range []struct {
		window int
		delay  time.Duration
	}{{0, 0}, {8, 0}, {8, time.Second}} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Blocking: true, Credit: bus.CreditConfig{Window: c.window}}, nil)
			for range 100 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{})) // a letter for want of a handler
			}
			synctest.Wait()
			gate := bustest.NewGate()
			defer gate.Open()
			require.NoError(t, s.Handle(gate.Handler(nil)))
			rep := must(b.Letters().Redrive(t.Context(), bus.RedriveOptions{Delay: c.delay}))
			require.ErrorIs(t, rep.Err, bus.ErrFull)
			require.ErrorContains(t, rep.Err, "credits are out; a redrive does not wait")
			require.NotContains(t, rep.Err.Error(), "Capacity")
		})
	}
}

// The first has chosen both letters, and comes to the second while the journal has it for the other.
func TestALetterThatIsBeingRedrivenIsNobodyElses(t *testing.T) {
	letterBus(t, bus.Config{Journal: &slowAccepts{}}, func(t *testing.T, b *bus.Bus, s *bus.Stage) {
		letter(t, s, bus.Envelope{Payload: "slow"})
		letter(t, s, bus.Envelope{Payload: "slow"})
		o, first := bus.RedriveOptions{Delay: time.Minute}, make(chan bus.RedriveReport, 1)
		go func() { first <- must(b.Letters().Redrive(t.Context(), o)) }()
		time.Sleep(time.Second / 2)
		require.Equal(t, bus.RedriveReport{Redriven: 1}, redrive(t, b, o))
		require.Equal(t, 1, (<-first).Redriven)
		require.Len(t, s.Delayed(), 2)
	})
}

// Nor does a window count that is not in force.
func TestRedrivesForLaterKeepNoneOutThatIsForNow(t *testing.T) {
	broken(t, bus.StageConfig{Capacity: 8, Credit: bus.CreditConfig{Window: 2}}, func(t *testing.T, b *bus.Bus, m *brokenStage) {
		for range 8 {
			letter(t, m.s, bus.Envelope{})
		}
		m.mended.Store(true)
		require.Equal(t, 7, redrive(t, b, bus.RedriveOptions{Delay: time.Minute}).Redriven)
		require.Equal(t, 1, redrive(t, b, bus.RedriveOptions{}).Redriven)
	})
}
