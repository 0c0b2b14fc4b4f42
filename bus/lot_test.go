package bus_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// equipped makes three stages with classes and shedders, one handler each, which
// the last of gets every envelope.
func equipped(t *testing.T, b *bus.Bus, last bus.Handler) (stages []*bus.Stage, slip bus.Slip) {
	t.Helper()
	for i := range 3 {
		h := ack
		if i == 2 {
			h = last
		}
		sh, err := shedder.New(shedder.Config{Adaptive: shedder.AdaptiveConfig{MinTarget: time.Minute}})
		require.NoError(t, err)
		stages = append(stages, bustest.Stage(t, b, fmt.Sprint("s", i), bus.StageConfig{
			Shedder: sh, Classes: []bus.Class{{Name: "high", MinShare: 40}, {Name: "low", MinShare: 40}},
		}, h))
	}
	return stages, bus.Via("s1", "s2")
}

// With classes, shedders and deadlines publishers keep the order of each class, and
// the shedders have counted every envelope once. They may refuse some of the low class
// if the machine stands still meanwhile.
func TestALotIsCountedAndInOrder(t *testing.T) {
	const producers = 4
	each := 20_000
	if underRace {
		each = 2_000
	}
	for _, form := range []string{"plain", "handles", "batches"} {
		t.Run(form, func(t *testing.T) {
			b := bustest.New(t, bus.Config{})
			var seen [producers][2]int
			var handled int
			stages, slip := equipped(t, b, func(_ context.Context, e *bus.Envelope) error {
				n := e.Payload.(int)
				handled++
				if at := &seen[n%producers][n/producers%2]; n <= *at {
					t.Errorf("%d after %d", n, *at)
				} else {
					*at = n
				}
				return nil
			})
			bustest.Start(t, b)
			metas := []*bus.Meta{{Class: "high"}, {Class: "low"}}
			fill := func(e *bus.Envelope, i, who int) {
				e.Payload, e.Meta, e.Slip = i*producers+who, metas[i%2], slip
				e.SetDeadline(time.Now().Add(time.Hour))
			}
			var wg sync.WaitGroup
			var refused atomic.Int64
			for who := range producers {
				wg.Go(func() {
					p := stages[0].Producer()
					defer p.Close()
					for i := 1; i <= each; {
						if form != "batches" {
							var e bus.Envelope
							fill(&e, i, who)
							publish := p.Publish
							if form == "plain" {
								publish = stages[0].Publish
							}
							if publish(t.Context(), &e) != nil {
								refused.Add(1)
							}
							i++
							continue
						}
						batch := p.Begin(32)
						for ; i <= each; i++ {
							e := batch.Next()
							if e == nil {
								break
							}
							fill(e, i, who)
						}
						n := batch.Len()
						accepted, _ := batch.Publish(t.Context())
						refused.Add(int64(n - accepted))
					}
				})
			}
			wg.Wait()
			report := bustest.Drain(t, b)
			accepted := uint64(int64(producers*each) - refused.Load())
			require.Equal(t, accepted, report.Stats.Accepted)
			require.Equal(t, accepted, uint64(handled)+report.Stats.Dropped[reason.PushedOut])
			require.Equal(t, uint64(producers*each), stages[0].ShedderState().Asked)
			for _, s := range stages {
				st := s.ShedderState()
				require.Equal(t, accepted, st.Admitted-st.Undone, s.Name())
			}
		})
	}
}

// Publishers that had lots while handlers were fast get no more in than others once
// these are slow, but for what is left of a lot.
func TestALotEndsWithTheCalm(t *testing.T) {
	if underRace {
		t.Skip("it counts what is let in, and runs without the race detector as well")
	}
	const producers = 4
	overload := func(t *testing.T, handles bool, dedup int) (accepted, waiting int) {
		t.Helper()
		var entered atomic.Int64
		bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			var slow atomic.Bool
			s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 10_000, Concurrency: 2, DedupWindow: dedup}, func(context.Context, *bus.Envelope) error {
				if slow.Load() {
					time.Sleep(5 * time.Millisecond)
				} else {
					time.Sleep(2 * time.Microsecond)
				}
				return nil
			})
			bustest.Start(t, b)
			for range producers {
				p := s.Producer()
				go func() {
					defer p.Close()
					for range 20_000 {
						publish := s.TryPublish
						if handles {
							publish = p.TryPublish
						}
						if dedup > 0 {
							publish = withUniqueKeys(publish)
						}
						if publish(&bus.Envelope{Payload: 1}) == nil && slow.Load() {
							entered.Add(1)
						}
						time.Sleep(10 * time.Microsecond)
					}
				}()
			}
			time.Sleep(100 * time.Millisecond)
			slow.Store(true)
			time.Sleep(90 * time.Millisecond)
			var st bus.StageStats
			s.ReadStats(&st)
			waiting = st.Depth
			time.Sleep(time.Second)
		})
		return int(entered.Load()), waiting
	}
	single, queued := overload(t, false, 1) // what may be a duplicate has no lots
	for _, handles := range []bool{false, true} {
		lots, behind := overload(t, handles, 0)
		t.Logf("handles %v: accepted %d and %d, waiting %d and %d", handles, single, lots, queued, behind)
		const atMost = producers * 64
		require.LessOrEqual(t, lots, single+atMost)
		require.LessOrEqual(t, behind, queued+atMost)
	}
}

