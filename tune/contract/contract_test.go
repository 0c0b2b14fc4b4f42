package contract

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/tune"
)

// program is a bus with something to see at every path: a letter, an envelope in
// a handler, and work that flowed.
func program(t *testing.T) (a *tune.API, letter, inFlight string) {
	t.Helper()
	b, err := bus.New(bus.Config{Name: "demo", NewShedder: shedder.Default})
	require.NoError(t, err)
	began, end := make(chan uint64, 1), make(chan struct{})
	for name, h := range map[string]bus.Handler{
		"parse": func(_ context.Context, e *bus.Envelope) error { began <- e.ID(); <-end; return nil },
		"bad":   func(context.Context, *bus.Envelope) error { return bus.DeadLetter("broken") },
	} {
		s, err := b.Stage(name, bus.StageConfig{})
		require.NoError(t, err)
		require.NoError(t, s.Handle(h))
	}
	require.NoError(t, b.Start())
	require.NoError(t, b.Publish(t.Context(), "parse", &bus.Envelope{}))
	bad, _ := b.Lookup("bad")
	r, err := bad.Call(t.Context(), &bus.Envelope{Payload: "x", Headers: []bus.Header{{Name: "a", Value: "b"}}})
	require.NoError(t, err)
	a, err = tune.New(b, tune.Options{
		Open: true, Bounds: map[string]tune.Bound{"concurrency": {Max: 9}},
		Reveal: func(l bus.Letter) (any, map[string]string) { return l.Envelope.Payload, map[string]string{"a": "b"} },
	})
	require.NoError(t, err)
	t.Cleanup(func() {
		a.Close()
		close(end)
		_, err := b.Shutdown(context.Background())
		require.NoError(t, err)
		var st bus.Stats
		b.ReadStats(&st)
		require.NoError(t, st.Check())
	})
	return a, strconv.FormatUint(r.ID, 10), strconv.FormatUint(<-began, 10)
}

// untilStats ends a stream when it has sent statistics.
type untilStats struct {
	*httptest.ResponseRecorder
	end context.CancelFunc
}

func (u untilStats) Flush() {
	if strings.Contains(u.Body.String(), "event: stats") {
		u.end()
	}
}

// description is openapi.json as the server sends it.
type description struct {
	*jsonschema.Compiler

	paths map[string]any
}

func describe(t *testing.T, text string) description {
	t.Helper()
	doc, err := jsonschema.UnmarshalJSON(strings.NewReader(text))
	require.NoError(t, err)
	c := jsonschema.NewCompiler()
	c.AssertFormat()
	require.NoError(t, c.AddResource("openapi.json", doc))
	paths, ok := doc.(map[string]any)["paths"].(map[string]any)
	require.True(t, ok)
	return description{c, paths}
}

// holds checks that text is what the schema at the place in the description says.
func (d description) holds(t *testing.T, text string, at ...string) {
	t.Helper()
	var pointer strings.Builder
	pointer.WriteString("openapi.json#")
	for _, s := range at {
		pointer.WriteString("/" + strings.NewReplacer("~", "~0", "/", "~1", "{", "%7B", "}", "%7D").Replace(s))
	}
	schema, err := d.Compile(pointer.String())
	require.NoError(t, err)
	v, err := jsonschema.UnmarshalJSON(strings.NewReader(text))
	require.NoError(t, err, text)
	require.NoError(t, schema.Validate(v), "%s: %s", at, text)
}

// names checks that the place below the paths has the headers that were sent, but for those
// that are for proxies and browsers, and requires no other.
func (d description) names(t *testing.T, sent http.Header, at ...string) {
	t.Helper()
	described := d.paths
	for _, s := range at {
		described, _ = described[s].(map[string]any)
	}
	rest := sent.Clone()
	for name, h := range described {
		if h.(map[string]any)["required"] == true {
			require.NotEmpty(t, sent.Get(name), "%s: %s", at, name)
		}
		rest.Del(name)
	}
	for _, name := range []string{"Content-Type", "Content-Length", "Cache-Control", "X-Content-Type-Options", "X-Accel-Buffering"} {
		rest.Del(name)
	}
	require.Empty(t, rest, "%s", at)
}

