package tune_test

import (
	"encoding/json"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func TestTheSettingsOfAShedderFollowItsPolicy(t *testing.T) {
	b := newBus(t)
	s, _ := b.Lookup("parse")
	other, err := shedder.NewAdaptive(shedder.AdaptiveConfig{})
	require.NoError(t, err)
	use := func(p shedder.Policy) {
		require.NoError(t, s.Shedder().Tune(func(c *shedder.Config) { c.Policy = p }))
	}
	use(other)
	a := newAPI(t, b, tune.Options{})
	const path = "/v1/stages/parse/shedder"
	use(nil)
	require.Contains(t, fetch[api.Resource](t, a, path).Settings, "floor_jobs")
	require.Equal(t, 200, do(a, "PATCH", path, write("ann", `{"floor_jobs":3}`, "")).Code)
	use(other)
	require.NotContains(t, fetch[api.Resource](t, a, path).Settings, "floor_jobs")
	require.Contains(t, do(a, "PATCH", path, write("ann", `{"floor_jobs":4}`, "")).Body.String(), "is no setting of")
}

// It stands for something else than a number, so that it is neither too small nor too far away.
func TestTheProgramsOwnZeroComesBackWhateverTheBounds(t *testing.T) {
	b := newBus(t)
	_, err := b.Stage("set", bus.StageConfig{Batch: 30, Retry: retry.Policy{Kind: retry.Exponential}})
	require.NoError(t, err)
	a := newAPI(t, b, tune.Options{Bounds: map[string]tune.Bound{
		"max_handlers": {Min: 1, Max: 64}, "batch": {MaxStep: 10}, "retry_base": {Min: .001}, "floor_rate": {Min: 1}, "capacity": {Min: 100},
	}})
	for _, c := range []struct {
		path, settings string
		status         int
	}{
		{"/v1/bus", `{"max_handlers":5}`, 200},
		{"/v1/bus", `{"max_handlers":0}`, 422},
		{"/v1/bus", `{"max_handlers":null}`, 200},
		{"/v1/stages/parse", `{"batch":10}`, 200},
		{"/v1/stages/parse", `{"batch":20}`, 200},
		{"/v1/stages/parse", `{"batch":null,"max_waiters":6}`, 200},
		{"/v1/stages/parse", `{"retry_kind":"exponential"}`, 200},
		{"/v1/stages/parse", `{"retry_kind":null}`, 200}, // takes the base away
		{"/v1/stages/parse/shedder", `{"floor_rate":2}`, 200},
		{"/v1/stages/parse/shedder", `{"floor_rate":0}`, 422},
		{"/v1/stages/parse/shedder", `{"floor_rate":null}`, 200},
		{"/v1/stages/parse", `{"capacity":100}`, 200},
		{"/v1/stages/parse", `{"capacity":null}`, 422}, // a number like others
		{"/v1/stages/set", `{"batch":20}`, 200},
		{"/v1/stages/set", `{"batch":10}`, 200},
		{"/v1/stages/set", `{"batch":null}`, 422},
		{"/v1/stages/set", `{"retry_kind":"immediate"}`, 422}, // that 0 is not the program's
	} {
		w := do(a, "PATCH", c.path, write("ann", c.settings, ""))
		require.Equal(t, c.status, w.Code, "%s: %s", c.settings, w.Body)
	}
}

// Counted from 0, only the harshest limits would be near enough.
func TestTheFirstLimitIsNoStep(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{Bounds: map[string]tune.Bound{"max_handlers": {Max: 500, MaxStep: 10}, "batch": {MaxStep: 10}}})
	problemOf(t, patchBus(a, `{"max_handlers":501}`, ""), 422, api.OutOfBounds)
	require.Equal(t, 200, patchBus(a, `{"max_handlers":400}`, "").Code)
	problemOf(t, patchBus(a, `{"max_handlers":389}`, ""), 422, api.OutOfBounds)
	problemOf(t, do(a, "PATCH", "/v1/stages/parse", write("ann", `{"batch":11}`, "")), 422, api.OutOfBounds) // it adapts, to a number
}

// A program may say "as many as there are" with a number that no write could choose.
func TestWhatIsReadCanBeWrittenBack(t *testing.T) {
	b := newBus(t)
	s, _ := b.Lookup("parse")
	require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Retry.MaxAttempts = math.MaxInt }))
	require.NoError(t, b.Tune(func(c *bus.Config) { c.DeadLetters.MaxBytes = math.MaxInt64 }))
	a := newAPI(t, b, tune.Options{})
	for _, path := range []string{"/v1/bus", "/v1/stages/parse", "/v1/stages/parse/credit", "/v1/stages/parse/shedder"} {
		values := map[string]json.RawMessage{}
		for name, setting := range fetch[api.Resource](t, a, path).Settings {
			values[name] = setting.Value
		}
		settings, err := json.Marshal(values)
		require.NoError(t, err)
		require.Contains(t, do(a, "PATCH", path, write("ann", string(settings), "")).Body.String(), `"changes":[]`)
	}
	require.Equal(t, 200, patchBus(a, `{"letters_max_bytes":1000}`, "").Code)
	problemOf(t, patchBus(a, `{"letters_max_bytes":9223372036854775806}`, ""), 400, api.Invalid)
	require.Equal(t, 200, patchBus(a, `{"letters_max_bytes":9223372036854775807}`, "").Code)
	require.EqualValues(t, int64(math.MaxInt64), b.Config().DeadLetters.MaxBytes)
}
