package bus_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// A shedder that only observes, or is killed, changes nothing.
func TestObserveLeavesRetriesAlone(t *testing.T) {
	for name, off := range map[string]func(*bus.Bus, *shedder.Shedder) error{
		"observe": func(_ *bus.Bus, s *shedder.Shedder) error {
			return s.Tune(func(c *shedder.Config) { c.Mode = shedder.Observe })
		},
		"off": func(_ *bus.Bus, s *shedder.Shedder) error {
			return s.Tune(func(c *shedder.Config) { c.Mode = shedder.Off })
		},
		"killed": func(b *bus.Bus, _ *shedder.Shedder) error { b.SetShedding(false); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{Shedder: shedder.Default(""), Retry: retry.Policy{MaxAttempts: 3, Kind: retry.Constant, Base: time.Second}}
				s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
					time.Sleep(time.Millisecond)
					if e.Attempt() == 1 {
						return errFails
					}
					return nil
				})
				require.NoError(t, off(b, s.Shedder()))
				bustest.Start(t, b)
				for range 50 {
					require.NoError(t, s.TryPublish(&bus.Envelope{}))
				}
				time.Sleep(time.Minute)
				st := bustest.RequireBalanced(t, b)
				require.EqualValues(t, 50, st.Completed, "letters: %d", st.DeadLettered)
			})
		})
	}
}

// The kill switch lets hops that wait at a bound in before it returns.
func TestTheKillSwitchLetsParkedHopsIn(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		next := waitsAtMost(1 << 20)
		next.bound = 5
		a := bustest.Stage(t, b, "a", bus.StageConfig{}, acknowledge)
		bustest.Stage(t, b, "c", bus.StageConfig{Shedder: shell(t, next)}, gate.Handler(nil))
		bustest.Start(t, b)
		for range 40 {
			require.NoError(t, a.TryPublish(&bus.Envelope{Slip: bus.Via("c")}))
		}
		synctest.Wait()
		require.Positive(t, readStage(a).Depth)
		require.True(t, b.Shedding())
		b.SetShedding(false)
		require.False(t, b.Shedding())
		synctest.Wait()
		require.Zero(t, readStage(a).Depth, "the handler of c has not returned meanwhile")
		gate.Open()
	})
}

// A shedder does not tell its stage of a change, and a stage whose handler takes long does not look.
func TestHopsDoNotTimeOutAtABoundThatIsGone(t *testing.T) {
	for name, lift := range map[string]func(*shedder.Config){
		"off":     func(c *shedder.Config) { c.Mode = shedder.Off },
		"observe": func(c *shedder.Config) { c.Mode = shedder.Observe },
		"policy":  func(c *shedder.Config) { c.Policy = nil },
	} {
		for _, shards := range []int{0, 2} {
			onShards(t, name, shards, func(t *testing.T, b *bus.Bus) {
				gate, next := bustest.NewGate(), waitsAtMost(1<<20)
				defer gate.Open()
				next.bound = 5
				a := bustest.Stage(t, b, "a", bus.StageConfig{EgressCap: 100}, acknowledge)
				const capacity = 20 // one shard needs places of the other
				c := bustest.Stage(t, b, "c", bus.StageConfig{Capacity: capacity, Shedder: shell(t, next), Blocking: true}, gate.Handler(nil))
				for i := range capacity {
					require.NoError(t, a.TryPublish(&bus.Envelope{Key: keyIf(true, i), Slip: bus.Via("c")}))
				}
				time.Sleep(time.Second)
				require.Positive(t, readStage(a).Parked)
				require.NoError(t, c.Shedder().Tune(lift))
				time.Sleep(c.Config().HopTimeout)
				gate.Open()
				require.EqualValues(t, capacity, bustest.Drain(t, b).Stats.Completed)
			})
		}
	}
}

func TestAKilledShedderStaysSoInItsStage(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		sh := shell(t, waitsAtMost(1))
		sh.Kill(true)
		s := bustest.Stage(t, b, "s", bus.StageConfig{Shedder: sh}, pause(time.Second))
		bustest.Start(t, b)
		for range 5 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
		}
		require.EqualValues(t, 5, bustest.Drain(t, b).Stats.Completed)
	})
}
