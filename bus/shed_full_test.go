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
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// smallQueues are full long before a burst is over for the default shedder, whose handlers take that long.
var smallQueues = map[string]struct {
	bus.StageConfig

	takes time.Duration
}{
	"capacity 16":      {bus.StageConfig{Capacity: 16}, storeTakes},
	"drops the newest": {bus.StageConfig{Capacity: 16, Full: bus.DropNewest}, storeTakes},
	"credit":           {bus.StageConfig{Full: bus.Credit}, storeTakes},
}

// Of twice what the stage can do, a fifth is to be preferred.
func TestAQueueThatIsFullBeforeTheBoundHidesNeitherClassesNorSenders(t *testing.T) {
	for name, q := range smallQueues {
		for by, metas := range map[string][2]*bus.Meta{
			"class":  {{Class: "high"}, {Class: "low"}},
			"sender": {{Sender: "modest"}, {Sender: "greedy"}},
		} {
			sheddingEverywhere(t, name+", by "+by, func(t *testing.T, b *bus.Bus) {
				c := q.StageConfig
				if c.Concurrency, c.Blocking = 8, true; by == "class" {
					c.Classes = highAndLow(0)
				}
				s := bustest.Stage(t, b, "s", c, aboutAsLong(q.takes))
				const all, warm = 4_000, 1_000
				refused := 0
				for i := range all {
					err := s.TryPublish(&bus.Envelope{Meta: metas[min(i%5, 1)]})
					if err != nil && i%5 == 0 && i >= warm {
						refused++
					}
					time.Sleep(q.takes / 16)
				}
				require.Less(t, refused, (all-warm)/5/20, "of the preferred")
				require.Greater(t, bustest.Drain(t, b).Stats.Completed, uint64(all/2*95/100))
			})
		}
	}
}

func TestAQueueThatIsFullByChanceGetsNothingShed(t *testing.T) {
	sheddingEverywhere(t, "", func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Concurrency: 8, Blocking: true, Capacity: 16, Classes: highAndLow(0)}
		s := bustest.Stage(t, b, "s", c, pause(storeTakes))
		for range 40 {
			for range 30 {
				_ = s.TryPublish(ofClass("low"))
				synctest.Wait()
			}
			time.Sleep(10 * storeTakes)
		}
		st := bustest.Drain(t, b).Stats
		require.Positive(t, st.Refused[reason.Full])
		require.Zero(t, st.Refused[reason.Shed])
	})
}

// The place of the one that is pushed out would go to the first who waits, or with a suspension to nobody.
func TestNothingIsPushedOutForAPublishThatCannotHaveItsPlace(t *testing.T) {
	for name, c := range map[string]struct {
		full    bus.FullPolicy
		waiting int
		want    error
	}{
		"block":     {bus.Block, 2, bus.ErrFull},
		"credit":    {bus.Credit, 2, bus.ErrNoCredit},
		"suspended": {bus.Credit, 0, bus.ErrNoCredit},
	} {
		for _, shards := range []int{0, 2} {
			onShards(t, fmt.Sprint(name, shards), shards, func(t *testing.T, b *bus.Bus) {
				s := unconsumed(t, b, c.full, 4+c.waiting)
				for range 4 + c.waiting {
					publishApart(t, s, bus.Envelope{Key: "k", Meta: &bus.Meta{Class: "low"}})
				}
				if c.waiting == 0 {
					s.Suspend(bus.Hold{})
				}
				require.ErrorIs(t, s.TryPublish(&bus.Envelope{Key: "k", Meta: &bus.Meta{Class: "high"}}), c.want)
				require.Zero(t, readStage(s).Dropped[reason.PushedOut])
			})
		}
	}
}

