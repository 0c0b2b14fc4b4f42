package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// The slowest stages end one each millisecond, and twice that is offered. The deadline is four times the way without waits.
func TestNoQueueOfAPipelineStandsAtTheEdgeOfTheDeadlines(t *testing.T) {
	const ms, handlers, offers = time.Millisecond, 16, 3000
	type step struct {
		service time.Duration
		sheds   bool
	}
	for name, steps := range map[string][]step{
		"equally slow":               {{16 * ms, true}, {16 * ms, true}, {16 * ms, true}},
		"the slowest has no shedder": {{16 * ms, false}, {2 * ms, true}},
	} {
		for _, shards := range []int{0, 4} {
			onShards(t, fmt.Sprint(name, "/", shards), shards, func(t *testing.T, b *bus.Bus) {
				names := []string{"a", "b", "c"}[:len(steps)]
				var within time.Duration
				for i, st := range steps {
					c := bus.StageConfig{Concurrency: handlers, Blocking: true}
					if within += 4 * st.service; st.sheds {
						c.Shedder = must(shedder.New(shedder.Config{}))
					}
					bustest.Stage(t, b, names[i], c, bus.Typed(func(_ context.Context, luck [3]float64, _ *bus.Envelope) error {
						time.Sleep(time.Duration((0.5 + luck[i]) * float64(st.service)))
						return nil
					}))
				}
				first, _ := b.Lookup("a")
				var met atomic.Int32
				r, slip := rand.New(rand.NewPCG(1, 2)), bus.Via(names[1:]...)
				for k := range 2 * offers {
					time.Sleep(ms / 2)
					e, due := bus.Envelope{Slip: slip, Payload: [3]float64{r.Float64(), r.Float64(), r.Float64()}}, time.Now().Add(within)
					e.SetDeadline(due)
					e.OnDone = func(r bus.Result) {
						if k >= offers && r.End == bus.Completed && !time.Now().After(due) {
							met.Add(1)
						}
					}
					_ = first.TryPublish(&e) // a refusal is no deadline met
				}
				bustest.Drain(t, b)
				require.Greater(t, float64(met.Load())/(offers/2), 0.9)
			})
		}
	}
}
