package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/cmd/sedactl/internal/top"
	"github.com/sedabus/seda/internal/pipes"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

// topOf runs top in a bubble on a bus with the stage parse, whose API stands behind front. It types
// one group of keys each ten seconds, and returns the concurrency a minute after the end.
func topOf(t *testing.T, front func(w http.ResponseWriter, r *http.Request, a *tune.API), keys ...string) (concurrency int, err error) {
	t.Helper()
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		parse := bustest.Stage(t, b, "parse", bus.StageConfig{Concurrency: 1}, nil)
		bustest.Start(t, b)
		a, e := tune.New(b, tune.Options{Open: true, Bounds: map[string]tune.Bound{"concurrency": {Max: 3}}})
		require.NoError(t, e)
		defer a.Close()
		ln, srv := pipes.Listen(), &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { front(w, r, a) })}
		go func() { _ = srv.Serve(ln) }() // ends with the test
		defer func() { assert.NoError(t, srv.Close()) }()
		c, e := client.New(client.Config{Dial: ln.Dial})
		require.NoError(t, e)
		defer c.Close()
		in, typed := io.Pipe()
		defer func() { assert.NoError(t, in.Close()) }()
		go func() {
			for _, k := range keys {
				time.Sleep(10 * time.Second)
				_, _ = io.WriteString(typed, k) // top may have ended
			}
		}()
		env := &Env{
			Stdin: in, Stdout: io.Discard,
			Size:   func(io.Writer) (int, int, bool) { return 100, 30, true },
			Getenv: func(string) string { return "" },
			Raw:    func() (func(), error) { return func() {}, nil },
		}
		err = runTop(t.Context(), &session{env: env, client: c, actor: "ann", form: formTable}, nil)
		synctest.Wait()
		time.Sleep(time.Minute)
		concurrency = parse.Config().Concurrency
	})
	return concurrency, err
}

func TestTopDoesWhatItSaysAndTriesAgain(t *testing.T) {
	t.Parallel()
	var asked atomic.Int64
	concurrency, err := topOf(t, func(w http.ResponseWriter, r *http.Request, a *tune.API) {
		if strings.HasSuffix(r.URL.Path, "/events") && asked.Add(1) == 1 {
			w.WriteHeader(http.StatusNotFound) // a proxy that has no route while the program is away
			return
		}
		a.ServeHTTP(w, r)
	}, "+", "q")
	require.NoError(t, err)
	assert.Equal(t, 2, concurrency, "without a reading there is no stage to change")
}

func TestTopDoesNotLeaveOrdersUndoneInSilence(t *testing.T) {
	t.Parallel()
	slow := func(w http.ResponseWriter, r *http.Request, a *tune.API) {
		if r.Method == http.MethodPatch {
			time.Sleep(time.Second)
		}
		a.ServeHTTP(w, r)
	}
	concurrency, err := topOf(t, slow, "++q")
	require.NoError(t, err)
	assert.Equal(t, 3, concurrency)

	concurrency, err = topOf(t, slow, "c9\rc2\rq")
	require.ErrorContains(t, err, "must be at most 3", "the screen that would tell is gone")
	assert.Equal(t, 2, concurrency)

	for _, keys := range []string{"++qq", "++\x03"} {
		_, err = topOf(t, slow, keys)
		require.ErrorContains(t, err, "sedactl history tells")
		var f *failure
		require.ErrorAs(t, err, &f)
		assert.Equal(t, ExitCut, f.code)
	}
}

func TestTopCountsOnFromAChangeThatIsUnderWay(t *testing.T) {
	t.Parallel()
	slow := func(w http.ResponseWriter, r *http.Request, a *tune.API) {
		if r.Method == http.MethodPatch {
			time.Sleep(6 * time.Second)
		}
		a.ServeHTTP(w, r)
	}
	concurrency, err := topOf(t, slow, "++", "-", "q")
	require.NoError(t, err)
	assert.Equal(t, 2, concurrency, "the readings before the last key have the first change alone")

	concurrency, err = topOf(t, func(w http.ResponseWriter, r *http.Request, a *tune.API) { a.ServeHTTP(w, r) }, "c9\r", "+", "q")
	require.NoError(t, err)
	assert.Equal(t, 2, concurrency, "what was refused does not count")
}

