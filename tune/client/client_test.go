package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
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
	"github.com/sedabus/seda/internal/pipes"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

// newBus returns a bus whose stage parse turns payloads above 2 into dead letters.
func newBus(tb testing.TB) *bus.Bus {
	tb.Helper()
	b, err := bus.New(bus.Config{Name: "shop", NewShedder: shedder.Default})
	require.NoError(tb, err)
	s, err := b.Stage("parse", bus.StageConfig{Capacity: 64, Full: bus.Reject})
	require.NoError(tb, err)
	require.NoError(tb, s.Handle(func(_ context.Context, e *bus.Envelope) error {
		if n, _ := e.Payload.(int); n > 2 {
			return bus.DeadLetter("too large")
		}
		return nil
	}))
	require.NoError(tb, b.Start())
	tb.Cleanup(func() {
		_, err := b.Shutdown(context.WithoutCancel(tb.Context()))
		require.NoError(tb, err)
		var s bus.Stats
		b.ReadStats(&s)
		require.NoError(tb, s.Check())
	})
	return b
}

func newAPI(tb testing.TB, b *bus.Bus, o tune.Options) *tune.API {
	tb.Helper()
	o.Open = len(o.Tokens) == 0
	a, err := tune.New(b, o)
	require.NoError(tb, err)
	tb.Cleanup(a.Close)
	return a
}

// serve serves h to a client, both in the bubble of the test.
func serve(t *testing.T, h http.Handler, cfg client.Config) (*client.Client, *http.Server) {
	t.Helper()
	ln := pipes.Listen()
	srv := &http.Server{Handler: h}
	go func() { _ = srv.Serve(ln) }() // ends with Close
	cfg.Dial = ln.Dial
	c, err := client.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() {
		c.Close()
		_ = srv.Close()
	})
	return c, srv
}

func person(settings string) *api.Write {
	w := &api.Write{Actor: "ann", Reason: "test"}
	if err := json.Unmarshal([]byte(settings), &w.Settings); err != nil {
		panic(err)
	}
	return w
}

func TestReadsAndWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		c, _ := serve(t, newAPI(t, b, tune.Options{}), client.Config{})
		ctx := t.Context()
		s, _ := b.Lookup("parse")

		now, err := c.Settings(ctx, "stages/parse")
		require.NoError(t, err)
		got, err := c.Write(ctx, now.Resource, now.Version, person(`{"concurrency":8}`))
		require.NoError(t, err)
		assert.Equal(t, []api.Change{{Setting: "concurrency", From: json.RawMessage("1"), To: json.RawMessage("8")}}, got.Changes)
		assert.Equal(t, 8, s.Config().Concurrency, "it is in force")

		_, err = c.Write(ctx, now.Resource, now.Version, person(`{"concurrency":9}`))
		p, ok := errors.AsType[*api.Problem](err)
		require.True(t, ok, err)
		assert.Equal(t, api.Stale, p.Reason)
		assert.Equal(t, 8, s.Config().Concurrency)

		holds, err := c.Suspend(ctx, "parse", &api.HoldRequest{Actor: "ann", Reason: "look"})
		require.NoError(t, err)
		require.Len(t, holds, 1)
		holds, err = c.ResumeStage(ctx, "parse", &api.HoldRequest{Actor: "ann", Reason: "done"})
		require.NoError(t, err)
		assert.Empty(t, holds)

		for n := range 5 {
			require.NoError(t, s.Publish(ctx, &bus.Envelope{Payload: n}))
		}
		synctest.Wait()
		page, err := c.Letters(ctx, client.LettersFilter{Stage: "parse", Limit: 1})
		require.NoError(t, err)
		require.Len(t, page.Letters, 1)
		page, err = c.Letters(ctx, client.LettersFilter{After: page.Next})
		require.NoError(t, err)
		require.Len(t, page.Letters, 1)
		letter, err := c.Letter(ctx, page.Letters[0].ID)
		require.NoError(t, err)
		assert.Equal(t, "int", letter.Payload)
		done, err := c.Purge(ctx, &api.LettersRequest{Actor: "ann", Reason: "test"})
		require.NoError(t, err)
		assert.Equal(t, 2, done.Purged)

		log, err := c.History(ctx, 0, 0)
		require.NoError(t, err)
		require.Len(t, log.Entries, 4)
		log, err = c.History(ctx, 1, 2)
		require.NoError(t, err)
		require.Len(t, log.Entries, 2)
		assert.Equal(t, "suspend", log.Entries[0].Action)
	})
}

func TestNotReadyIsAnAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bus.New(bus.Config{})
		require.NoError(t, err)
		defer b.Close() //nolint:errcheck // nothing was published
		c, _ := serve(t, newAPI(t, b, tune.Options{}), client.Config{})
		h, err := c.Ready(t.Context())
		require.NoError(t, err)
		assert.False(t, h.OK)
		assert.Equal(t, "the bus has not been started", h.Reason)
		h, err = c.Alive(t.Context())
		require.NoError(t, err)
		assert.True(t, h.OK)
	})
}

// lossy swallows the first answers of h, after the work was done.
func lossy(h http.Handler, lost int32) (http.Handler, *atomic.Int32) {
	seen := &atomic.Int32{}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if seen.Add(1) > lost {
			h.ServeHTTP(w, r)
			return
		}
		h.ServeHTTP(httptest.NewRecorder(), r)
		panic(http.ErrAbortHandler)
	}), seen
}

func TestWhatIsRepeatedIsDoneOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		h, seen := lossy(newAPI(t, b, tune.Options{}), 2)
		c, _ := serveAwake(t, h, client.Config{})
		begin := time.Now()
		got, err := c.Write(t.Context(), "stages/parse", 0, person(`{"concurrency":8}`))
		require.NoError(t, err)
		assert.Len(t, got.Changes, 1, "the answer of the first attempt")
		assert.EqualValues(t, 3, seen.Load())
		assert.Equal(t, 300*time.Millisecond, time.Since(begin), "100 ms, then 200 ms")
		log, err := c.History(t.Context(), 0, 0)
		require.NoError(t, err)
		assert.Len(t, log.Entries, 1)
	})
}

func TestGivesUpAfterTheAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, seen := lossy(newAPI(t, newBus(t), tune.Options{}), 99)
		c, srv := serve(t, h, client.Config{Attempts: 2})
		_, err := c.Stages(t.Context())
		require.ErrorIs(t, err, client.ErrUnreachable)
		assert.EqualValues(t, 2, seen.Load())
		_ = srv.Close()
		_, err = c.Stages(t.Context())
		require.EqualError(t, err, "client: no answer from http://127.0.0.1:7030: connection refused")
	})
}

func TestAServerThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := serve(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }), client.Config{Timeout: time.Second, Attempts: 1})
		begin := time.Now()
		_, err := c.Stages(t.Context())
		require.EqualError(t, err, "client: no answer within 1s from http://127.0.0.1:7030")
		assert.Equal(t, time.Second, time.Since(begin))

		mine := errors.New("enough")
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Millisecond, func() { cancel(mine) })
		_, err = c.Stages(ctx)
		require.ErrorIs(t, err, mine, "the caller's own reason")
	})
}

func TestComesAgainWhenAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := serve(t, newAPI(t, newBus(t), tune.Options{WritesPerSecond: 1}), client.Config{})
		begin := time.Now()
		for n := range 4 { // a burst of two is free
			_, err := c.Write(t.Context(), "stages/parse", 0, person(`{"concurrency":`+string(rune('2'+n))+`}`))
			require.NoError(t, err)
		}
		assert.Equal(t, 2*time.Second, time.Since(begin))
	})
}

