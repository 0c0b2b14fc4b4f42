package cli

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
)

// applyTo applies a file to the bus of [serveTwo].
func applyTo(t *testing.T, shards int, file string, overtaken bool) (b *bus.Bus, parse *bus.Stage, got result) {
	t.Helper()
	b, parse, call := serveTwo(t, shards, overtaken)
	path := filepath.Join(t.TempDir(), "settings.yaml")
	require.NoError(t, os.WriteFile(path, []byte(file), 0o600))
	return b, parse, call("", "apply", "-f", path, "-m", "test")
}

// serveTwo serves a bus with the stages parse and store. With overtaken the program
// changes store just before each write to it, once the capacity of parse is another.
func serveTwo(t *testing.T, shards int, overtaken bool) (b *bus.Bus, parse *bus.Stage, call func(stdin string, args ...string) result) {
	t.Helper()
	b = bustest.New(t, bus.Config{Shards: shards})
	t.Cleanup(func() { bustest.Drain(t, b) })
	parse = bustest.Stage(t, b, "parse", bus.StageConfig{Capacity: 100}, nil)
	store := bustest.Stage(t, b, "store", bus.StageConfig{Capacity: 100}, nil)
	bustest.Start(t, b)
	a, err := tune.New(b, tune.Options{Open: true, WritesPerSecond: 1e6, Bounds: map[string]tune.Bound{"max_handlers": {Max: 64}, "letters_max_count": {Interval: time.Hour}}})
	require.NoError(t, err)
	t.Cleanup(a.Close)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if overtaken && r.Method == http.MethodPatch && r.URL.Path == "/v1/stages/store" && parse.Config().Capacity != 100 {
			_ = store.Tune(func(c *bus.StageConfig) { c.Capacity++ }) // the exit code shows it
		}
		a.ServeHTTP(w, r)
	}))
	t.Cleanup(srv.Close)
	return b, parse, func(stdin string, args ...string) result {
		return world{stdin: strings.NewReader(stdin)}.call(append(args, "--server", srv.URL)...)
	}
}

// A concurrency that is not set follows the shards: that is not somebody else's change,
// and what was in force before it is not any more.
func TestApplyChangesShardsAndStagesTogether(t *testing.T) {
	t.Parallel()
	for settings, want := range map[string][2]int{"capacity: 9": {9, 5}, "concurrency: 3": {100, 3}} {
		b, parse, got := applyTo(t, 3, "bus: {shards: 5}\nstages: {parse: {"+settings+"}}", false)
		require.Zero(t, got.code, got.errors)
		require.Equal(t, 5, b.Shards())
		require.Equal(t, want, [2]int{parse.Config().Capacity, parse.Config().Concurrency})
	}
}

func TestApplySaysWhoseEachNoteIs(t *testing.T) {
	t.Parallel()
	_, _, got := applyTo(t, 2, "stages: {parse: {concurrency: 2}, store: {concurrency: 3}}", false)
	require.Zero(t, got.code, got.errors)
	require.Contains(t, got.out, "\nstages/parse concurrency: it stays at this number now\n")
}

func TestApplyRefusesANumberThatYAMLTakesForOctal(t *testing.T) {
	t.Parallel()
	_, _, call := serveTwo(t, 0, false)
	dry := func(file string) result { return call(file, "apply", "-f", "-", "--dry-run", "-m", "test") }
	for _, settings := range []string{"capacity: 0100", "capacity: +0_100", "capacity: !!float 00100", "credit: {window: 0100}"} {
		got := dry("stages:\n  parse: {" + settings + "}")
		assert.Equal(t, ExitUsage, got.code, settings)
		assert.Regexp(t, `line 2: YAML takes \S+ for a number to the base 8: write \+?100 `, got.errors)
	}
	for written, want := range map[string]string{"07": "7", "090": "90", "0o100": "64", "1_000": "1000"} {
		assert.Regexp(t, "capacity +100 +"+want+"\n", dry("stages: {parse: {capacity: "+written+"}}").out)
	}
	assert.Contains(t, dry("stages: {0100: {capacity: 9}}").errors, `there is no stage "0100"`)
}