// One address leads to two replicas. The figures are those of the one whose concurrency topOf returns.
func TestTopChangesOnlyTheReplicaThatItShows(t *testing.T) {
	t.Parallel()
	for astray, want := range map[int64]int{3: 2, 1000: 1} {
		var other *tune.API
		var unseen *bus.Stage
		var writes atomic.Int64
		concurrency, err := topOf(t, func(w http.ResponseWriter, r *http.Request, a *tune.API) {
			if other == nil { // for the stream, which comes first
				b, err := bus.New(bus.Config{})
				assert.NoError(t, err)
				unseen = bustest.Stage(t, b, "parse", bus.StageConfig{Concurrency: 1}, nil)
				other, err = tune.New(b, tune.Options{Open: true})
				assert.NoError(t, err)
				defer other.Close()
			}
			if r.Method == http.MethodPatch && writes.Add(1) <= astray {
				a = other
			}
			a.ServeHTTP(w, r)
		}, "+q")
		assert.Equal(t, 1, unseen.Config().Concurrency)
		assert.Equal(t, want, concurrency)
		if want == 1 {
			require.ErrorContains(t, err, "nothing was changed: the program has restarted, or another replica answers")
			assert.Equal(t, ExitConflict, codeOf(err))
		} else {
			require.NoError(t, err)
		}
	}
}

func TestTopDrawsNothingOnADumbTerminal(t *testing.T) {
	got := world{terminal: true, vars: map[string]string{"TERM": "dumb"}}.call("top")
	assert.Equal(t, ExitUsage, got.code)
	assert.Empty(t, got.out)
	assert.Contains(t, got.errors, "sedactl: top has to move the cursor, and TERM is dumb; use get or watch\n")
}

func TestTopSaysThatItHasEndedAHold(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Stage(t, b, "parse", bus.StageConfig{}, nil)
		bustest.Start(t, b)
		a, err := tune.New(b, tune.Options{Open: true})
		require.NoError(t, err)
		defer a.Close()
		ln, srv := pipes.Listen(), &http.Server{Handler: a}
		go func() { _ = srv.Serve(ln) }() // ends with the test
		defer func() { assert.NoError(t, srv.Close()) }()
		c, err := client.New(client.Config{Dial: ln.Dial})
		require.NoError(t, err)
		defer c.Close()
		l := &live{s: &session{client: c, actor: "ann"}}
		held := terms{reason: "backlog", hold: "30m"}
		_, err = c.Write(t.Context(), "stages/parse", 0, held.write(l.s, map[string]json.RawMessage{"concurrency": json.RawMessage("8")}))
		require.NoError(t, err)
		for _, want := range []string{"parse: concurrency 9, which ends the hold of ann", "parse: concurrency 9"} {
			text, err := l.done(t.Context(), top.Order{Verb: top.Resize, Stage: "parse", To: 9})
			require.NoError(t, err)
			assert.Equal(t, want, text)
		}
	})
}

// The buffers of a line that carries fewer readings than are made hold minutes of them.
func TestTopDoesNotFallBehindOnASlowLine(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		takes, clock time.Duration // the way of one reading; by how much the server's clock is ahead
		once         bool
	}{
		"slow":                 {takes: 2 * time.Second},
		"slow, a clock ahead":  {takes: 2 * time.Second, clock: time.Hour},
		"fast, a clock behind": {takes: time.Second, clock: -time.Hour, once: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var asked, oldest atomic.Int64
			_, err := topOf(t, func(w http.ResponseWriter, r *http.Request, _ *tune.API) {
				asked.Add(1)
				w.Header().Set("Content-Type", "text/event-stream")
				for at := time.Now(); r.Context().Err() == nil; at = at.Add(time.Second) {
					oldest.Store(max(oldest.Load(), int64(time.Since(at))))
					_, _ = fmt.Fprintf(w, "event: stats\ndata: {\"at\":%q}\n\n", at.Add(c.clock).Format(time.RFC3339Nano))
					_ = http.NewResponseController(w).Flush()
					way, arrived := context.WithTimeout(r.Context(), c.takes)
					<-way.Done()
					arrived()
				}
			}, "j", "j", "j", "j", "j", "q")
			require.NoError(t, err)
			assert.LessOrEqual(t, time.Duration(oldest.Load()), 5*time.Second)
			assert.Equal(t, c.once, asked.Load() == 1)
		})
	}
}

func straight(w http.ResponseWriter, r *http.Request, a *tune.API) { a.ServeHTTP(w, r) }

