package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// The key that a failed attempt has set is for the next stage.
func TestAShedderIsAskedAboutARedriveWithTheKeyOfItsStage(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		keys := make(chan string, 2)
		policy := &judge{admit: func(r *shedder.Request) shedder.Verdict {
			keys <- r.Key
			return shedder.Verdict{}
		}}
		c := bus.StageConfig{Order: bus.ByKey, Shedder: shell(t, policy), ShedInside: true}
		s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
			e.Rekey("new")
			return bus.DeadLetter("no")
		})
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{Key: "old"}))
		synctest.Wait()
		rep, err := b.Letters().Redrive(t.Context(), bus.RedriveOptions{})
		require.NoError(t, err)
		require.Equal(t, 1, rep.Redriven)
		require.Equal(t, []string{"old", "old"}, []string{<-keys, <-keys})
	})
}

func TestARedrivePushesOutOnlyIfItGetsIn(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for _, how := range []string{"for later", "behind a publisher", "alone"} {
			t.Run(fmt.Sprint(shards, " ", how), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					const capacity = 8
					policy := &judge{admit: func(r *shedder.Request) (v shedder.Verdict) {
						if r.Hop && r.Evictable > 0 {
							v.Action = shedder.PushOut
						}
						return v
					}}
					s := bustest.Stage(t, b, "s", bus.StageConfig{
						Capacity: capacity, Full: bus.Block, Shedder: shell(t, policy), ShedInside: true,
						Classes: []bus.Class{{Name: "high", Strict: true}, {Name: "low", Strict: true}},
					}, func(context.Context, *bus.Envelope) error { return bus.DeadLetter("no") })
					bustest.Start(t, b)
					require.NoError(t, s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Class: "high"}}))
					synctest.Wait()
					s.Suspend(bus.Hold{})
					require.NoError(t, s.TryPublish(&bus.Envelope{}))
					for range capacity - 1 {
						_, err := s.PublishAfter(t.Context(), time.Hour, &bus.Envelope{})
						require.NoError(t, err)
					}
					var o bus.RedriveOptions
					var publisher sync.WaitGroup
					want, refusal := 0, bus.ErrFull
					switch how {
					case "for later":
						o.Delay = time.Second
					case "behind a publisher":
						publisher.Go(func() { assert.ErrorIs(t, s.Publish(t.Context(), &bus.Envelope{}), bus.ErrClosed) })
						synctest.Wait()
					default:
						want, refusal = 1, nil
					}
					rep, err := b.Letters().Redrive(t.Context(), o)
					require.NoError(t, err)
					require.ErrorIs(t, rep.Err, refusal)
					require.Equal(t, want, rep.Redriven)
					synctest.Wait()
					require.EqualValues(t, want, bustest.RequireBalanced(t, b).Dropped[reason.PushedOut])
					require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
					publisher.Wait()
				})
			})
		}
	}
}

// It does not join the queue yet, so it needs nobody's place there.
func TestARedriveForLaterPushesNothingOut(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		policy := &judge{admit: func(r *shedder.Request) (v shedder.Verdict) {
			if r.Hop && r.Evictable > 0 {
				v.Action = shedder.PushOut
			}
			return v
		}}
		s := bustest.Stage(t, b, "s", bus.StageConfig{
			Shedder: shell(t, policy), ShedInside: true,
			Classes: []bus.Class{{Name: "high", Strict: true}, {Name: "low", Strict: true}},
		}, func(context.Context, *bus.Envelope) error { return bus.DeadLetter("no") })
		require.NoError(t, s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Class: "high"}}))
		synctest.Wait()
		s.Suspend(bus.Hold{})
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		rep, err := b.Letters().Redrive(t.Context(), bus.RedriveOptions{Delay: time.Hour})
		require.NoError(t, err)
		require.Equal(t, 1, rep.Redriven)
		require.True(t, s.Resume(""))
		require.Zero(t, bustest.Drain(t, b).Stats.Dropped[reason.PushedOut])
	})
}

// Redrive goes through a copy of the letters, and another call may have taken or purged them since.
func TestARedriveOfALetterThatIsGonePushesNothingOut(t *testing.T) {
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				const letters, capacity = 4, 8
				policy := &judge{admit: func(r *shedder.Request) (v shedder.Verdict) {
					if r.Hop {
						b.Letters().Purge(bus.LetterFilter{})
						v.Action = shedder.PushOut
					}
					return v
				}}
				s := bustest.Stage(t, b, "s", bus.StageConfig{
					Capacity: capacity, Shedder: shell(t, policy), ShedInside: true,
					Classes: []bus.Class{{Name: "high", Strict: true}, {Name: "low", Strict: true}},
				}, func(context.Context, *bus.Envelope) error { return bus.DeadLetter("no") })
				bustest.Start(t, b)
				for range letters {
					require.NoError(t, s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Class: "high"}}))
				}
				synctest.Wait()
				s.Suspend(bus.Hold{})
				for range capacity {
					require.NoError(t, s.TryPublish(&bus.Envelope{}))
				}
				rep, err := b.Letters().Redrive(t.Context(), bus.RedriveOptions{})
				require.NoError(t, err)
				require.ErrorContains(t, rep.Err, "no longer in the store")
				synctest.Wait()
				require.EqualValues(t, rep.Redriven, bustest.RequireBalanced(t, b).Dropped[reason.PushedOut])
				require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
			})
		})
	}
}

func TestAPolicyThatEndsTheGoroutineOfARedriveLeavesItsLetter(t *testing.T) {
	meddledWith(t, func(t *testing.T, b *bus.Bus, _ *bus.Stage, id uint64, meddle func(func())) {
		meddle(runtime.Goexit)
		var redriver sync.WaitGroup
		redriver.Go(func() { _, _ = b.Letters().Redrive(t.Context(), bus.RedriveOptions{}) }) // it does not return
		redriver.Wait()
		require.Equal(t, []uint64{id}, idsOf(b.Letters().List(bus.LetterFilter{})))
		finish(t, b)
	})
}
