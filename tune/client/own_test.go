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

// The default address is one without TLS.
func TestPlainHTTPToAServerWithTLSSaysSo(t *testing.T) {
	// What net/http and nginx answer. Their reset may overtake it, so they are not asked themselves.
	for _, text := range []string{
		"Client sent an HTTP request to an HTTPS server.\n",
		"<center>The plain HTTP request was sent to HTTPS port</center>",
	} {
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, text, http.StatusBadRequest)
		}))
		t.Cleanup(srv.Close)
		c, err := client.New(client.Config{Server: srv.URL})
		require.NoError(t, err)
		t.Cleanup(c.Close)
		_, err = c.Stages(t.Context())
		require.ErrorIs(t, err, client.ErrNotAPI)
		require.ErrorContains(t, err, "begin with https://")
	}
}