// Templates leave such files, and so does a person who turns some lines into comments.
func TestApplyPassesOverWhatIsEmpty(t *testing.T) {
	t.Parallel()
	_, _, call := serveTwo(t, 0, false)
	dry := func(file string) result { return call(file, "apply", "-f", "-", "--dry-run", "-m", "test") }
	const file = "stages:\n  parse:\n    capacity: 9\n"
	for _, rest := range []string{"---\n", "---\n# nothing\n---\n", "    shedder:\n    credit:\n    # window: 4\n"} {
		got := dry(file + rest)
		assert.Regexp(t, "capacity +100 +9\n", got.out, "%q: %s", rest, got.errors)
	}
	for rest, want := range map[string]string{
		"---\nbus: {shards: 2}\n": "line 4: a second document begins here; the file must hold one",
		"---\n---\n5\n":           "line 5: a second document",
		"---\n[\n":                "line 5: did not find expected node content",
	} {
		got := dry(file + rest)
		assert.Equal(t, ExitUsage, got.code, rest)
		assert.Contains(t, got.errors, want)
	}
}

func TestApplyWritesAPartOnceThatIsNamedInTwoWays(t *testing.T) {
	t.Parallel()
	_, parse, call := serveTwo(t, 0, false)
	got := call("stages: {parse: {credit: {window: 9, exclusive: 3}}, parse/credit: {exclusive: 3, hop_reserve: 4}}", "apply", "-f", "-", "-m", "test")
	require.Zero(t, got.code, got.errors)
	c := parse.Config().Credit
	require.Equal(t, [3]int{9, 3, 4}, [3]int{c.Window, c.Exclusive, c.HopReserve})

	got = call("stages: {parse: {capacity: 50, credit: {window: 7}}, parse/credit: {window: 8}}", "apply", "-f", "-", "-m", "test")
	require.Equal(t, ExitUsage, got.code)
	require.Contains(t, got.errors, "stages/parse/credit window is set twice, to 7 and to 8")
	require.Equal(t, 100, parse.Config().Capacity)
}

// The program's own values come back as such: shards that follow the processors, and a
// limit of none, which as a number is out of bounds.
func TestApplyTakesBackToTheProgramsOwn(t *testing.T) {
	t.Parallel()
	shards := strconv.Itoa(runtime.GOMAXPROCS(0) + 1)
	file := "bus: {shards: " + shards + ", max_handlers: 8}\nstages: {parse: {capacity: 9}, store: {capacity: 9}}"
	b, parse, got := applyTo(t, bus.AutoShards, file, true)
	require.Equal(t, ExitConflict, got.code, got.errors)
	require.Contains(t, got.errors, "nothing was changed")
	c := b.Config()
	require.True(t, c.ShardsFollow())
	require.Zero(t, c.MaxHandlers)
	require.Equal(t, 100, parse.Config().Capacity)
}

// A hold that stayed would keep controllers off, and at its end revert what others have set.
func TestApplyTakesBackItsHolds(t *testing.T) {
	t.Parallel()
	_, _, call := serveTwo(t, 0, true)
	require.Zero(t, call("", "set", "parse", "hop_timeout=7s", "--hold", "2h", "--on-expiry", "revert", "-m", "before").code)
	const file = "bus: {max_handlers: null}\nstages: {parse: {capacity: 9, full: null, hop_timeout: 8s}, store: {capacity: 9}}"
	got := call(file, "apply", "-f", "-", "--hold", "30m", "-m", "test")
	require.Equal(t, ExitConflict, got.code, got.errors)
	require.Contains(t, got.errors, "nothing was changed")
	assert.NotContains(t, call("", "get", "bus").out, "(hold)")
	parse := call("", "get", "parse").out
	assert.Equal(t, 1, strings.Count(parse, "(hold)"), parse)
	assert.Regexp(t, `hop_timeout +7s .*\(hold\) for (2h|1h59m).*, then the default again`, parse, "the hold from before")
}

