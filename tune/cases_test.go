package tune_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

// Tests named TestBnnn_... stand for the rows of docs/cases.md.

// endless is a body that never ends and counts what is read of it.
type endless struct{ read int }

func (e *endless) Read(p []byte) (int, error) { e.read += len(p); return len(p), nil }

func TestB047_OnlyAChangeStartsTheCoolDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{Bounds: map[string]tune.Bound{"concurrency": {Interval: time.Minute}}})
		set := func(n int) int {
			return do(a, "PATCH", "/v1/stages/parse", write("a", fmt.Sprintf(`{"concurrency":%d}`, n), "")).Code
		}
		require.Equal(t, 200, set(8))
		changed := time.Now()
		for i := range 20 {
			time.Sleep(time.Second / 2)
			require.Equal(t, 200, do(a, "GET", "/v1/stages/parse", "").Code)
			require.Equal(t, 200, set(8), "equal: nothing to wait for")
			if i%2 == 0 {
				require.Equal(t, 429, set(4))
			}
		}
		time.Sleep(time.Until(changed.Add(time.Minute - time.Second)))
		require.Equal(t, 429, set(4))
		time.Sleep(time.Second)
		require.Equal(t, 200, set(4), "a minute after the change, whoever looked meanwhile")
	})
}

func TestB068_AnOpenPortGivesLittleAway(t *testing.T) {
	b := newBus(t)
	a, err := tune.New(b, tune.Options{})
	require.NoError(t, err)
	defer a.Close()
	for _, path := range []string{"/debug/pprof/", "/debug/vars", "/metrics", "/v1", "/v1/"} {
		problemOf(t, do(a, "GET", path, ""), 404, api.NotFound)
	}
	for _, o := range operations() {
		if o[0] != "GET" {
			problemOf(t, do(a, o[0], o[1], o[2]), 403, api.Forbidden)
		}
	}
	open := newAPI(t, b, tune.Options{})
	body := &endless{}
	r := httptest.NewRequestWithContext(t.Context(), "PATCH", "http://localhost/v1/stages/parse", io.NopCloser(body))
	r.Header.Set("Content-Type", api.TypeJSON)
	w := httptest.NewRecorder()
	open.ServeHTTP(w, r)
	problemOf(t, w, 413, api.TooLarge)
	require.Less(t, body.read, 1<<20)
}

func TestB068_ProbesReachNothingElse(t *testing.T) {
	b := newBus(t)
	s, _ := b.Lookup("parse")
	before, settings := s.Config(), b.Config()
	srv := httptest.NewServer(tune.Health(b))
	defer srv.Close()
	for _, o := range operations() {
		r, err := http.NewRequestWithContext(t.Context(), o[0], srv.URL+o[1], strings.NewReader(o[2]))
		require.NoError(t, err)
		r.Header.Set("Content-Type", api.TypeJSON)
		res, err := srv.Client().Do(r)
		require.NoError(t, err)
		require.NoError(t, res.Body.Close())
		want := 404
		if o[1] == "/healthz" || o[1] == "/readyz" {
			want = 200
		}
		require.Equal(t, want, res.StatusCode, o)
	}
	require.Equal(t, before, s.Config())
	require.Equal(t, settings.MaxHandlers, b.Config().MaxHandlers)
	require.Empty(t, b.Holds())
}

func TestB069_NoAnswerShowsASecret(t *testing.T) {
	b := newBus(t)
	s, _ := b.Lookup("parse")
	require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: "s3cret", Key: "s3cret", Headers: []bus.Header{{Name: "auth", Value: "s3cret"}}}))
	path := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(path, []byte("s3cret-0123456789"), 0o600))
	var audit strings.Builder
	a := newAPI(t, b, tune.Options{
		Tokens: []tune.Token{{Name: "ops", Path: path, Role: tune.Write}}, Payloads: []string{"ops"},
		Audit: func(e api.Entry) { fmt.Fprintln(&audit, e) },
	})
	content := fmt.Sprintf("/v1/letters/%d/content", b.Letters().List(bus.LetterFilter{})[0].ID)
	for _, o := range append(operations(), [3]string{"GET", content}) {
		for _, token := range []string{"s3cret-0123456789", "s3cret-wrong"} {
			w := do(a, o[0], o[1], o[2], "Authorization", "Bearer "+token)
			require.NotContains(t, fmt.Sprint(w.Header(), w.Body), "s3cret", o)
		}
	}
	require.NotContains(t, audit.String(), "s3cret")
}

