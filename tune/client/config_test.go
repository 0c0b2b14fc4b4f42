package client_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/client"
)

// A shell hands over <(command) like this.
func TestATokenFromAPipeServesEveryRequest(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("a pipe has no path below /dev/fd there")
	}
	const token = "correct-horse-battery\n"
	known := filepath.Join(t.TempDir(), "known")
	require.NoError(t, os.WriteFile(known, []byte(token), 0o600))
	server := httptest.NewServer(newAPI(t, newBus(t), tune.Options{Tokens: []tune.Token{{Name: "ann", Path: known, Role: tune.Read}}}))
	defer server.Close()
	r, w, err := os.Pipe()
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	_, err = w.WriteString(token)
	require.NoError(t, err)
	require.NoError(t, w.Close())

	c, err := client.New(client.Config{Server: server.URL, TokenFile: fmt.Sprint("/dev/fd/", r.Fd())})
	require.NoError(t, err)
	defer c.Close()
	for range 3 {
		_, err = c.Stages(t.Context())
		require.NoError(t, err)
	}
}

// Others may use it at the same time, and for a protocol that is not HTTP/2.
func TestTheCallersTLSConfigurationStaysAsItIs(t *testing.T) {
	server := httptest.NewTLSServer(newAPI(t, newBus(t), tune.Options{}))
	defer server.Close()
	own := &tls.Config{RootCAs: x509.NewCertPool()}
	own.RootCAs.AddCert(server.Certificate())
	c, err := client.New(client.Config{Server: server.URL, TLS: own})
	require.NoError(t, err)
	defer c.Close()
	_, err = c.Stages(t.Context())
	require.NoError(t, err)
	require.Empty(t, own.NextProtos)
}