// What comes of a lot is counted late, which tells it from what is asked about.
func TestManyItinerariesHaveLotsWithinTheBound(t *testing.T) {
	const ways = 16
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		var hangs atomic.Bool
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 10_000, Concurrency: 2, Shedder: shedder.Default("s")}, func(context.Context, *bus.Envelope) error {
			if time.Sleep(2 * time.Microsecond); hangs.Load() {
				time.Sleep(time.Second)
			}
			return nil
		})
		for i := range ways {
			bustest.Stage(t, b, fmt.Sprint("w", i), bus.StageConfig{}, ack)
		}
		bustest.Start(t, b)
		p := s.Producer()
		defer p.Close()
		publish := func(n int) {
			for i := range n {
				_ = p.TryPublish(&bus.Envelope{Slip: bus.Via(fmt.Sprint("w", i%ways))}) // refusals are counted
			}
		}
		for range 100 {
			publish(ways)
			time.Sleep(2 * time.Millisecond)
		}
		hangs.Store(true)
		publish(ways)
		synctest.Wait()
		was := s.ShedderState()
		publish(4 * ways)
		require.Equal(t, was.Asked, s.ShedderState().Asked)
		publish(5000)
		var st bus.StageStats
		s.ReadStats(&st)
		require.LessOrEqual(t, st.Depth, was.Bound)
		hangs.Store(false)
		time.Sleep(time.Minute)
	})
}

func TestAStageWithoutAShedderHasLotsForThatOfALaterOne(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		const bursts, each = 100, 32
		first := bustest.Stage(t, b, "first", bus.StageConfig{}, quickAck)
		later := bustest.Stage(t, b, "later", bus.StageConfig{Shedder: shedder.Default("later")}, quickAck)
		bustest.Start(t, b)
		late := false // what comes of a lot is counted late
		for i := range uint64(bursts) {
			time.Sleep(200 * time.Microsecond)
			for range each {
				require.NoError(t, first.TryPublish(&bus.Envelope{Slip: bus.Via("later")}))
			}
			late = late || later.ShedderState().Asked < (i+1)*each
		}
		require.True(t, late)
		time.Sleep(time.Second)
		require.EqualValues(t, bursts*each, later.ShedderState().Asked)
	})
}

func TestAllocs_cleared(t *testing.T) {
	allocsOfLots(t, func(s *bus.Stage) func(context.Context, *bus.Envelope) error {
		p := s.Producer()
		t.Cleanup(p.Close)
		return p.Publish
	})
}

func TestAllocs_publishCleared(t *testing.T) {
	allocsOfLots(t, func(s *bus.Stage) func(context.Context, *bus.Envelope) error { return s.Publish })
}

func TestAllocsOfABatchWithLots(t *testing.T) {
	allocsOfLots(t, func(s *bus.Stage) func(context.Context, *bus.Envelope) error {
		p := s.Producer()
		t.Cleanup(p.Close)
		b := p.Begin(32)
		return func(ctx context.Context, e *bus.Envelope) (err error) {
			if *b.Next() = *e; b.Len() == 32 {
				_, err = b.Publish(ctx)
				b = p.Begin(32)
			}
			return err
		}
	})
}

func allocsOfLots(t *testing.T, publisher func(*bus.Stage) func(context.Context, *bus.Envelope) error) {
	t.Helper()
	if invariant.Enabled {
		t.Skip("the race detector and the assertions allocate")
	}
	b := bustest.New(t, bus.Config{})
	done := make(chan struct{}, 64)
	stages, slip := equipped(t, b, func(context.Context, *bus.Envelope) error {
		done <- struct{}{}
		return nil
	})
	bustest.Start(t, b)
	publish := publisher(stages[0])
	e := bus.Envelope{Slip: slip, Payload: t, Meta: &bus.Meta{Class: "low"}}
	e.SetDeadline(time.Now().Add(time.Hour))
	noAllocs(t, func() {
		for range 64 {
			if err := publish(t.Context(), &e); err != nil {
				t.Fatal(err)
			}
		}
		for range 64 {
			<-done
		}
	})
	bustest.Drain(t, b)
}

// A deadline that is near is judged by the exact time.
func TestAHandleRefusesWhatIsLate(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
		bustest.Start(t, b)
		p := s.Producer()
		defer p.Close()
		for _, left := range []time.Duration{-time.Hour, -1, 0, 1, 99 * time.Millisecond, time.Second, time.Hour} {
			var e bus.Envelope
			e.SetDeadline(time.Now().Add(left))
			err := p.Publish(t.Context(), &e)
			if left <= 0 {
				require.ErrorIs(t, err, bus.ErrExpired)
			} else {
				require.NoError(t, err)
			}
			synctest.Wait()
			time.Sleep(time.Minute)
		}
	})
}