func TestProblemsThatWaitingDoesNotMendAreNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, seen := lossy(newAPI(t, newBus(t), tune.Options{}), 0)
		c, _ := serveAwake(t, h, client.Config{})
		for name, call := range map[api.Reason]func() error{
			api.NotFound: func() error { _, err := c.Stage(t.Context(), "nowhere"); return err },
			api.Invalid:  func() error { _, err := c.Write(t.Context(), "bus", 0, person(`{"x":1}`)); return err },
		} {
			seen.Store(0)
			p, ok := errors.AsType[*api.Problem](call())
			require.True(t, ok)
			assert.Equal(t, name, p.Reason)
			assert.EqualValues(t, 1, seen.Load())
		}
	})
}

func TestOtherServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answer := func(status int, kind, body string) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", kind)
				w.Header().Set("Location", "https://elsewhere.example/")
				w.WriteHeader(status)
				_, _ = w.Write([]byte(body))
			})
		}
		for name, c := range map[string]struct {
			h    http.Handler
			want error
		}{
			"a page":         {answer(200, "text/html", "<p>"), client.ErrNotAPI},
			"a redirect":     {answer(302, "text/html", ""), client.ErrNotAPI},
			"a foreign 404":  {answer(404, "text/plain", "404"), client.ErrNotAPI},
			"no JSON":        {answer(200, api.TypeJSON, "{"), client.ErrNotAPI},
			"another form":   {answer(200, api.TypeJSON, `{"stages":7}`), client.ErrNotAPI},
			"a bad problem":  {answer(500, api.TypeProblem, "7"), client.ErrNotAPI},
			"a foreign one":  {answer(400, api.TypeProblem, `{"title":"no"}`), client.ErrNotAPI},
			"a proxy's 502":  {answer(502, "text/html", "<p>"), client.ErrUnreachable},
			"an empty place": {newAPI(t, newBus(t), tune.Options{}), errors.ErrUnsupported},
		} {
			cl, _ := serve(t, c.h, client.Config{Server: "http://localhost/prefix"})
			_, err := cl.Stages(t.Context())
			require.ErrorIs(t, err, c.want, name)
			assert.NotContains(t, err.Error(), "<p>")
		}
	})
}

func TestTokenFileIsReadEachTime(t *testing.T) {
	dir := t.TempDir()
	good, mine := filepath.Join(dir, "good"), filepath.Join(dir, "mine")
	require.NoError(t, os.WriteFile(good, []byte("correct-horse-battery\n"), 0o600))
	require.NoError(t, os.WriteFile(mine, []byte("a-token-that-is-wrong\n"), 0o600))
	synctest.Test(t, func(t *testing.T) {
		c, _ := serve(t, newAPI(t, newBus(t), tune.Options{Tokens: []tune.Token{{Name: "ann", Path: good, Role: tune.Read}}}), client.Config{TokenFile: mine})
		_, err := c.Stages(t.Context())
		p, ok := errors.AsType[*api.Problem](err)
		require.True(t, ok, err)
		assert.Equal(t, api.Unauthorized, p.Reason)
		require.NoError(t, os.WriteFile(mine, []byte("  correct-horse-battery"), 0o600))
		_, err = c.Stages(t.Context())
		require.NoError(t, err)

		for _, text := range []string{"", "two secret tokens", "secret\x01"} {
			require.NoError(t, os.WriteFile(mine, []byte(text), 0o600))
			_, err = c.Stages(t.Context())
			require.ErrorIs(t, err, client.ErrInvalid)
			assert.NotContains(t, err.Error(), "secret")
		}
		require.NoError(t, os.Remove(mine))
		_, err = c.Stages(t.Context())
		require.ErrorIs(t, err, os.ErrNotExist)
	})
}