func TestTheServerKeepsToItsDescription(t *testing.T) {
	a, letter, inFlight := program(t)
	send := func(method, path, body string) *httptest.ResponseRecorder {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		r := httptest.NewRequestWithContext(ctx, method, "http://localhost"+path, strings.NewReader(body))
		r.Header.Set("Content-Type", "application/json")
		w := httptest.NewRecorder()
		a.ServeHTTP(untilStats{w, cancel}, r)
		return w
	}
	d := describe(t, send("GET", "/openapi.json", "").Body.String())
	signed := `{"actor":"a","reason":"r"}`
	set := func(settings string) string {
		return `{"actor":"a","reason":"r","lease":"30s","settings":` + settings + `}`
	}
	bodies := map[string]string{
		"/v1/bus": set(`{"max_handlers":9,"shedding":"off"}`), "/v1/bus/pause": `{"actor":"a","reason":"r","lease":"30s"}`, "/v1/bus/resume": signed,
		"/v1/stages/{name}": set(`{"concurrency":3}`), "/v1/stages/{name}/credit": set(`{"window":5}`), "/v1/stages/{name}/shedder": set(`{"mode":"off"}`),
		"/v1/stages/{name}/suspend": `{"actor":"a","reason":"r","for":"1h"}`, "/v1/stages/{name}/resume": signed,
		"/v1/letters/redrive": `{"actor":"a","reason":"r","limit":1,"delay":"1ms"}`, "/v1/letters/purge": signed,
	}
	check := func(method, path string, status int, name, body string) {
		id := letter
		if strings.Contains(path, "inflight") {
			id = inFlight
		}
		if body != "" {
			d.holds(t, body, "paths", path, method, "requestBody", "content", "application/json", "schema")
		}
		at := strings.NewReplacer("{name}", name, "{id}", id).Replace(path)
		if method == "delete" {
			at += "?actor=a&reason=r"
		}
		w := send(strings.ToUpper(method), at, body)
		require.Equal(t, status, w.Code, "%s %s: %s", method, at, w.Body)
		kind, code := w.Header().Get("Content-Type"), strconv.Itoa(status)
		if status != 200 {
			code = "default"
		}
		d.names(t, w.Header(), path, method, "responses", code, "headers")
		if kind != "text/event-stream" {
			d.holds(t, w.Body.String(), "paths", path, method, "responses", code, "content", kind, "schema")
			return
		}
		_, first, _ := strings.Cut(w.Body.String(), "event: stats\ndata: ")
		stats, _, _ := strings.Cut(first, "\n")
		d.holds(t, stats, "components", "schemas", "Stages")
	}
	// What changes the letters, or lifts a hold, comes when everything else was seen.
	late := func(path string) int {
		return slices.Index([]string{"resume", "redrive", "purge"}, path[strings.LastIndex(path, "/")+1:])
	}
	order := slices.SortedFunc(maps.Keys(d.paths), func(x, y string) int {
		return cmp.Or(cmp.Compare(late(x), late(y)), cmp.Compare(x, y))
	})
	require.Greater(t, len(order), 20)
	for _, path := range order {
		for method := range d.paths[path].(map[string]any) {
			body := ""
			if method != "get" && method != "delete" {
				body = bodies[path]
				require.NotEmpty(t, body, path)
			}
			check(method, path, 200, "parse", body)
		}
	}
	check("get", "/v1/stages/{name}", 404, "none", "")
	check("patch", "/v1/stages/{name}", 422, "parse", set(`{"concurrency":10}`))
	check("patch", "/v1/stages/{name}", 409, "parse", `{"actor":"b","reason":"r","settings":{"concurrency":4}}`)
}
