package tune_test

import (
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
)

func TestAnAPIThatNobodyHasIsCollectedWithoutClose(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		a, err := tune.New(b, tune.Options{})
		require.NoError(t, err)
		runtime.GC()
		time.Sleep(11 * time.Second)
		require.Len(t, recent(t, a, "/v1/recent").Points, 2, "it records for as long as somebody has it")
		dropped := weak.Make(a)
		time.Sleep(time.Minute)
		runtime.GC()
		runtime.GC()
		require.True(t, dropped.Value() == nil, "and with it its bus") //nolint:testifylint // Nil would print all of it
		time.Sleep(time.Minute)
	})
}