func TestSocketAndTLS(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	mux := http.NewServeMux()
	mux.Handle("/seda/", http.StripPrefix("/seda", a))
	path := filepath.Join(t.TempDir(), "s")
	ln, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", path)
	require.NoError(t, err)
	local := &httptest.Server{Listener: ln, Config: &http.Server{Handler: mux}}
	local.Start()
	defer local.Close()
	secure := httptest.NewTLSServer(mux)
	defer secure.Close()
	roots := x509.NewCertPool()
	roots.AddCert(secure.Certificate())

	t.Chdir(filepath.Dir(path))
	for _, cfg := range []client.Config{
		{Server: "unix:" + path + ":/seda"},
		{Server: "unix:s:/seda"},
		{Server: "unix:./s:/seda"},
		{Server: "unix://" + path + ":/seda/"},
		{Server: secure.URL + "/seda", TLS: &tls.Config{RootCAs: roots}},
	} {
		c, err := client.New(cfg)
		require.NoError(t, err)
		s, err := c.Stages(t.Context())
		require.NoError(t, err)
		assert.Equal(t, "shop", s.Bus.Name)
		c.Close()
	}
	c, err := client.New(client.Config{Server: secure.URL, Attempts: 1})
	require.NoError(t, err)
	_, err = c.Stages(t.Context())
	require.ErrorIs(t, err, client.ErrUnreachable, "a certificate of nobody that is trusted")
	require.ErrorContains(t, err, "x509")
}

func TestFaultsOfTheConfiguration(t *testing.T) {
	for server, want := range map[string]string{
		"localhost:7030":         "must begin with",
		"ftp://h":                "must begin with",
		"http://":                "must begin with",
		"unix:":                  "needs the path of a socket",
		"http://a:secret@h":      `"http://...@h": must not hold a password`,
		"http://a:secret@h:port": "must begin with",
		"http://h/?token=x":      "query",
		"http://h/#/stage/pay":   "fragment",
		"unix://":                "needs the path of a socket",
	} {
		_, err := client.New(client.Config{Server: server})
		require.ErrorIs(t, err, client.ErrInvalid, server)
		require.ErrorContains(t, err, want)
		assert.NotContains(t, err.Error(), "secret")
	}
	_, err := client.New(client.Config{Server: "x", Timeout: -1, Attempts: -1})
	assert.Len(t, strings.Split(err.Error(), "\n"), 3)
}

func TestNamesCannotLeadElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := serve(t, newAPI(t, newBus(t), tune.Options{}), client.Config{})
		for _, name := range []string{"", ".", "..", "a/b", "../bus"} {
			_, err := c.Stage(t.Context(), name)
			require.ErrorIs(t, err, client.ErrInvalid, name)
		}
		for _, name := range []string{"", "stages//credit", "stages/../bus", "/bus"} {
			_, err := c.Settings(t.Context(), name)
			require.ErrorIs(t, err, client.ErrInvalid, name)
		}
		for _, name := range []string{"a b", "a?x=1", "a%2fb", "ä\x00", "*"} {
			_, err := c.Stage(t.Context(), name)
			p, ok := errors.AsType[*api.Problem](err)
			require.True(t, ok, err)
			assert.Equal(t, api.NotFound, p.Reason, name)
		}
	})
}

// Both may have been kept in a file, and come with the end of their line.
func TestAnIDOrARunThatNoHeaderCanCarryIsNoOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := serve(t, newAPI(t, newBus(t), tune.Options{}), client.Config{})
		_, err := c.Write(client.OnlyAt(t.Context(), "RUN\n"), "stages/parse", 0, person(`{"concurrency":2}`))
		require.NotErrorIs(t, err, client.ErrUnreachable, "the write is not in doubt")
		require.ErrorIs(t, err, client.ErrInvalid)
		n := 0
		for _, err := range c.Events(t.Context(), "3\n") {
			require.ErrorIs(t, err, client.ErrInvalid)
			n++
			require.Equal(t, 1, n, "a new stream would be no better")
		}
		assert.Equal(t, 1, n)
	})
}

