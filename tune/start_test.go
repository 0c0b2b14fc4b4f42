package tune_test

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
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

// It may be a proxy's, which would have to fail the program's own requests that are on their way on it.
func TestAnHTTP2ConnectionIsNotClosed(t *testing.T) {
	srv := httptest.NewUnstartedServer(newAPI(t, newBus(t), tune.Options{}))
	var connections atomic.Int32
	srv.Config.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
		connections.Add(1)
		return ctx
	}
	srv.EnableHTTP2 = true
	srv.StartTLS()
	defer srv.Close()
	for range 3 {
		q, err := http.NewRequestWithContext(t.Context(), http.MethodGet, srv.URL+"/v1/me", http.NoBody)
		require.NoError(t, err)
		q.Header.Set(api.HeaderStart, "another")
		answer, err := srv.Client().Do(q)
		require.NoError(t, err)
		require.NoError(t, answer.Body.Close())
		require.Equal(t, "HTTP/2.0 200 OK", answer.Proto+" "+answer.Status)
	}
	require.EqualValues(t, 1, connections.Load())
}
