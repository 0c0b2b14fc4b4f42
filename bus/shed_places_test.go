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

// shedStage has a shedder that admits all publishes, and stops hops at bound unless that is 0.
func shedStage(t *testing.T, b *bus.Bus, c bus.StageConfig, bound int, h bus.Handler) *bus.Stage {
	t.Helper()
	policy := waitsAtMost(1 << 20)
	policy.bound = bound
	c.Shedder, c.Blocking = shell(t, policy), true
	return bustest.Stage(t, b, "s", c, h)
}

// holdsAtMost fills s, whose handler does not return, and says how many it has then.
func holdsAtMost(s *bus.Stage) int {
	for s.TryPublish(&bus.Envelope{Payload: "stays"}) == nil {
		synctest.Wait()
	}
	st := readStage(s)
	if st.Full == bus.Credit {
		return st.Depth + st.InFlight
	}
	return st.Depth
}

func staysOr(gate *bustest.Gate, err error) bus.Handler {
	return func(ctx context.Context, e *bus.Envelope) error {
		if e.Payload == "stays" {
			return gate.Wait(ctx)
		}
		return err
	}
}

func cancelAllDelayed(s *bus.Stage) {
	for len(s.Delayed()) > 0 {
		s.CancelDelayed(s.Delayed()[0].ID)
		synctest.Wait()
	}
}

func TestBesideAShedderWhatWasDelayedOrParkedPaysForALowerLimit(t *testing.T) {
	const before, after = 20, 4
	limits := map[string]func(*bus.StageConfig, int){
		"window":   func(c *bus.StageConfig, n int) { c.Full, c.Capacity, c.Credit.Window = bus.Credit, 2*before, n },
		"capacity": func(c *bus.StageConfig, n int) { c.Full, c.Capacity = bus.Reject, n },
	}
	for name, limit := range limits {
		for _, parks := range []bool{false, true} {
			for _, shards := range []int{0, 1, 2} {
				onShards(t, fmt.Sprint(name, ", parked: ", parks, ", shards: ", shards), shards, func(t *testing.T, b *bus.Bus) {
					gate := bustest.NewGate()
					defer gate.Open()
					c, outcome := bus.StageConfig{Concurrency: 1, EgressCap: 2 * before}, bus.RetryAfter(time.Hour)
					if limit(&c, before); parks {
						outcome = nil
					}
					s := shedStage(t, b, c, 2, staysOr(gate, outcome))
					next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 1}, acknowledge)
					next.Suspend(bus.Hold{})
					for range before {
						_ = s.TryPublish(&bus.Envelope{Slip: bus.Via("next")}) // a stage with Credit stops before
						synctest.Wait()
					}
					require.Greater(t, readStage(s).Depth, after)
					require.NoError(t, s.Tune(func(c *bus.StageConfig) { limit(c, after) }))
					next.Resume("")
					cancelAllDelayed(s)
					synctest.Wait()
					require.Zero(t, readStage(s).Depth)
					require.Equal(t, after, holdsAtMost(s))
				})
			}
		}
	}
}

func TestBesideAShedderACancelledRetryPaysForTheHopAboveTheWindow(t *testing.T) {
	const window = 2
	for _, bound := range []int{0, 1} {
		for _, shards := range []int{0, 2} {
			onShards(t, fmt.Sprint("bound: ", bound, ", shards: ", shards), shards, func(t *testing.T, b *bus.Bus) {
				gate := bustest.NewGate()
				defer gate.Open()
				c := bus.StageConfig{Concurrency: 1, Full: bus.Credit, Capacity: 40}
				c.Credit.Window = window
				s := shedStage(t, b, c, bound, staysOr(gate, bus.RetryAfter(time.Hour)))
				first := bustest.Stage(t, b, "first", bus.StageConfig{}, acknowledge)
				for range window + 2 {
					require.NoError(t, first.TryPublish(&bus.Envelope{Slip: bus.Via("s")}))
					synctest.Wait()
				}
				cancelAllDelayed(s)
				var credit bus.CreditState
				s.ReadCredit(&credit)
				require.Equal(t, window, credit.Free)
				require.Equal(t, window, holdsAtMost(s))
			})
		}
	}
}
