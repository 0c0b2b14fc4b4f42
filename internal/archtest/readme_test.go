package archtest

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestFirstProgramRuns does what README.md tells a new user to, on a free port.
func TestFirstProgramRuns(t *testing.T) {
	const shown = "127.0.0.1:8080"
	readme := read(t, "../../README.md")
	before, _, _ := strings.Cut(readme, "```go\npackage main")
	require.Less(t, strings.Count(before, "\n"), 25, "the line at which the program begins")
	program := goBlock.FindStringSubmatch(readme)[1]
	require.Contains(t, program, shown)
	ln, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	binary := buildAlone(t, strings.ReplaceAll(program, shown, ln.Addr().String()))
	require.NoError(t, ln.Close())

	var said bytes.Buffer
	cmd := exec.Command(binary)
	cmd.Stderr = &said
	require.NoError(t, cmd.Start())
	ended := make(chan struct{})
	go func() { _ = cmd.Wait(); close(ended) }()
	defer func() { _ = cmd.Process.Kill(); <-ended }()
	for { // until it listens
		select {
		case <-ended:
			t.Fatalf("the program has ended: %s", &said)
		default:
		}
		if res, err := http.Get("http://" + ln.Addr().String() + "/?name=Ada"); err == nil {
			body, err := io.ReadAll(res.Body)
			require.NoError(t, err)
			require.NoError(t, res.Body.Close())
			require.Equal(t, "hello Ada\n", string(body))
			return
		}
	}
}

// buildAlone builds a program in an empty module that has this checkout and no network.
func buildAlone(t *testing.T, program string) (binary string) {
	t.Helper()
	root, err := filepath.Abs("../..")
	require.NoError(t, err)
	dir := t.TempDir()
	mod := fmt.Sprintf("module hello\n\ngo 1.27\n\nrequire %s v0.0.0\n\nreplace %[1]s => %q\n", module, root)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go.mod"), []byte(mod), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "main.go"), []byte(program), 0o600))
	binary = filepath.Join(dir, "hello.exe")
	cmd := exec.CommandContext(t.Context(), "go", "build", "-mod=mod", "-buildvcs=false", "-o", binary, ".")
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK=off", "GOPROXY=off", "GOSUMDB=off")
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return binary
}