// Keys that are held down pile up on a slow line, and a read ends wherever its buffer does.
func TestTopReadsAKeyThatComesInTwoParts(t *testing.T) {
	t.Parallel()
	for n := range 3 {
		arrows := strings.Repeat("j", n) + strings.Repeat("\x1b[B", 100)
		concurrency, err := topOf(t, straight, "/hidden\r", arrows, "+", "q")
		require.NoError(t, err)
		assert.Equal(t, 1, concurrency, "the first byte of an arrow is no Esc, which ends the filter")
	}
	concurrency, err := topOf(t, straight, "c2\x1b[", "B\r", "q")
	require.NoError(t, err)
	assert.Equal(t, 2, concurrency, "its last byte is no letter")
}

func TestTopTakesNoPastedTextForKeys(t *testing.T) {
	t.Parallel()
	const begin, end = "\x1b[200~", "\x1b[201~"
	for name, c := range map[string]struct {
		keys    []string
		changes int64
	}{
		"a command":           {[]string{begin + "python3 x.py --a=1\rc3\r" + end}, 0},
		"a long one":          {[]string{begin + strings.Repeat("py + \x1b[0m", 100) + end}, 0},
		"in parts":            {[]string{"\x1b", "[20", "0~py+", "+\x1b", "[201", "~"}, 0},
		"as an answer":        {[]string{"p", begin + "yes" + end, "y"}, 0},
		"as a number":         {[]string{"c", begin + "3\r" + end, "\x1b"}, 0},
		"a number, and Enter": {[]string{"c", begin + "3\r" + end, "\r"}, 1},
		"a key after it":      {[]string{begin + "q" + end + "+"}, 1},
		"without an end":      {[]string{begin + "+", "\x03"}, 0},
	} {
		var changes atomic.Int64
		_, err := topOf(t, func(w http.ResponseWriter, r *http.Request, a *tune.API) {
			if r.Method != http.MethodGet {
				changes.Add(1)
			}
			a.ServeHTTP(w, r)
		}, append(c.keys, "q", "\x03")...)
		assert.NoError(t, err, name)
		assert.Equal(t, c.changes, changes.Load(), name)
	}
}

// settled returns the last line of top after an order for parse has ended with err.
func settled(err error) string {
	var l live
	l.settle(outcome{order: top.Order{Verb: top.Suspend, Stage: "parse"}, err: err})
	lines := l.model.View(500, 24)
	return lines[len(lines)-1].String()
}

func TestTopSaysThatAChangeWithoutAnswerMayHaveBeenMade(t *testing.T) {
	t.Parallel()
	concurrency, err := topOf(t, func(w http.ResponseWriter, r *http.Request, a *tune.API) {
		if r.Method != http.MethodPatch {
			a.ServeHTTP(w, r)
			return
		}
		a.ServeHTTP(httptest.NewRecorder(), r)
		w.WriteHeader(http.StatusGatewayTimeout)
	}, "+q")
	assert.Equal(t, 2, concurrency)
	require.ErrorContains(t, err, "parse may have been changed")
	assert.Equal(t, ExitUnreachable, codeOf(err))

	assert.Regexp(t, "^parse may have been changed", settled(client.ErrUnreachable), "where the edge does not cut it off")
	assert.NotContains(t, settled(errors.Join(client.ErrUnreachable, client.ErrNotSent)), "may have")
}

func TestTopKeepsThePartsOfARefusalApart(t *testing.T) {
	t.Parallel()
	assert.Equal(t, "it is too soon; try again in 5s", settled(&api.Problem{Reason: api.TooSoon, Detail: "it is too soon", RetryWait: "4.058063664s"}))
	assert.Contains(t, settled(&api.Problem{Reason: api.TooSoon, RetryWait: "2562047h47m16.8s"}), "try again in 2562047h", "the longest wait is not rounded over the top")
}

func TestTopNamesTheCommandWhoseFlagsARefusalAdvises(t *testing.T) {
	t.Parallel()
	owned := outcome{order: top.Order{Verb: top.Resize, Stage: "parse", To: 8}, err: &api.Problem{Reason: api.Owned, Owner: &api.Owner{Kind: "lease"}}}
	assert.Contains(t, owned.refusal(), "with --hold 30m (flags of: sedactl set parse concurrency=8)")
	held := outcome{order: top.Order{Verb: top.Resume, Stage: "parse"}, err: &api.Problem{Reason: api.Conflict, Detail: "name it as holder"}}
	assert.Contains(t, held.refusal(), "with --holder (a flag of: sedactl resume parse)")
}