func TestB070_NamesArePartsOfNoPath(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	for _, name := range []string{"..%2fx", "a%2fb", "a%5cb", "..", ".", "x%00y", strings.Repeat("a", 300), "CON", "%F0%9F%98%80", "parse%20"} {
		w := do(a, "GET", "/v1/stages/"+name, "")
		problemOf(t, w, 404, api.NotFound)
		require.Empty(t, w.Header().Get("Location"))
	}
}

func TestB071_WhatZeroMeans(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	s, _ := b.Lookup("parse")
	for _, name := range []string{"capacity", "concurrency", "retry_max_attempts"} {
		set := func(v string) *httptest.ResponseRecorder {
			return do(a, "PATCH", "/v1/stages/parse", write("a", `{"`+name+`":`+v+`}`, ""))
		}
		require.Equal(t, 200, set("0").Code, "the default, as in Go")
		require.Contains(t, problemOf(t, set("-1"), 422, api.Invalid).Detail, "-1")
		for _, v := range []string{"2147483648", `"8"`, "NaN", "1e3"} {
			require.NotEmpty(t, problemOf(t, set(v), 400, api.Invalid).Detail, v)
		}
	}
	for name, bad := range map[string][]string{
		"batch":           {"-1", "65", `"8"`, "NaN"},
		"hop_timeout":     {`"-1s"`, `"soon"`, `"9999999h"`, "NaN"},
		"handler_timeout": {`"-1s"`, `"soon"`, `"9999999h"`, "NaN"},
		"retry_base":      {`"-1s"`, `"soon"`, `"9999999h"`, "NaN"},
	} {
		before := s.Config()
		for _, v := range bad {
			w := do(a, "PATCH", "/v1/stages/parse", write("a", `{"`+name+`":`+v+`}`, ""))
			require.Contains(t, []int{400, 422}, w.Code, "%s %s", name, v)
			if v != "NaN" { // which is no JSON
				field := "(?i)" + strings.ReplaceAll(name, "_", ".*") // the bus names it as Go does
				require.Regexp(t, field, w.Body.String())
			}
		}
		require.Equal(t, before, s.Config(), name)
	}
	c := s.Config()
	require.Equal(t, []int{1024, 1, 1}, []int{c.Capacity, c.Concurrency, c.Retry.MaxAttempts})
}

func TestB095_OverloadIsReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		s, _ := b.Lookup("parse")
		require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { time.Sleep(time.Second); return nil }))
		refused := 0
		for range 600 { // a minute of ten times too much
			if s.TryPublish(&bus.Envelope{}) != nil {
				refused++
			}
			time.Sleep(time.Second / 10)
		}
		require.Greater(t, refused, 300)
		starved, err := b.Stage("store", bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: 3}})
		require.NoError(t, err)
		var p [2]*bus.Producer
		for i := range p {
			p[i], err = starved.NewProducer(bus.ProducerConfig{})
			require.NoError(t, err)
		}
		require.NoError(t, p[0].Acquire(t.Context(), 3))
		require.ErrorIs(t, p[1].TryAcquire(1), bus.ErrNoCredit)
		for _, path := range []string{"/healthz", "/readyz"} {
			require.Equal(t, 200, do(a, "GET", path, "").Code)
		}
		done := make(chan struct{})
		go func() { defer close(done); _, _ = b.Shutdown(context.Background()) }()
		synctest.Wait()
		require.Equal(t, 200, do(a, "GET", "/healthz", "").Code)
		require.Equal(t, 503, do(a, "GET", "/readyz", "").Code, "it drains")
		<-done
		var st bus.Stats
		b.ReadStats(&st)
		require.NoError(t, st.Check())
	})
}

func TestB009_ManyAPIsLeaveNothingBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // which fails if a goroutine is left
		for range 50 {
			b, err := bus.New(bus.Config{})
			require.NoError(t, err)
			require.NoError(t, b.Start())
			a, err := tune.New(b, tune.Options{Open: true})
			require.NoError(t, err)
			next := events(t.Context(), a)
			_, err = next()
			require.NoError(t, err)
			require.Equal(t, 200, do(a, "PATCH", "/v1/bus", write("a", `{"max_handlers":3}`, `,"lease":"1h"`)).Code)
			a.Close()
			require.NoError(t, b.Close())
		}
	})
}
