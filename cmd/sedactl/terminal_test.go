package main

import (
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune"
)

// terminal is a real one, without a window: a server of tmux for one test.
type terminal struct {
	t      *testing.T
	socket string
}

func (m *terminal) tmux(args ...string) string {
	m.t.Helper()
	out, err := exec.CommandContext(m.t.Context(), "tmux", append([]string{"-S", m.socket, "-f", "/dev/null"}, args...)...).CombinedOutput()
	require.NoError(m.t, err, string(out))
	return string(out)
}

// shows waits until the screen holds a text. Each look takes some milliseconds;
// it gives up after very many of them.
func (m *terminal) shows(text string) string {
	m.t.Helper()
	screen := ""
	for range 5000 {
		if screen = m.tmux("capture-pane", "-p"); strings.Contains(screen, text) {
			return screen
		}
	}
	m.t.Fatalf("the terminal never showed %q, but\n%s", text, screen)
	return ""
}

func TestTopInARealTerminal(t *testing.T) {
	if _, err := exec.LookPath("tmux"); err != nil {
		t.Skip("there is no tmux here, which is the terminal of this test: apt-get install tmux")
	}
	w := &world{started: make(chan struct{}), gate: make(chan struct{})}
	require.NoError(t, w.start())
	defer func() { assert.NoError(t, w.end()) }()
	a, err := tune.New(w.bus, tune.Options{Open: true, Bounds: map[string]tune.Bound{"concurrency": {Max: 6}}})
	require.NoError(t, err)
	defer a.Close()
	srv := httptest.NewServer(a)
	defer srv.Close()

	sedactl, err := exec.LookPath("sedactl") // this program, see TestMain
	require.NoError(t, err)
	m := &terminal{t, filepath.Join(t.TempDir(), "tmux")}
	m.tmux("new-session", "-d", "-x", "110", "-y", "20", "-e", "SEDA_ACTOR=ann", "-e", "SEDA_SERVER="+srv.URL, "sh")
	defer m.tmux("kill-server")
	m.tmux("send-keys", "PS1=ready:; "+sedactl+" top; echo exit code $?", "Enter")

	m.shows("> parse ")
	store, _ := w.bus.Lookup("store")
	m.tmux("send-keys", "Down")
	m.shows("> store ")
	m.tmux("send-keys", "+", "+")
	m.shows("store: concurrency 6")
	assert.Equal(t, 6, store.Config().Concurrency)
	m.tmux("send-keys", "+")
	m.shows("concurrency 7: must be at most 6")
	assert.Equal(t, 6, store.Config().Concurrency)

	m.tmux("set-buffer", "python3 x.py --a")
	m.tmux("paste-buffer", "-p")
	m.shows("pasted text is not taken for keys")
	assert.Empty(t, store.Holds())

	m.tmux("send-keys", "/", "sto")
	_, below, _ := strings.Cut(m.shows("with: sto_"), "with: sto_")
	assert.Empty(t, strings.TrimSpace(below), "nothing is left of what was drawn before")
	m.tmux("send-keys", "Enter")

	m.tmux("send-keys", "p")
	m.shows("suspend store?")
	m.tmux("send-keys", "y")
	m.shows("store (suspended)")
	require.Len(t, store.Holds(), 1)
	assert.Equal(t, "ann", store.Holds()[0].By)
	m.tmux("send-keys", "p")
	m.shows("store runs")
	assert.Empty(t, store.Holds())

	m.tmux("resize-window", "-x", "60", "-y", "10")
	m.tmux("send-keys", "?")                                                                 // what is on the screen already, the terminal crops by itself
	m.shows("q, Ctrl-C        quit\n\nWAITING is out of the capacity, RUNNING out of the\n") // between words, not at the edge
	m.tmux("send-keys", "Space")
	m.shows("> store ")
	m.tmux("resize-window", "-x", "30", "-y", "6") // too low to wrap anything
	m.tmux("send-keys", "c", "abcdefghijkl")
	m.shows("\nconcurrency of store: abcdefgh\n\n") // cut at the edge, not wrapped by the terminal
	m.tmux("send-keys", "Enter")
	m.tmux("resize-window", "-x", "60", "-y", "10")
	m.shows("> store ")
	m.tmux("send-keys", "q")
	screen := m.shows("exit code 0\nready:") // keys that come before the prompt leave it in front of their output
	assert.NotContains(t, screen, "STAGE", "the screen is as it was before")
	m.tmux("send-keys", "echo typed", "Enter")
	m.shows("\ntyped")
}