// Without its lease the number of a controller that is gone would stay for ever.
func TestApplyGivesBackTheLeaseThatItsHoldTookOver(t *testing.T) {
	t.Parallel()
	_, _, call := serveTwo(t, 0, true)
	require.Zero(t, call("", "set", "parse", "concurrency=7", "--actor", "agent", "--lease", "2h", "--on-expiry", "revert", "-m", "before").code)
	const file = "stages: {parse: {capacity: 9, concurrency: 3}, store: {capacity: 9}}"
	got := call(file, "apply", "-f", "-", "--actor", "ann", "--hold", "30m", "-m", "test")
	require.Equal(t, ExitConflict, got.code, got.errors)
	require.Contains(t, got.errors, "nothing was changed")
	assert.Regexp(t, `concurrency +7 .*agent \(lease\) for (2h|1h59m).*, then the default again`, call("", "get", "parse").out)
	assert.Contains(t, call("", "history").out, "given back by ann")
}

func TestApplyTakesBackOnlyWhatItWrote(t *testing.T) {
	t.Parallel()
	_, _, call := serveTwo(t, 0, true)
	got := call("bus: {max_handlers: null}\nstages: {parse: {capacity: 9}, store: {capacity: 9}}", "apply", "-f", "-", "-m", "test")
	require.Equal(t, ExitConflict, got.code, got.errors)
	assert.NotContains(t, call("", "history").out, "set bus")
}

// The code of a conflict tells a script that nothing was changed.
func TestApplyThatCannotBeTakenBackFails(t *testing.T) {
	t.Parallel()
	b, _, got := applyTo(t, 0, "bus: {letters_max_count: 9}\nstages: {parse: {capacity: 9}, store: {capacity: 9}}", true)
	require.Equal(t, 9, b.Config().DeadLetters.MaxCount, "it is too soon to change it again")
	require.Contains(t, got.errors, "changed nevertheless")
	require.Equal(t, ExitFailure, got.code)
}

// The limit comes back, but not what it has deleted.
func TestApplyCannotTakeDeletedLettersBack(t *testing.T) {
	t.Parallel()
	b, parse, call := serveTwo(t, 0, true)
	was := b.Config().DeadLetters
	require.NoError(t, parse.Handle(func(context.Context, *bus.Envelope) error { return io.EOF }))
	_, _ = parse.Call(t.Context(), &bus.Envelope{Payload: "more than a byte"}) // the store shows how it ends
	require.Contains(t, call("", "dlq", "ls").out, "EOF")

	got := call("bus: {letters_max_bytes: 1}\nstages: {parse: {capacity: 9}, store: {capacity: 9}}", "apply", "-f", "-", "-m", "test")
	require.Equal(t, was, b.Config().DeadLetters)
	require.NotContains(t, call("", "dlq", "ls").out, "EOF")
	require.Contains(t, got.errors, "changed nevertheless: bus: letters_max_bytes was 1 for a moment: any dead letters beyond that are deleted")
	require.Equal(t, ExitFailure, got.code)
}

// Whether a number follows another is a part of the setting, also if it is not the program's choice.
func TestApplyTakesBackWhetherANumberFollows(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ program, before, want int }{{1, 0, 4}, {3, 0, 4}, {0, 3, 3}} {
		b, parse, call := serveTwo(t, 3, true)
		require.NoError(t, parse.Tune(func(s *bus.StageConfig) { s.Concurrency = c.program }))
		require.Zero(t, call("", "set", "parse", "concurrency="+strconv.Itoa(c.before), "-m", "before").code)
		got := call("stages: {parse: {capacity: 9, concurrency: 8}, store: {capacity: 9}}", "apply", "-f", "-", "-m", "test")
		require.Contains(t, got.errors, "nothing was changed")
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 4 }))
		assert.Equal(t, c.want, parse.Config().Concurrency, c)
	}
}

func TestApplyIsInterruptedWhileItReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		silent, w := io.Pipe()
		defer func() { require.NoError(t, w.Close()) }()
		signals := make(chan os.Signal, 1)
		time.AfterFunc(time.Second, func() { signals <- os.Interrupt })
		got := world{signals: signals, stdin: silent}.call("apply", "-f", "-", "-m", "test")
		require.Equal(t, result{code: ExitCut}, got)
	})
}

