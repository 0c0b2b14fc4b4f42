package bundle

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/pipes"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

const token = "a-token-that-nobody-may-see"

// program is a bus behind its API, which asks for a token, and beside profiles, in
// a bubble. One of its letters holds secrets.
type program struct {
	t      *testing.T
	bus    *bus.Bus
	mux    http.Handler
	serves atomic.Pointer[http.HandlerFunc] // what answers now; mux at first
	net    *pipes.Listener
	file   string // of the token
}

// answer lets h answer from now on.
func (p *program) answer(h http.HandlerFunc) { p.serves.Store(&h) }

func newProgram(t *testing.T) *program {
	t.Helper()
	b, err := bus.New(bus.Config{Name: "shop"})
	require.NoError(t, err)
	for _, name := range []string{"parse", "store"} {
		s, err := b.Stage(name, bus.StageConfig{})
		require.NoError(t, err)
		require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { return errors.New("no user jane.doe") }))
	}
	require.NoError(t, b.Start())
	s, _ := b.Lookup("parse")
	done := make(chan struct{})
	e := &bus.Envelope{Payload: "card 4111", Headers: []bus.Header{{Name: "session", Value: "cookie-77"}}, OnDone: func(bus.Result) { close(done) }}
	require.NoError(t, s.Publish(t.Context(), e))
	<-done

	p := &program{t: t, bus: b, net: pipes.Listen(), file: filepath.Join(t.TempDir(), "token")}
	require.NoError(t, os.WriteFile(p.file, []byte(token), 0o600))
	a, err := tune.New(b, tune.Options{Tokens: []tune.Token{{Name: "ann", Path: p.file, Role: tune.Read}}})
	require.NoError(t, err)
	mux := http.NewServeMux()
	mux.Handle("/", a)
	mux.HandleFunc("/debug/pprof/", func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, "profile "+r.URL.RequestURI()) })
	p.mux = mux
	p.answer(mux.ServeHTTP)
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { (*p.serves.Load())(w, r) })}
	go func() { _ = srv.Serve(p.net) }() // ends with the test
	t.Cleanup(func() {
		_ = srv.Close()
		a.Close()
		bustest.Drain(t, b)
	})
	return p
}

// collect returns the files of a bundle by name, without the folder of the archive.
func (p *program) collect(o Options) (files map[string]string, missing []string, err error) {
	c, err := client.New(client.Config{TokenFile: p.file, Dial: p.net.Dial})
	require.NoError(p.t, err)
	defer c.Close()
	o.Profiles, o.Profile, o.Doing, o.By = c, 10*time.Second, func(string) {}, "a test"
	o.Summary = func(s *api.Stages) string { return "of " + s.Bus.Name + "\n" }
	var out bytes.Buffer
	if missing, err = Write(p.t.Context(), c, &out, o); err != nil {
		assert.Zero(p.t, out.Len())
		return nil, nil, err
	}
	unpacked, err := gzip.NewReader(&out)
	require.NoError(p.t, err)
	files = map[string]string{}
	for r := tar.NewReader(unpacked); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files, missing, nil
		}
		require.NoError(p.t, err)
		text, err := io.ReadAll(r)
		require.NoError(p.t, err)
		_, name, _ := strings.Cut(h.Name, "/")
		files[name] = string(text)
	}
}

func TestHoldsNoSecretAndAllElse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newProgram(t)
		files, missing, err := p.collect(Options{})
		require.NoError(t, err)
		assert.Empty(t, missing)
		for name, text := range files {
			for _, secret := range []string{token, "4111", "cookie-77", "jane.doe"} {
				assert.NotContains(t, text, secret, name)
			}
			if name != "README.md" {
				assert.Contains(t, files["README.md"], "| "+name+" | ")
			}
		}
		assert.Contains(t, files["README.md"], "```\nof shop\n```")
		assert.Contains(t, files["letters.json"], `"error": "(16 bytes, left out)"`)
		assert.Contains(t, files["stages/store/recent.json"], `"points"`)
		assert.Equal(t, "profile /debug/pprof/profile?seconds=10", files["cpu.pprof"])

		files, _, err = p.collect(Options{Errors: true})
		require.NoError(t, err)
		assert.Contains(t, files["letters.json"], "no user jane.doe")
		assert.NotContains(t, files["letters.json"], "4111")
	})
}

