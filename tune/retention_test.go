package tune_test

import (
	"runtime"
	"strconv"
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

// Each write looks at all holds whose end is watched.
func TestHoldsThatTheProgramHasLiftedDoNotPileUp(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		pause := func(actor, how string) {
			require.Equal(t, 200, do(a, "POST", "/v1/bus/pause", `{"actor":"`+actor+`","reason":"night",`+how+`}`).Code)
		}
		pause("ann", `"for":"1m"`)
		for i := range 200 {
			actor := "job" + strconv.Itoa(i)
			pause(actor, []string{`"for":"1000h"`, `"lease":"24h","on_expiry":"keep"`}[i%2])
			require.True(t, b.Resume(actor))
		}
		require.LessOrEqual(t, a.WatchedHolds(), 2, "that of ann, and the last")
		time.Sleep(2 * time.Minute)
		require.EqualValues(t, 1, a.Expiries())
	})
}