func TestFetchReadsBesideTheAPI(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mux := http.NewServeMux()
		mux.Handle("/seda/", http.StripPrefix("/seda", newAPI(t, newBus(t), tune.Options{})))
		mux.HandleFunc("/debug/x", func(w http.ResponseWriter, r *http.Request) { _, _ = w.Write([]byte(r.URL.RawQuery)) })
		c, _ := serve(t, mux, client.Config{Server: "http://localhost/seda"})
		_, err := c.Stages(t.Context())
		require.NoError(t, err)
		var got strings.Builder
		require.NoError(t, c.Fetch(t.Context(), "/debug/x?seconds=1", &got))
		assert.Equal(t, "seconds=1", got.String())
		require.ErrorIs(t, c.Fetch(t.Context(), "/debug/y", &got), client.ErrNotAPI)
		for _, path := range []string{"", "x", "http://elsewhere.example/x", "//elsewhere.example/x", "file:///x", "/%"} {
			require.ErrorIs(t, c.Fetch(t.Context(), path, &got), client.ErrInvalid, "the token stays here")
		}
	})
}

// A proxy that leads a prefix to the API may lead other paths to other programs.
func TestTheTokenStaysBelowThePrefix(t *testing.T) {
	const token = "a-token-for-this-program"
	file := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(file, []byte(token), 0o600))
	echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = w.Write([]byte(r.Header.Get("Authorization"))) })
	refuse := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) })
	for _, c := range []struct {
		prefix, path string
		sent         bool
	}{
		{"", "/debug/x", true},
		{"/seda", "/seda/debug/x", true},
		{"/seda/", "/seda", true},
		{"/seda", "/debug/x", false},
		{"/seda", "/seda-other/x", false},
		{"/seda", "/seda/../debug/x", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			to, _ := serve(t, echo, client.Config{Server: "http://localhost" + c.prefix, TokenFile: file})
			var got strings.Builder
			require.NoError(t, to.Fetch(t.Context(), c.path, &got))
			assert.Equal(t, c.sent, strings.Contains(got.String(), token), "%+v", c)
			to, _ = serve(t, refuse, client.Config{Server: "http://localhost" + c.prefix, TokenFile: file})
			err := to.Fetch(t.Context(), c.path, &got)
			require.ErrorContains(t, err, "401")
			assert.Equal(t, !c.sent, strings.Contains(err.Error(), "no token is sent outside /seda"), "%+v: %v", c, err)
		})
	}
}

// The server counts a request against the rate before it looks at its Idempotency-Key.
func TestARefusalOfTheRepetitionDoesNotSayThatNothingWasDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{WritesPerSecond: .1})
		var asked atomic.Int32
		c, _ := serveAwake(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if asked.Add(1) > 1 {
				a.ServeHTTP(w, r)
				return
			}
			a.ServeHTTP(httptest.NewRecorder(), r)
			w.WriteHeader(http.StatusBadGateway)
		}), client.Config{})
		_, err := c.Write(t.Context(), "stages/parse", 0, person(`{"concurrency":4}`))
		s, _ := b.Lookup("parse")
		require.Equal(t, 4, s.Config().Concurrency)
		require.ErrorIs(t, err, client.ErrUnreachable)
		require.ErrorContains(t, err, "too many writes")
	})
}

// cable is a connection that can be pulled: nothing comes through from then on, and nobody is told.
type cable struct {
	net.Conn
	pulled atomic.Bool
}

func (c *cable) Write(p []byte) (int, error) {
	if c.pulled.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// With HTTP/2 a request that is given up leaves its connection to the next one.
func TestAConnectionThatDiedInSilenceIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ln := pipes.Listen()
		srv := &httptest.Server{Listener: ln, EnableHTTP2: true, Config: &http.Server{Handler: newAPI(t, newBus(t), tune.Options{})}}
		srv.StartTLS()
		defer srv.Close()
		var last atomic.Pointer[cable]
		c, err := client.New(client.Config{
			Server: "https://127.0.0.1", Attempts: 1,
			TLS: &tls.Config{InsecureSkipVerify: true},
			Dial: func(ctx context.Context) (net.Conn, error) {
				conn, err := ln.Dial(ctx)
				last.Store(&cable{Conn: conn})
				return last.Load(), err
			},
		})
		require.NoError(t, err)
		defer c.Close()
		_, err = c.Stages(t.Context())
		require.NoError(t, err)
		synctest.Wait()
		last.Load().pulled.Store(true)
		for range 4 {
			_, _ = c.Stages(t.Context()) // until it is found out
			synctest.Wait()
		}
		_, err = c.Stages(t.Context())
		require.NoError(t, err)
	})
}

