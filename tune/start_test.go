package tune_test

import (
	"net/http"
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
	for _, path := range []string{"stages", "bus", "graph", "history", "recent", "letters", "letters/1/content", "stages/parse", "stages/parse/advice", "stages/none"} {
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

func TestAStreamOrAWriteForAnotherRunClosesTheConnection(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	assert.Equal(t, "close", do(a, "GET", "/v1/events", "", api.HeaderStart, "another").Header().Get("Connection"))
	assert.Equal(t, "close", do(a, "POST", "/v1/bus/pause", "{}", api.HeaderStart, "another").Header().Get("Connection"))
	assert.Empty(t, do(a, "GET", "/healthz", "", api.HeaderStart, "another").Header().Get("Connection"), "it needs no credentials")
}

// The proxy would have to fail the program's own requests that are on their way on that connection.
func TestAnHTTP2ConnectionOfAProxyIsNotClosed(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	overHTTP2 := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.ProtoMajor = 2
		a.ServeHTTP(w, r)
	})
	connection := func(h http.Handler, header ...string) string {
		return do(h, "GET", "/v1/me", "", append(header, api.HeaderStart, "another")...).Header().Get("Connection")
	}
	assert.Equal(t, "close", connection(overHTTP2))
	for _, name := range []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Proto"} {
		assert.Empty(t, connection(overHTTP2, name, "x"), name)
		assert.Equal(t, "close", connection(a, name, "x"), name)
	}
}
