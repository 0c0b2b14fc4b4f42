package tune_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func TestEveryReadSaysWhichRunItIsOf(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	run := do(a, "GET", "/v1/me", "").Header().Get(api.HeaderStart)
	require.NotEmpty(t, run)
	for _, path := range []string{"stages", "bus", "graph", "history", "recent", "letters", "stages/parse", "stages/parse/advice", "stages/none"} {
		own := do(a, "GET", "/v1/"+path, "", api.HeaderStart, run)
		assert.Equal(t, run, own.Header().Get(api.HeaderStart), path)
		assert.Empty(t, own.Header().Get("Connection"), path)
		assert.Empty(t, do(a, "GET", "/v1/"+path, "").Header().Get("Connection"), path)

		astray := do(a, "GET", "/v1/"+path, "", api.HeaderStart, "another")
		assert.Equal(t, own.Code, astray.Code, path)
		assert.Equal(t, "close", astray.Header().Get("Connection"), path)
	}
	assert.Empty(t, do(a, "GET", "/healthz", "").Header().Get(api.HeaderStart), "it needs no credentials")
}