// A change that was made, and whose answer never came, is not told as none.
func TestAChangeWithoutAnAnswerIsInDoubt(t *testing.T) {
	t.Parallel()
	const doubt, none = "may have been done", "nothing was changed"
	for _, c := range []struct {
		args       string
		lost, code int // which write loses its answer, and the exit code that comes of it
		want, not  string
	}{
		{"apply -f -", 2, ExitCut, doubt, none},
		{"apply -f -", 2, ExitUnreachable, doubt, none},
		{"apply -f -", 1, ExitUnreachable, none, doubt},
		{"set parse capacity=9", 1, ExitCut, doubt, none},
		{"set parse capacity=9 --dry-run", 1, ExitUnreachable, "tuning API", doubt},
	} {
		b := bustest.New(t, bus.Config{})
		bustest.Stage(t, b, "parse", bus.StageConfig{Capacity: 100}, nil)
		bustest.Start(t, b)
		a, err := tune.New(b, tune.Options{Open: true})
		require.NoError(t, err)
		signals := make(chan os.Signal, 1)
		var writes atomic.Int64
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodPatch || writes.Add(1) != int64(c.lost) {
				a.ServeHTTP(w, r)
				return
			}
			a.ServeHTTP(httptest.NewRecorder(), r)
			if c.code == ExitCut {
				signals <- os.Interrupt
				<-r.Context().Done()
			}
			w.WriteHeader(http.StatusInternalServerError) // as a proxy does
		}))
		w := world{signals: signals, stdin: strings.NewReader("stages: {parse: {capacity: 9}}")}
		got := w.call(append(strings.Fields(c.args), "-m", "test", "--server", srv.URL)...)
		srv.Close()
		a.Close()
		bustest.Drain(t, b)
		assert.Equal(t, c.code, got.code, c)
		assert.Contains(t, got.errors, c.want, c)
		assert.NotContains(t, got.errors, c.not, c)
	}
}

// A tunnel that breaks takes the answer with it, and refuses the next attempts.
func TestAChangeIsInDoubtAlthoughItsLastAttemptNeverLeft(t *testing.T) {
	t.Parallel()
	srv := httptest.NewUnstartedServer(nil)
	srv.Config.Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			return
		}
		assert.NoError(t, srv.Listener.Close())
		panic(http.ErrAbortHandler)
	})
	srv.Start()
	defer srv.Close()
	got := world{}.call("dlq", "purge", "--all", "-m", "test", "--server", srv.URL)
	require.Equal(t, ExitUnreachable, got.code)
	require.Contains(t, got.errors, "it may have been done all the same; sedactl history tells")
}

func TestAChangeThatWasHeldBackIsNotInDoubt(t *testing.T) {
	t.Parallel()
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, http.MethodGet, r.Method)
		w.WriteHeader(http.StatusGatewayTimeout)
	}))
	defer srv.Close()
	got := world{}.call("dlq", "purge", "--all", "-m", "test", "--server", srv.URL)
	require.Equal(t, ExitUnreachable, got.code)
	require.NotContains(t, got.errors, "may have been done")
}

// Versions begin at 1 in each run, so they do not show that the first part of a file has gone with the program.
func TestApplyDoesNotGoOnInAnotherRun(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		writes, code int // that the first run gets, the two dry ones included
		want         string
	}{
		{1, ExitConflict, "nothing was changed"},
		{3, ExitFailure, "changed nevertheless: stages/parse: only in the run that answered first"},
	} {
		var runs [2]http.Handler
		var stages []*bus.Stage
		for i := range runs {
			b := bustest.New(t, bus.Config{})
			t.Cleanup(func() { bustest.Drain(t, b) })
			stages = []*bus.Stage{bustest.Stage(t, b, "parse", bus.StageConfig{Capacity: 100}, nil), bustest.Stage(t, b, "store", bus.StageConfig{Capacity: 100}, nil)}
			bustest.Start(t, b)
			a, err := tune.New(b, tune.Options{Open: true})
			require.NoError(t, err)
			t.Cleanup(a.Close)
			runs[i] = a
		}
		var writes atomic.Int64
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			run := runs[min(1, int(writes.Load())/c.writes)]
			if r.Method == http.MethodPatch {
				writes.Add(1)
			}
			run.ServeHTTP(w, r)
		}))
		w := world{stdin: strings.NewReader("stages: {parse: {capacity: 9}, store: {capacity: 9}}")}
		got := w.call("apply", "-f", "-", "-m", "test", "--server", srv.URL)
		srv.Close()
		assert.Equal(t, c.code, got.code, c)
		assert.Contains(t, got.errors, "the program has restarted", c)
		assert.Contains(t, got.errors, c.want, c)
		assert.Equal(t, c.code == ExitConflict, strings.Contains(got.errors, "nothing was changed"), got.errors)
		for _, s := range stages {
			assert.Equal(t, 100, s.Config().Capacity, "in the second run", c)
		}
	}
}

