package client_test

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/client"
)

// On a slow line, whatever follows a stream of events on its connection waits behind minutes of readings.
func TestNothingFollowsEventsOnTheirConnection(t *testing.T) {
	a, from := newAPI(t, newBus(t), tune.Options{}), make(chan string, 1)
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, 2, r.ProtoMajor)
		from <- r.RemoteAddr
		a.ServeHTTP(w, r)
	}))
	srv.EnableHTTP2 = true
	srv.StartTLS()
	defer srv.Close()
	roots := x509.NewCertPool()
	roots.AddCert(srv.Certificate())
	c, err := client.New(client.Config{Server: srv.URL, TLS: &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: roots}})
	require.NoError(t, err)
	defer c.Close()
	for _, err := range c.Events(t.Context(), "") {
		require.NoError(t, err)
		events := <-from
		_, err = c.Stage(t.Context(), "parse")
		require.NoError(t, err)
		assert.NotEqual(t, events, <-from)
		break
	}
}