func TestNothingIsPushedOutIfThePlaceIsSpokenFor(t *testing.T) {
	hops := func(n int) func(*testing.T, *bus.Bus, *bus.Stage) {
		return func(t *testing.T, b *bus.Bus, _ *bus.Stage) {
			t.Helper()
			before := bustest.Stage(t, b, "before", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
				e.Slip = bus.Via("s") // not known at the door
				return nil
			})
			for range n {
				publishApart(t, before, bus.Envelope{Key: "k"})
			}
		}
	}
	for name, speakFor := range map[string]func(*testing.T, *bus.Bus, *bus.Stage){
		"a hop above the capacity": hops(1),
		"parked hops":              hops(3),
		"made smaller": func(t *testing.T, _ *bus.Bus, s *bus.Stage) {
			t.Helper()
			require.NoError(t, s.Tune(func(c *bus.StageConfig) {
				if c.Credit.Window = 2; c.Full != bus.Credit {
					c.Capacity = 2
				}
			}))
		},
	} {
		for _, full := range []bus.FullPolicy{bus.Reject, bus.Credit} {
			for _, shards := range []int{0, 2} {
				onShards(t, fmt.Sprint(name, " ", full, shards), shards, func(t *testing.T, b *bus.Bus) {
					s := unconsumed(t, b, full, 4)
					for range 4 {
						publishApart(t, s, bus.Envelope{Key: "k", Meta: &bus.Meta{Class: "low"}})
					}
					speakFor(t, b, s)
					require.ErrorIs(t, s.TryPublish(&bus.Envelope{Key: "k", Meta: &bus.Meta{Class: "high"}}), bus.ErrRejected)
					require.Zero(t, readStage(s).Dropped[reason.PushedOut])
				})
			}
		}
	}
}

// Of eight keys some are on the shard of what is pushed out, and some are not.
func TestAPlaceOnAnotherShardIsWorthPushingOutUnlessSomebodyWaits(t *testing.T) {
	for waiting := range 2 {
		for key := range 8 {
			onShards(t, fmt.Sprint(waiting, key), 2, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{
					Capacity: 4, Concurrency: 4, Blocking: true, Classes: highAndLow(0),
					Shedder: must(shedder.New(shedder.Config{Policy: must(shedder.NewFixed(4 + waiting))})),
				}, ack)
				s.Suspend(bus.Hold{})
				for range 4 + waiting {
					publishApart(t, s, bus.Envelope{Key: "k", Meta: &bus.Meta{Class: "low"}})
				}
				err := s.TryPublish(&bus.Envelope{Key: fmt.Sprint(key), Meta: &bus.Meta{Class: "high"}})
				require.Equal(t, waiting == 0, err == nil, "%v", err)
				require.EqualValues(t, 1-waiting, readStage(s).Dropped[reason.PushedOut])
				s.Resume("")
			})
		}
	}
}

func TestAPublishThatBringsItsCreditPushesOutAlsoWhileOthersWait(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := unconsumed(t, b, bus.Credit, 5)
			p := s.Producer()
			defer p.Close()
			require.NoError(t, p.TryAcquire(1))
			for range 5 {
				publishApart(t, s, bus.Envelope{Key: "k", Meta: &bus.Meta{Class: "low"}})
			}
			require.NoError(t, p.TryPublish(&bus.Envelope{Key: "k", Meta: &bus.Meta{Class: "high"}}))
			require.EqualValues(t, 1, readStage(s).Dropped[reason.PushedOut])
		})
	}
}

// unconsumed is a stage with classes and four places, of which nothing is taken. Its shedder lets in up to limit.
func unconsumed(t *testing.T, b *bus.Bus, full bus.FullPolicy, limit int) *bus.Stage {
	t.Helper()
	return bustest.Stage(t, b, "s", bus.StageConfig{
		Capacity: 4, Full: full, Pull: true, Classes: highAndLow(0), Credit: bus.CreditConfig{Window: 4},
		Shedder: must(shedder.New(shedder.Config{Policy: must(shedder.NewFixed(limit))})),
	}, nil)
}

