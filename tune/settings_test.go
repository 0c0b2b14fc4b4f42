package tune_test

import (
	"testing"

	"github.com/stretchr/testify/require"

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
