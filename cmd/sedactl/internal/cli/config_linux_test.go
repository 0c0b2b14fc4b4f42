package cli

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// unprivileged calls f on a thread for which the modes of files count, also if the test runs as root.
func unprivileged[T any](f func() T) T {
	got := make(chan T)
	go func() {
		runtime.LockOSThread()      // for good: the thread ends with this goroutine
		_ = syscall.Setfsuid(65534) // others than root may not, and need not
		got <- f()
	}()
	return <-got
}

// After su or setpriv, and in containers, HOME is often still that of root.
func TestAHomeThatIsClosedHasNoConfiguration(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	require.NoError(t, os.Chmod(filepath.Dir(home), 0o755))
	file := filepath.Join(home, ".config", "sedactl", "config.yaml")
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
	require.NoError(t, os.WriteFile(file, nil, 0))
	w := world{vars: map[string]string{"HOME": home}}
	call := func(args ...string) result { return unprivileged(func() result { return w.call(args...) }) }
	if !unprivileged(func() bool {
		_, seen := os.Stat(file)
		_, read := os.ReadFile(file)
		return seen == nil && read != nil
	}) {
		t.Skip("the modes of files do not count here, or the temporary directory is closed itself")
	}
	const read = `--output is "none"` // is looked at next, and nothing is sent then
	named := []string{"get", "-o", "none", "--server", "unix:/none"}

	got := call(named...)
	assert.Contains(t, got.errors, "sedactl: configuration: open", "one that is there must be read")

	require.NoError(t, os.Chmod(home, 0))
	defer func() { assert.NoError(t, os.Chmod(home, 0o700)) }()
	got = call(named...)
	assert.Contains(t, got.errors, read)
	assert.NotContains(t, got.errors, "permission denied")

	got = call("get", "-o", "none")
	assert.Contains(t, got.errors, read)
	assert.Contains(t, got.errors, "permission denied; going on with http://127.0.0.1:7030", "the file may name another server")

	assert.Contains(t, call("get", "--config", file).errors, "sedactl: configuration: open", "it was asked for")
}

// So a key is kept off the disk. To open the pipe again would wait for a writer that never comes.
func TestAKeyFromANamedPipeIsReadOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cert, key, pipe := filepath.Join(dir, "cert"), filepath.Join(dir, "key"), filepath.Join(dir, "pipe")
	issue(t, "piped", cert, key)
	raw, err := os.ReadFile(key)
	require.NoError(t, err)
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	written := make(chan error, 1)
	go func() { written <- os.WriteFile(pipe, raw, 0o600) }()
	var c configuration
	c.values[optCertFile], c.values[optKeyFile] = cert, pipe
	settings, err := c.tls()
	require.NoError(t, err)
	require.NoError(t, <-written)
	shown, err := settings.GetClientCertificate(&tls.CertificateRequestInfo{Version: tls.VersionTLS13, SignatureSchemes: []tls.SignatureScheme{tls.Ed25519}})
	require.NoError(t, err)
	assert.Len(t, shown.Certificate, 1)
}
