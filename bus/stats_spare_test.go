package bus_test

import (
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// On a busy machine executors wait long for a processor, and then find work.
func TestAnExecutorThatIsAboutToTakeAFreeKeyIsNotSpare(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		s := bustest.Stage(t, b, "keyed", bus.StageConfig{Order: bus.ByKey, Concurrency: 2}, gate.Handler(nil))
		bustest.Start(t, b)
		var st bus.StageStats
		for i := range 50 {
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = i + 2 }))
			synctest.Wait()
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i)}))
			s.ReadStats(&st)
			if st.Depth > 0 { // else it was quicker than the reading
				assert.Zero(t, st.Spare, "key %d", i)
			}
		}
		gate.Open()
		bustest.Drain(t, b)
	})
}