// What the shedder has seen may have started since, on whichever shard.
func TestAPublishIsShedIfNoShardHasAnythingToPushOut(t *testing.T) {
	for _, count := range []int{0, 4} { // with room, and without
		onShards(t, fmt.Sprint(count), 2, func(t *testing.T, b *bus.Bus) {
			var verdict shedder.Verdict
			outdated := &judge{admit: func(r *shedder.Request) shedder.Verdict {
				r.Evictable = 1
				return verdict
			}}
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 4, Classes: highAndLow(0), Shedder: shell(t, outdated)}, ack)
			s.Suspend(bus.Hold{})
			high := bus.Envelope{Meta: &bus.Meta{Class: "high"}}
			for range count {
				require.NoError(t, s.TryPublish(&high))
			}
			verdict.Action = shedder.PushOut
			require.ErrorIs(t, s.TryPublish(&high), bus.ErrShed)
			s.Resume("")
			require.EqualValues(t, count, bustest.Drain(t, b).Stats.Completed)
		})
	}
}

// The hops wait at the shedder's bound, and there are places beyond it.
func TestAHighClassPushesOutAndPassesHopsThatAreParked(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			c := bus.StageConfig{Capacity: 16, Concurrency: 1, Blocking: true, Classes: highAndLow(0), Shedder: shell(t, must(shedder.NewFixed(4)))}
			s := bustest.Stage(t, b, "s", c, gate.Handler(nil))
			before := bustest.Stage(t, b, "before", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
				e.Slip = bus.Via("s")
				return nil
			})
			for _, to := range []*bus.Stage{s, s, s, s, before, before, before, before} {
				require.True(t, publishApart(t, to, bus.Envelope{Key: "k", Meta: &bus.Meta{Class: "low"}}).Load())
			}
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: "k", Meta: &bus.Meta{Class: "high"}}))
			require.EqualValues(t, 1, readStage(s).Dropped[reason.PushedOut])
			gate.Open()
			require.EqualValues(t, 8, bustest.Drain(t, b).Stats.Completed)
		})
	}
}

// Classes that are exempt from shedding are not pushed out.
func TestExemptClassesAreNotPushedOut(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		sh, err := shedder.New(shedder.Config{Policy: waitsAtMost(2), Guards: shedder.Guards{Exempt: []int{2}}})
		require.NoError(t, err)
		classes := []bus.Class{{Name: "high"}, {Name: "mid"}, {Name: "low"}}
		s := bustest.Stage(t, b, "s", bus.StageConfig{Classes: classes, Shedder: sh}, gate.Handler(nil))
		bustest.Start(t, b)
		var ends endLog
		put := func(class string, n int) error {
			return s.TryPublish(&bus.Envelope{Payload: n, OnDone: ends.done, Meta: &bus.Meta{Class: class}})
		}
		require.NoError(t, put("low", 0)) // goes into the handler
		synctest.Wait()
		require.NoError(t, put("mid", 1))
		require.NoError(t, put("low", 2))
		require.NoError(t, put("high", 3), "takes the place of 1, not of 2")
		require.ErrorIs(t, put("high", 4), bus.ErrShed, "nothing can be pushed out any more")
		synctest.Wait()
		st := readStage(s)
		require.EqualValues(t, 1, st.Dropped[reason.PushedOut])
		gate.Open()
		synctest.Wait()
		require.EqualValues(t, 3, bustest.RequireBalanced(t, b).Completed)
	})
}

// Classes that are exempt get in where those below them cannot be pushed out.
func TestExemptClassesNeedNobodyToGo(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		sh, err := shedder.New(shedder.Config{Policy: waitsAtMost(2), Guards: shedder.Guards{Exempt: []int{0}}})
		require.NoError(t, err)
		classes := []bus.Class{{Name: "high"}, {Name: "low"}}
		entry := bustest.Stage(t, b, "entry", bus.StageConfig{}, acknowledge)
		s := bustest.Stage(t, b, "s", bus.StageConfig{Classes: classes, Shedder: sh}, gate.Handler(nil))
		bustest.Start(t, b)
		for range 3 { // what comes by a hop is not pushed out
			require.NoError(t, entry.TryPublish(&bus.Envelope{Slip: bus.Via("s"), Meta: &bus.Meta{Class: "low"}}))
			synctest.Wait()
		}
		require.NoError(t, s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Class: "high"}}))
		gate.Open()
		synctest.Wait()
		require.EqualValues(t, 4, bustest.RequireBalanced(t, b).Completed)
	})
}
