package tune

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune/api"
)

// No test can hold an executor between two calls, where a reading meets one the more often the quicker they are.
func TestAHandlerBetweenTwoCallsIsNotFree(t *testing.T) {
	a, err := New(bustest.New(t, bus.Config{}), Options{})
	require.NoError(t, err)
	defer a.Close()
	s := bus.StageStats{Order: bus.ByKey, Concurrency: 8, Executors: 8, InFlight: 7, Depth: 2000, OldestWaiting: time.Second}
	require.Empty(t, a.waitsFor(&s))
	s.Executors = 7
	require.Equal(t, api.WaitsForKeys, a.waitsFor(&s))
}
