package cli

import (
	"crypto/tls"
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The program runs, and the address is its own: to doubt that leads away from the fault.
func TestAFailedHandshakeSaysWhatToLookAt(t *testing.T) {
	t.Parallel()
	plain := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(plain.Close)
	secure := httptest.NewUnstartedServer(http.NotFoundHandler())
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	// From TLS 1.3 on the request goes out before the refusal comes, and a reset may overtake that.
	secure.TLS = &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert, MaxVersion: tls.VersionTLS12}
	secure.StartTLS()
	t.Cleanup(secure.Close)
	dir := t.TempDir()
	ca, cert, key := filepath.Join(dir, "ca"), filepath.Join(dir, "cert"), filepath.Join(dir, "key")
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})
	require.NoError(t, os.WriteFile(ca, authority, 0o600))
	issue(t, "ann", cert, key)
	noTLS := strings.Replace(plain.URL, "http:", "https:", 1)
	shows := []string{"-s", secure.URL, "--ca-file", ca, "--cert-file", cert, "--key-file", key}
	for name, c := range map[string]struct {
		flags []string
		want  string
	}{
		"no certificate":    {[]string{"-s", secure.URL, "--ca-file", ca}, "--cert-file"},
		"a refused one":     {shows, "--cert-file"},
		"an unknown server": {[]string{"-s", secure.URL, "--ca-file", cert}, "--ca-file"},
		"a server without":  {[]string{"-s", noTLS}, "begin with http://"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := world{}.call(append(c.flags, "get")...)
			assert.Equal(t, ExitUnreachable, got.code)
			assert.Contains(t, got.errors, c.want)
			assert.NotContains(t, got.errors, "is the program running")
		})
	}
}