// A server that stops answering takes neither what it said before nor the night.
func TestAServerThatStopsAnswering(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, begin := newProgram(t), time.Now()
		var asked atomic.Int64
		p.answer(func(w http.ResponseWriter, r *http.Request) {
			if asked.Add(1) > 5 && strings.HasPrefix(r.URL.Path, "/v1/") {
				<-r.Context().Done()
				return
			}
			p.mux.ServeHTTP(w, r)
		})
		files, missing, err := p.collect(Options{})
		require.NoError(t, err)
		assert.Less(t, time.Since(begin), 2*time.Minute)
		assert.Contains(t, files, "bus.json")
		assert.Contains(t, files, "goroutines.txt", "they say why")
		require.Len(t, missing, 3, "two that got no answer, and a line for the rest")
		for _, m := range missing {
			assert.Contains(t, files["README.md"], "- "+m+"\n")
		}
		assert.Contains(t, missing[0], "history.json: no answer within 10s")
	})
}

func TestAnInterruptLeavesNoArchiveThatSeemsWhole(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newProgram(t)
		c, err := client.New(client.Config{TokenFile: p.file, Dial: p.net.Dial})
		require.NoError(t, err)
		defer c.Close()
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		_, err = Write(ctx, c, io.Discard, Options{Profiles: c, Doing: func(string) { interrupt() }, Summary: func(*api.Stages) string { return "" }})
		require.ErrorIs(t, err, context.Canceled)
	})
}

func TestAnAPIThatNeverAnswers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newProgram(t)
		hangs := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
		p.answer(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, "/v1/") {
				hangs(w, r)
				return
			}
			p.mux.ServeHTTP(w, r)
		})
		files, missing, err := p.collect(Options{})
		require.NoError(t, err)
		assert.Len(t, files, 5, "the README and the profiles")
		assert.Len(t, missing, 2)

		p.answer(hangs)
		_, _, err = p.collect(Options{})
		require.ErrorIs(t, err, client.ErrUnreachable)

		p.answer(p.mux.ServeHTTP)
		require.NoError(t, os.WriteFile(p.file+"2", []byte("another"), 0o600))
		p.file += "2"
		_, _, err = p.collect(Options{})
		require.Error(t, err, "who may not look gets no archive that seems whole")
	})
}

// A shutdown that does not end is a reason to collect a bundle.
func TestABusThatIsNotReadySaysWhy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newProgram(t)
		_, err := p.bus.Shutdown(t.Context())
		require.NoError(t, err)
		files, missing, err := p.collect(Options{})
		require.NoError(t, err)
		assert.Empty(t, missing)
		assert.JSONEq(t, `{"ok":false,"reason":"the bus is closed"}`, files["ready.json"])
	})
}

// A server that has the API below a prefix may answer all other paths with its own page.
func TestAWebPageIsNoProfile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newProgram(t)
		p.answer(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, "/debug/") {
				_, _ = io.WriteString(w, "<!doctype html>\n<title>Shop</title>")
				return
			}
			p.mux.ServeHTTP(w, r)
		})
		files, missing, err := p.collect(Options{})
		require.NoError(t, err)
		require.Len(t, missing, 4)
		assert.Contains(t, missing[0], "goroutines.txt: http://127.0.0.1:7030 answers with a web page for /debug/pprof/goroutine")
		assert.NotContains(t, files, "heap.pprof")
	})
}

func TestNamesTheFilesOfAnotherRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, other := newProgram(t), newProgram(t)
		var warned []string
		o := Options{Warn: func(text string) { warned = append(warned, text) }}
		files, _, err := p.collect(o)
		require.NoError(t, err)
		require.Empty(t, warned)
		require.NotContains(t, files["README.md"], "another run")

		p.answer(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/letters" || r.URL.Path == "/v1/stages/store" {
				other.mux.ServeHTTP(w, r)
				return
			}
			p.mux.ServeHTTP(w, r)
		})
		files, missing, err := p.collect(o)
		require.NoError(t, err)
		require.Empty(t, missing)
		require.Len(t, warned, 1)
		require.Contains(t, warned[0], "several replicas")
		require.Contains(t, files["README.md"], "several replicas):\n\n- letters.json\n- stages/store/stage.json\n\n")
	})
}