// A program that is frozen would cost three timeouts for each resource of the file.
func TestApplyEndsItsCheckAtWhatIsTrueOfAllResources(t *testing.T) {
	t.Parallel()
	for reason, want := range map[string]struct{ code, asked int }{
		"":             {ExitUnreachable, 1},
		"closed":       {ExitUnreachable, 1},
		"unauthorized": {ExitForbidden, 1},
		"not_found":    {ExitNotFound, 3},
	} {
		var asked atomic.Int64
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			asked.Add(1)
			w.Header().Set("Content-Type", "application/problem+json")
			w.WriteHeader(http.StatusBadRequest)
			_, _ = io.WriteString(w, `{"reason":"`+reason+`","detail":"no"}`)
		}))
		w := world{stdin: strings.NewReader("stages: {a: {capacity: 9}, b: {capacity: 9}, c: {capacity: 9}}")}
		got := w.call("apply", "-f", "-", "-m", "test", "--server", srv.URL)
		srv.Close()
		assert.Equal(t, want.code, got.code, reason)
		assert.EqualValues(t, want.asked, asked.Load(), reason)
		assert.Contains(t, got.errors, "nothing was changed", reason)
	}
}

// What one replica has in force says nothing of the other, and the versions of both may be the same.
func TestApplyBehindABalancerGivesOneReplicaTheWholeFile(t *testing.T) {
	t.Parallel()
	for name, order := range map[string][]int{"by turns": {0, 1}, "unevenly": {0, 1, 1}} {
		var runs [2]http.Handler
		var stages [2][2]*bus.Stage
		for i, capacities := range [2][2]int{{100, 100}, {9, 100}} {
			b := bustest.New(t, bus.Config{})
			t.Cleanup(func() { bustest.Drain(t, b) })
			for j, name := range []string{"parse", "store"} {
				stages[i][j] = bustest.Stage(t, b, name, bus.StageConfig{Capacity: capacities[j]}, nil)
			}
			bustest.Start(t, b)
			a, err := tune.New(b, tune.Options{Open: true})
			require.NoError(t, err)
			t.Cleanup(a.Close)
			runs[i] = a
		}
		if name == "unevenly" { // the versions of store differ
			runs[1].ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "http://localhost/v1/stages/store", nil))
			require.NoError(t, stages[1][1].Tune(func(c *bus.StageConfig) { c.Batch = 7 }))
		}
		var asked atomic.Int64
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			runs[order[int(asked.Add(1)-1)%len(order)]].ServeHTTP(w, r)
		}))
		w := world{stdin: strings.NewReader("stages: {parse: {capacity: 9}, store: {capacity: 9}}")}
		got := w.call("apply", "-f", "-", "-m", "test", "--server", srv.URL)
		srv.Close()
		assert.Zero(t, got.code, "%s: %s", name, got.errors)
		assert.Equal(t, [3]int{9, 9, 100}, [3]int{stages[0][0].Config().Capacity, stages[0][1].Config().Capacity, stages[1][1].Config().Capacity}, name)
	}
}

// A template may leave a stage without settings in some places, and its name would be found wrong only in the others.
func TestApplyKnowsAMisspeltStageWithoutSettings(t *testing.T) {
	t.Parallel()
	for stage, code := range map[string]int{
		"stoer: {}": ExitNotFound, "stoer: null": ExitNotFound, "stoer: {credit: {}}": ExitNotFound, "a: {}": ExitNotFound,
		"store: {}": ExitOK, "store: {shedder: null}": ExitOK,
	} {
		_, parse, got := applyTo(t, 0, "stages: {parse: {capacity: 9}, "+stage+"}", false)
		assert.Equal(t, code, got.code, "%s: %s", stage, got.errors)
		assert.Equal(t, code == ExitOK, parse.Config().Capacity == 9, stage)
		assert.NotContains(t, got.out, "store")
	}
}
