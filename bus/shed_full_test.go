package bus_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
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
