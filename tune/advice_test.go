package tune_test

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func fetch[T any](t *testing.T, a *tune.API, path string) (v T) {
	t.Helper()
	w := do(a, "GET", path, "")
	require.Equal(t, 200, w.Code, w.Body)
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &v))
	return v
}

func tenthOfASecond(context.Context, *bus.Envelope) error {
	time.Sleep(100 * time.Millisecond)
	return nil
}

// Who is woken at night is the first to ask for days.
func TestWhoAsksFirstSeesWhatIsOfLate(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "parse", bus.StageConfig{}, tenthOfASecond)
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		time.Sleep(5 * time.Minute)
		for range 8 * 22 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			time.Sleep(time.Second / 8)
		}
		require.InDelta(t, .8, fetch[api.Advice](t, a, "/v1/stages/parse/advice").Utilisation, .02)
		require.InDelta(t, 8, fetch[api.Graph](t, a, "/v1/graph").Edges[0].PerSecond, .2)
		bustest.Drain(t, b)
	})
}
