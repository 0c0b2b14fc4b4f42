package tune_test

import (
	"context"
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func TestReadingsGoOnWhenSumsOutgrowADuration(t *testing.T) {
	const workers, year = 300, 365 * 24 * time.Hour
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		each := year
		s := bustest.Stage(t, b, "parse", bus.StageConfig{Concurrency: workers}, func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(e.Payload.(time.Duration))
			return nil
		})
		bustest.Start(t, b)
		round := func() {
			for range workers {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: each}))
			}
			synctest.Sleep(each)
		}
		round()
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		do(a, "GET", "/v1/stages/parse/advice", "")
		each = time.Second
		round()
		var advice api.Advice
		require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/stages/parse/advice", "").Body.Bytes(), &advice))
		require.InDelta(t, workers, advice.Load, 1)
		var all api.Stages
		require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/stages", "").Body.Bytes(), &all))
		require.InDelta(t, workers*(year+each).Seconds(), all.Stages[0].Service.Seconds, 1)
	})
}
