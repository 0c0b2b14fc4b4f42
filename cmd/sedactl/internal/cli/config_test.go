package cli

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// issue writes a certificate of that name, and its key.
func issue(t *testing.T, name, certFile, keyFile string) {
	t.Helper()
	public, key, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	c := &x509.Certificate{Subject: pkix.Name{CommonName: name}}
	der, err := x509.CreateCertificate(rand.Reader, c, c, public, key)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
	der, err = x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600))
}

// An agent outlives its certificate.
func TestANewConnectionHasTheLatestCertificate(t *testing.T) {
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.TLS.PeerCertificates[0].Subject.CommonName)
	}))
	srv.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	srv.StartTLS()
	defer srv.Close()
	dir := t.TempDir()
	ca, cert, key := filepath.Join(dir, "ca"), filepath.Join(dir, "cert"), filepath.Join(dir, "key")
	require.NoError(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: srv.Certificate().Raw}), 0o600))
	issue(t, "first", cert, key)
	var c configuration
	c.values[optCAFile], c.values[optCertFile], c.values[optKeyFile] = ca, cert, key
	settings, err := c.tls()
	require.NoError(t, err)
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: settings, DisableKeepAlives: true}}
	shown := func() string {
		q, err := http.NewRequestWithContext(t.Context(), http.MethodGet, srv.URL, http.NoBody)
		require.NoError(t, err)
		res, err := web.Do(q)
		require.NoError(t, err)
		name, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		require.NoError(t, res.Body.Close())
		return string(name)
	}
	assert.Equal(t, "first", shown())
	issue(t, "second", cert, key)
	assert.Equal(t, "second", shown())
	issue(t, "third", cert, filepath.Join(dir, "elsewhere"))
	assert.Equal(t, "second", shown(), "the key is still to be replaced")
}

// An address without a scheme is taken for http, where the token would go out in the clear.
func TestFilesForTLSDoNotGoWithAGuessOfPlainHTTP(t *testing.T) {
	t.Parallel()
	srv := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request was sent") }))
	defer srv.Close()
	dir, address := t.TempDir(), srv.Listener.Addr().String()
	cert, key := filepath.Join(dir, "cert"), filepath.Join(dir, "key")
	issue(t, "ann", cert, key)
	for _, flags := range [][]string{{"--ca-file", cert}, {"--cert-file", cert, "--key-file", key}} {
		got := world{}.call(append(flags, "get", "--server", address)...)
		assert.Equal(t, ExitUsage, got.code, flags)
		assert.Contains(t, got.errors, "https://"+address, flags)
	}
}

func TestFilesForTLSAreFoundBesideTheConfigurationAndChecked(t *testing.T) {
	t.Parallel()
	srv := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"payloads":false}`) // the command misses it
	}))
	defer srv.Close()
	dir := t.TempDir()
	ca, config := filepath.Join(dir, "ca"), filepath.Join(dir, "config.yaml")
	require.NoError(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: srv.Certificate().Raw}), 0o600))
	issue(t, "ann", filepath.Join(dir, "cert"), filepath.Join(dir, "key"))
	for text, code := range map[string]int{
		"ca_file: " + ca: ExitOK,
		"{ca_file: ca, cert_file: cert, key_file: key}": ExitOK,
		"{ca_file: ca, cert_file: ca, key_file: key}":   ExitUsage,
		"ca_file: key":  ExitUsage,
		"key_file: key": ExitUsage,
	} {
		require.NoError(t, os.WriteFile(config, []byte(text), 0o600))
		got := world{}.call("whoami", "--config", config, "--server", srv.URL)
		assert.Equal(t, code, got.code, "%s: %s", text, got.errors)
	}
}