func TestATokenThatIsGoneAtTheRepetitionDoesNotSayThatNothingWasDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		token := filepath.Join(t.TempDir(), "token")
		require.NoError(t, os.WriteFile(token, []byte("first-0123456789"), 0o600))
		c, _ := serveAwake(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			assert.NoError(t, os.Truncate(token, 0)) // as who writes another one begins
			w.WriteHeader(http.StatusBadGateway)
		}), client.Config{TokenFile: token})
		_, err := c.Write(t.Context(), "stages/parse", 0, person(`{"concurrency":4}`))
		require.ErrorIs(t, err, client.ErrUnreachable)
		require.NotErrorIs(t, err, client.ErrInvalid)
	})
}

// A proxy limits the rate, or has no route any more to a program that has stopped answering.
func TestAPageOfAProxyAtTheRepetitionLeavesAWriteInDoubt(t *testing.T) {
	for _, status := range []int{http.StatusTooManyRequests, http.StatusNotFound} {
		synctest.Test(t, func(t *testing.T) {
			var asked atomic.Int32
			c, _ := serveAwake(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if asked.Add(1) > 1 {
					http.Error(w, "no", status)
					return
				}
				w.WriteHeader(http.StatusGatewayTimeout)
			}), client.Config{})
			_, err := c.Write(t.Context(), "stages/parse", 0, person(`{"concurrency":4}`))
			require.ErrorIs(t, err, client.ErrUnreachable)
			require.ErrorContains(t, err, http.StatusText(status))
		})
	}
}

func TestAProxyThatRefusesIsNoWrongAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, status := range []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests} {
			c, _ := serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "no", status) }), client.Config{})
			_, err := c.Stages(t.Context())
			require.ErrorIs(t, err, client.ErrNotAPI)
			require.ErrorContains(t, err, "if the address is right, a proxy before it refuses")
		}
	})
}

// net/http sends a request with an Idempotency-Key again by itself if a connection that was used before
// breaks, and tells only of that repetition. The commands of sedactl read before they write.
func TestAWriteWhoseUsedConnectionBreaksIsInDoubt(t *testing.T) {
	for attempts := 1; attempts <= 2; attempts++ {
		for _, method := range []string{http.MethodPatch, http.MethodDelete} {
			synctest.Test(t, func(t *testing.T) {
				var asked atomic.Int32
				c, _ := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					switch {
					case r.Method == http.MethodGet:
						w.Header().Set("Content-Type", api.TypeJSON)
						_, _ = w.Write([]byte(`{"settings":{}}`))
					case asked.Add(1) == 1:
						panic(http.ErrAbortHandler)
					default:
						w.Header().Set("Content-Type", api.TypeProblem)
						w.WriteHeader(http.StatusUnauthorized)
						_, _ = w.Write([]byte(`{"reason":"unauthorized"}`))
					}
				}), client.Config{Attempts: attempts})
				_, err := c.Settings(t.Context(), "stages/parse")
				require.NoError(t, err)
				synctest.Wait()
				if method == http.MethodPatch {
					_, err = c.Write(t.Context(), "stages/parse", 0, person(`{"concurrency":4}`))
				} else {
					err = c.Cancel(t.Context(), "parse", "1", "ann", "test")
				}
				assert.ErrorIs(t, err, client.ErrUnreachable, method)
				assert.EqualValues(t, attempts, asked.Load(), method)
			})
		}
	}
}