// The signal does not only come from a terminal that is gone, and the shell here does not repair it.
func TestTopLeavesTheTerminalAsItWasAfterSIGHUP(t *testing.T) {
	if _, err := exec.LookPath("tmux"); err != nil {
		t.Skip("there is no tmux here, which is the terminal of this test: apt-get install tmux")
	}
	sedactl, err := exec.LookPath("sedactl")
	require.NoError(t, err)
	dir := t.TempDir()
	m := &terminal{t, filepath.Join(dir, "tmux")}
	m.tmux("new-session", "-d", "-c", dir, "sh", "-c", `was=$(stty -g)
		sh -c 'echo $$ >pid; exec "$0" top --server 127.0.0.1:1' "$0"
		code=$?; [ "$was" = "$(stty -g)" ] && echo as it was; echo ended with $code; read line`, sedactl)
	defer m.tmux("kill-server")
	m.shows("q quit")
	m.tmux("run-shell", "kill -HUP $(cat '"+dir+"/pid')")
	screen := m.shows("ended with")
	assert.Contains(t, screen, "as it was\nended with 130")
	assert.NotContains(t, screen, "q quit")
}

func TestTopCutsWideCharactersAtTheEdge(t *testing.T) {
	if _, err := exec.LookPath("tmux"); err != nil {
		t.Skip("there is no tmux here, which is the terminal of this test: apt-get install tmux")
	}
	w := &world{}
	require.NoError(t, w.start())
	defer func() { assert.NoError(t, w.end()) }()
	a, err := tune.New(w.bus, tune.Options{Open: true})
	require.NoError(t, err)
	defer a.Close()
	srv := httptest.NewServer(a)
	defer srv.Close()
	w.bus.Pause(bus.Hold{By: strings.Repeat("運用", 12)})

	sedactl, err := exec.LookPath("sedactl")
	require.NoError(t, err)
	m := &terminal{t, filepath.Join(t.TempDir(), "tmux")}
	m.tmux("new-session", "-d", "-x", "40", "-y", "8", sedactl, "top", "--server", srv.URL)
	defer m.tmux("kill-server")
	m.shows("> parse ")
	m.tmux("send-keys", "/") // so that a whole picture with the stages is waited for
	assert.Regexp(t, `^bus shop .*\npaused by .*\n  STAGE`, m.shows("show stages with"))
}

// A shell with job control gives the terminal back in line mode, and without marks around what is pasted.
func TestTopTakesKeysAfterItWasStopped(t *testing.T) {
	for _, program := range []string{"tmux", "bash"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("there is no %s here, which this test needs", program)
		}
	}
	sedactl, err := exec.LookPath("sedactl")
	require.NoError(t, err)
	dir := t.TempDir()
	m := &terminal{t, filepath.Join(dir, "tmux")}
	m.tmux("new-session", "-d", "-c", dir, "-e", "HISTFILE=", "bash", "--norc")
	defer m.tmux("kill-server")
	m.tmux("send-keys", `PS1=ready:; sh -c 'echo $$ >pid; exec "$0" top --server 127.0.0.1:1' `+sedactl, "Enter")
	for _, signal := range []string{"TSTP", "STOP"} {
		m.shows("q quit")
		m.tmux("run-shell", "kill -"+signal+" $(cat '"+dir+"/pid')")
		m.shows("Stopped")
		m.tmux("send-keys", `printf '\033[H\033[2J%s\n' wiped; read; fg`, "Enter")
		m.shows("wiped\n")
		m.tmux("send-keys", "Enter")
		m.shows("q quit")
		m.tmux("send-keys", "?")
		m.shows("any key goes back")
		m.tmux("send-keys", "Space")
	}
	m.tmux("set-buffer", "q")
	m.tmux("paste-buffer", "-p")
	m.shows("pasted text is not taken for keys")
	m.tmux("send-keys", "q")
	m.shows("\nready:") // the prompt, not the command: top would still take the keys
	m.tmux("send-keys", "echo ended with $?", "Enter")
	m.shows("ended with 0")
}
