package tune_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func newBus(tb testing.TB) *bus.Bus {
	tb.Helper()
	b, err := bus.New(bus.Config{NewShedder: shedder.Default})
	require.NoError(tb, err)
	_, err = b.Stage("parse", bus.StageConfig{Capacity: 77, Full: bus.Reject, MaxWaiters: 5, HopTimeout: time.Second})
	require.NoError(tb, err)
	require.NoError(tb, b.Start())
	tb.Cleanup(func() {
		_ = b.Close()
		var st bus.Stats
		b.ReadStats(&st)
		require.NoError(tb, st.Check())
	})
	return b
}

func newAPI(tb testing.TB, b *bus.Bus, o tune.Options) *tune.API {
	tb.Helper()
	o.Open = len(o.Tokens) == 0
	o.WritesPerSecond = 1e6
	a, err := tune.New(b, o)
	require.NoError(tb, err)
	tb.Cleanup(a.Close)
	return a
}

// firstFlush ends the request at the first flush: a stream answers with what it
// has at once.
type firstFlush struct {
	*httptest.ResponseRecorder
	end context.CancelFunc
}

func (f firstFlush) Flush() { f.end() }

func do(h http.Handler, method, path, body string, header ...string) *httptest.ResponseRecorder {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	r := httptest.NewRequestWithContext(ctx, method, "http://localhost"+path, strings.NewReader(body))
	r.Header.Set("Content-Type", api.TypeJSON)
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	if r.Header.Get("Host") != "" {
		r.Host = r.Header.Get("Host")
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(firstFlush{w, cancel}, r)
	return w
}

func write(actor, settings, more string) string {
	return `{"actor":"` + actor + `","reason":"test","settings":` + settings + more + `}`
}

func problemOf(t *testing.T, w *httptest.ResponseRecorder, status int, why api.Reason) api.Problem {
	t.Helper()
	var p api.Problem
	require.Equal(t, status, w.Code, w.Body)
	require.Equal(t, api.TypeProblem, w.Header().Get("Content-Type"))
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &p))
	require.Equal(t, why, p.Reason, w.Body)
	return p
}

func TestB072_OnlyTheNamedSettingChanges(t *testing.T) {
	b := newBus(t)
	s, _ := b.Lookup("parse")
	old := s.Config()
	w := do(newAPI(t, b, tune.Options{}), "PATCH", "/v1/stages/parse", write("ann", `{"concurrency":8}`, ""))
	require.Equal(t, 200, w.Code, w.Body)
	require.JSONEq(t, `{"resource":"stages/parse","version":2,"dry_run":false,"changes":[{"setting":"concurrency","from":1,"to":8}]}`, w.Body.String())
	require.Equal(t, `"2"`, w.Header().Get("ETag"))
	old.Concurrency = 8
	require.Equal(t, old, s.Config())
}

func TestB002_AChangeIsInForceWhenTheAnswerIsThere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		s, _ := b.Lookup("parse")
		gate := make(chan struct{})
		require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { <-gate; return nil }))
		for range 5 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		}
		synctest.Wait()
		a := newAPI(t, b, tune.Options{})
		require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("ann", `{"concurrency":5}`, "")).Code)
		var st bus.StageStats
		s.ReadStats(&st)
		require.Equal(t, 5, st.Executors)
		synctest.Wait()
		require.Len(t, s.InFlight(), 5)
		close(gate)
		synctest.Wait()
	})
}

func TestBadWritesChangeNothing(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{Bounds: map[string]tune.Bound{"concurrency": {Min: 1, Max: 50, MaxStep: 10}}})
	s, _ := b.Lookup("parse")
	old := s.Config()
	for name, c := range map[string]struct {
		body   string
		status int
		why    api.Reason
	}{
		"empty":            {"", 400, api.Invalid},
		"no object":        {"[]", 400, api.Invalid},
		"no actor":         {`{"reason":"x","settings":{"concurrency":2}}`, 400, api.Invalid},
		"no settings":      {write("a", "{}", ""), 400, api.Invalid},
		"unknown field":    {write("a", `{"concurrency":2}`, `,"x":1`), 400, api.Invalid},
		"unknown setting":  {write("a", `{"concurrency":2,"cocurrency":3}`, ""), 400, api.Invalid},
		"twice":            {write("a", `{"concurrency":2,"concurrency":3}`, ""), 400, api.Invalid},
		"text":             {write("a", `{"concurrency":"2"}`, ""), 400, api.Invalid},
		"fraction":         {write("a", `{"concurrency":2.5}`, ""), 400, api.Invalid},
		"NaN":              {write("a", `{"retry_factor":NaN}`, ""), 400, api.Invalid},
		"huge":             {write("a", `{"concurrency":9223372036854775808}`, ""), 400, api.Invalid},
		"trailing":         {write("a", `{"concurrency":2}`, "") + "{}", 400, api.Invalid},
		"lease too short":  {write("a", `{"concurrency":2}`, `,"lease":"1ms"`), 400, api.Invalid},
		"negative":         {write("a", `{"capacity":-1}`, ""), 422, api.Invalid},
		"the third is bad": {write("a", `{"capacity":9,"batch":2,"max_waiters":-3}`, ""), 422, api.Invalid},
		"enum":             {write("a", `{"full":"explode"}`, ""), 422, api.Invalid},
		"above the bound":  {write("a", `{"concurrency":51}`, ""), 422, api.OutOfBounds},
		"step":             {write("a", `{"concurrency":12,"capacity":9}`, ""), 422, api.OutOfBounds},
		"pull only":        {write("a", `{"pull_lease":"1s"}`, ""), 422, api.Invalid},
		"deep":             {strings.Repeat("[", 50_000), 400, api.Invalid},
		"too long":         {strings.Repeat(" ", 70_000), 413, api.TooLarge},
	} {
		t.Run(name, func(t *testing.T) {
			problemOf(t, do(a, "PATCH", "/v1/stages/parse", c.body), c.status, c.why)
			require.Equal(t, old, s.Config())
		})
	}
	w := do(a, "PATCH", "/v1/stages/parse", write("a", `{"concurrency":9}`, `,"dry_run":true`))
	require.Equal(t, 200, w.Code, w.Body)
	require.Contains(t, w.Body.String(), `"to":9`)
	require.Equal(t, old, s.Config())
}

func TestNoLimitIsAboveEveryBound(t *testing.T) {
	b := newBus(t)
	step := tune.Bound{MaxStep: 10}
	a := newAPI(t, b, tune.Options{Bounds: map[string]tune.Bound{
		"max_handlers": {Max: 10}, "handler_timeout": {Max: 30}, "letters_max_age": step, "max_share": {Max: 0.5},
		"batch": {Max: 32}, "window": {Max: 100}, "egress_cap": {Max: 8}, "baseline": {Max: 1},
	}})
	for _, c := range [][5]string{ // a good value, one that is too large, and no limit
		{"/v1/bus", "max_handlers", "10", "11", "0"},
		{"/v1/stages/parse", "handler_timeout", `"30s"`, `"31s"`, `"0s"`},
		{"/v1/bus", "letters_max_age", `"5s"`, `"16s"`, `"0s"`},
		{"/v1/stages/parse/shedder", "max_share", "0.5", "0.6", "0"},
		{"/v1/stages/parse", "batch", "32", "33", "0"},
		{"/v1/stages/parse/credit", "window", "100", "101", "0"},
		{"/v1/stages/parse", "egress_cap", "8", "9", "0"},
		{"/v1/stages/parse/shedder", "baseline", `"1s"`, `"2s"`, `"0s"`},
	} {
		set := func(v string) *httptest.ResponseRecorder {
			return do(a, "PATCH", c[0], write("ann", `{"`+c[1]+`":`+v+`}`, ""))
		}
		if c[1] == "letters_max_age" {
			require.NoError(t, b.Tune(func(c *bus.Config) { c.DeadLetters.MaxAge = 3 * time.Second }))
		}
		require.Equal(t, 200, set(c[2]).Code, c)
		problemOf(t, set(c[3]), 422, api.OutOfBounds)
		p := problemOf(t, set(c[4]), 422, api.OutOfBounds)
		require.Equal(t, "settings."+c[1], p.Faults[0].Field)
		require.Equal(t, 200, set("null").Code, "the program's own value: %v", c)
	}
	require.Zero(t, b.Config().MaxHandlers)
}

func TestAWindowAboveTheCapacitySaysWhereItEnds(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	const path = "/v1/stages/parse/credit"
	set := func(window string) string {
		var w, dry api.Written
		require.NoError(t, json.Unmarshal(do(a, "PATCH", path, write("ann", `{"window":`+window+`}`, `,"dry_run":true`)).Body.Bytes(), &dry))
		require.NoError(t, json.Unmarshal(do(a, "PATCH", path, write("ann", `{"window":`+window+`}`, "")).Body.Bytes(), &w))
		require.Equal(t, w.Changes, dry.Changes)
		var r api.Resource
		require.NoError(t, json.Unmarshal(do(a, "GET", path, "").Body.Bytes(), &r))
		require.Equal(t, w.Changes[0].Note, r.Settings["window"].Note)
		return w.Changes[0].Note
	}
	s, _ := b.Lookup("parse")
	require.Equal(t, fmt.Sprintf("it ends at the capacity of %d", s.Config().Capacity), set("9999999"))
	require.Empty(t, set("1"))
}

func TestNullGoesBackToTheEmbeddersValue(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	s, _ := b.Lookup("parse")
	require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("a", `{"capacity":5}`, "")).Code)
	require.Equal(t, 5, s.Config().Capacity)
	require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("a", `{"capacity":null}`, "")).Code)
	require.Equal(t, 77, s.Config().Capacity)
	require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 99 }))
	require.Contains(t, do(a, "GET", "/v1/stages/parse", "").Body.String(), `"capacity":{"value":99,"baseline":99`)
	require.Equal(t, `"4"`, do(a, "GET", "/v1/stages/parse", "").Header().Get("ETag"), "a change in Go is a new version")
}

func TestTheShortestIntervalIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{Bounds: map[string]tune.Bound{"stages/parse:batch": {Interval: time.Minute}}})
		require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("a", `{"batch":5}`, "")).Code)
		time.Sleep(59 * time.Second)
		w := do(a, "PATCH", "/v1/stages/parse", write("a", `{"batch":6}`, ""))
		problemOf(t, w, 429, api.TooSoon)
		require.Equal(t, "1", w.Header().Get("Retry-After"))
		time.Sleep(time.Second)
		require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("a", `{"batch":6}`, "")).Code)
	})
}

func TestIfMatchAndRetries(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	body := write("a", `{"batch":5}`, "")
	first := do(a, "PATCH", "/v1/stages/parse", body, "If-Match", `"1"`, "Idempotency-Key", "k")
	require.Equal(t, 200, first.Code, first.Body)
	again := do(a, "PATCH", "/v1/stages/parse", body, "If-Match", `"1"`, "Idempotency-Key", "k")
	require.Equal(t, first.Body.String(), again.Body.String())
	require.Equal(t, first.Header(), again.Header())
	problemOf(t, do(a, "PATCH", "/v1/stages/parse", write("a", `{"batch":6}`, ""), "Idempotency-Key", "k"), 409, api.Conflict)
	problemOf(t, do(a, "PATCH", "/v1/stages/parse", body, "If-Match", `"1"`), 412, api.Stale)
}

// A proxy that compresses an answer marks its ETag as weak.
func TestIfMatchTakesTheETagAsAProxyHandsItOn(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	tag := "W/" + do(a, "GET", "/v1/stages/parse", "").Header().Get("ETag")
	w := do(a, "PATCH", "/v1/stages/parse", write("a", `{"batch":5}`, ""), "If-Match", tag)
	require.Equal(t, 200, w.Code, w.Body)
	problemOf(t, do(a, "PATCH", "/v1/stages/parse", write("a", `{"batch":6}`, ""), "If-Match", tag), 412, api.Stale)
}

func TestTenThousandWritersGetVersionsOfTheirOwn(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	const rounds, writers = 2, 5_000
	etag := func() string { return do(a, "GET", "/v1/stages/parse", "").Header().Get("ETag") }
	versions := make(chan uint64, rounds*writers)
	for round := range rounds { // in each of them one is accepted at least
		var latest atomic.Value
		latest.Store(etag())
		start := make(chan struct{})
		var wg sync.WaitGroup
		for i := range writers {
			wg.Go(func() {
				<-start
				body := write("w", `{"capacity":`+strconv.Itoa(100+round*writers+i)+`}`, "")
				w := do(a, "PATCH", "/v1/stages/parse", body, "If-Match", latest.Load().(string))
				var out api.Written
				if w.Code == 200 && json.Unmarshal(w.Body.Bytes(), &out) == nil {
					latest.Store(w.Header().Get("ETag"))
					versions <- out.Version
				}
			})
		}
		close(start)
		wg.Wait()
	}
	close(versions)
	seen := slices.Sorted(func(yield func(uint64) bool) {
		for v := range versions {
			yield(v)
		}
	})
	require.GreaterOrEqual(t, len(seen), rounds)
	for i, v := range seen { // each accepted one is the next one
		require.EqualValues(t, i+2, v)
	}
	require.Equal(t, strconv.Quote(strconv.Itoa(len(seen)+1)), etag())
}

// TestASlowCallbackIsSeen: it holds up handlers that are idle by all other readings.
func TestASlowCallbackIsSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bus.New(bus.Config{})
		require.NoError(t, err)
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 10_000}, func(context.Context, *bus.Envelope) error { return nil })
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		behind := func() int {
			time.Sleep(time.Second)
			var all api.Stages
			require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/stages", "").Body.Bytes(), &all))
			return all.Bus.CallbacksBehind
		}
		gate := make(chan struct{})
		publish := func(n int) {
			for range n {
				require.NoError(t, s.TryPublish(&bus.Envelope{OnDone: func(bus.Result) { <-gate }}))
			}
		}
		publish(4000)
		require.Zero(t, behind())
		publish(1000)
		require.InDelta(t, 5000, behind(), 1)
		require.Contains(t, do(a, "GET", "/v1/stages/s/advice", "").Body.String(), "4999 completion callbacks wait", "more handlers are no remedy")
		close(gate)
		require.Zero(t, behind())
		_, err = b.Shutdown(t.Context())
		require.NoError(t, err)
		bustest.RequireBalanced(t, b)
	})
}

func TestNamesAndPhaseAreShown(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	var r api.Resource
	require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/stages/parse", "").Body.Bytes(), &r))
	require.Equal(t, []string{"block", "reject", "drop-newest", "drop-oldest", "credit"}, r.Settings["full"].Options)
	require.Nil(t, r.Settings["capacity"].Options)
	var s api.StageDetail
	require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/stages/parse", "").Body.Bytes(), &s))
	require.Equal(t, []string{"credit", "shedder"}, s.Parts)
	var d api.BusDetail
	require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/bus", "").Body.Bytes(), &d))
	require.Equal(t, "running", d.Bus.Phase)
}

func TestWithoutCredentialsNobodyWrites(t *testing.T) {
	a, err := tune.New(newBus(t), tune.Options{})
	require.NoError(t, err)
	require.Equal(t, 200, do(a, "GET", "/v1/stages", "").Code)
	require.Contains(t, problemOf(t, do(a, "PATCH", "/v1/stages/parse", write("a", `{"batch":5}`, "")), 403, api.Forbidden).Detail, "Options.Tokens")
}

func TestWhatIsMissingIsNamed(t *testing.T) {
	b, err := bus.New(bus.Config{})
	require.NoError(t, err)
	_, err = b.Stage("plain", bus.StageConfig{})
	require.NoError(t, err)
	a := newAPI(t, b, tune.Options{})
	for path, want := range map[string]string{
		"/v1/stages/parse":          `there is no stage "parse"`,
		"/v1/stages/parse/shedder":  `there is no stage "parse"`,
		"/v1/stages/parse/inflight": `there is no stage "parse"`,
		"/v1/stages/plain/shedder":  `stage "plain" has no shedder`,
	} {
		require.Equal(t, want, problemOf(t, do(a, "GET", path, ""), 404, api.NotFound).Detail, path)
	}
	w := do(a, "PATCH", "/v1/stages/plain/shedder", write("a", `{"mode":"off"}`, ""))
	require.Equal(t, `stage "plain" has no shedder`, problemOf(t, w, 404, api.NotFound).Detail)
}

func TestReadyAndHealth(t *testing.T) {
	b, err := bus.New(bus.Config{})
	require.NoError(t, err)
	h := tune.Health(b)
	a := newAPI(t, b, tune.Options{})
	for _, h := range []http.Handler{h, a} {
		require.Contains(t, problemOf(t, do(h, "GET", "/readyz", ""), 503, api.NotStarted).Detail, "not been started")
	}
	require.NoError(t, b.Start())
	require.Equal(t, 200, do(h, "GET", "/readyz", "").Code)
	problemOf(t, do(h, "PATCH", "/v1/bus", write("a", `{"max_handlers":5}`, "")), 404, api.NotFound) // as all else
	w := do(h, "POST", "/readyz", "")
	problemOf(t, w, 405, api.Method)
	require.Equal(t, "GET", w.Header().Get("Allow"))
	require.NoError(t, b.Close())
	for _, h := range []http.Handler{h, a} {
		require.Contains(t, problemOf(t, do(h, "GET", "/readyz", ""), 503, api.Closed).Detail, "closed")
	}
	problemOf(t, do(a, "PATCH", "/v1/bus", write("a", `{"max_handlers":5}`, "")), 503, api.Closed)
}

func TestBadOptionsComeAllAtOnce(t *testing.T) {
	_, err := tune.New(nil, tune.Options{History: -1, Tokens: []tune.Token{{}}, Open: true})
	require.ErrorIs(t, err, tune.ErrInvalid)
	require.ErrorContains(t, err, "tune: invalid: the bus is nil")
	for _, field := range []string{"History", "Tokens[0].Name", "Tokens[0].Role", "Tokens[0].Path", "Open"} {
		require.ErrorContains(t, err, "Options."+field)
	}
}

// A bound that matches nothing would protect nothing, and nobody would see it.
func TestBoundsNameSettings(t *testing.T) {
	b := newBus(t)
	for name, ok := range map[string]bool{
		"concurrency": true, "window": true, "shards": true, "mode": true, "min_target": true, "stages/later:concurrency": true, "bus:max_handlers": true,
		"stages/parse/shedder:mode": true, "stages/parse/credit:window": true,
		"concurency": false, "": false, "parse:concurrency": false, "stages/parse:window": false, "bus:concurrency": false, "stages/parse/credits:window": false,
		"stages/parse:": false, ":concurrency": false, "stages/:concurrency": false, "stages/parse/concurrency": false,
	} {
		a, err := tune.New(b, tune.Options{Bounds: map[string]tune.Bound{name: {Max: 5}}})
		if ok {
			require.NoError(t, err, name)
			a.Close()
			continue
		}
		require.ErrorIs(t, err, tune.ErrInvalid, name)
		require.ErrorContains(t, err, "must be a setting")
	}
}

func TestAdviceFollowsTheLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		s, _ := b.Lookup("parse")
		require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { time.Sleep(100 * time.Millisecond); return nil }))
		a := newAPI(t, b, tune.Options{})
		for range 300 { // 16 a second for 0.1 s each
			_ = s.TryPublish(&bus.Envelope{})
			time.Sleep(time.Second / 16)
		}
		var v api.Advice
		require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/stages/parse/advice", "").Body.Bytes(), &v))
		require.InDelta(t, 16, v.Offered, 0.2)
		require.InDelta(t, 10, v.Drain, 0.5)
		require.InDelta(t, 1, v.Utilisation, 0.05)
		require.Equal(t, 2, v.For80)
		require.InDelta(t, 1.6, v.Load, 0.05)
		require.Equal(t, bus.Reject, s.Config().Full)
		require.Positive(t, v.Refused["full"]+v.Refused["shed"])
		wait, err := time.ParseDuration(v.WaitP99)
		require.NoError(t, err)
		require.Greater(t, wait, 100*time.Millisecond)
		_, err = b.Shutdown(t.Context())
		require.NoError(t, err)
	})
}

// At night a 0 is read as nothing at all.
func TestNoZeroIsLeftUnexplained(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	for _, path := range []string{"/v1/bus", "/v1/stages/parse", "/v1/stages/parse/credit", "/v1/stages/parse/shedder"} {
		var r api.Resource
		require.NoError(t, json.Unmarshal(do(a, "GET", path, "").Body.Bytes(), &r))
		for name, s := range r.Settings {
			if v := string(s.Value); v == "0" || v == `"0s"` {
				require.NotEmpty(t, s.Zero, "%s of %s", name, path)
			}
		}
	}
}

// What is left at its default is shown as it is in force.
func TestTheShedderShowsWhatItGoesBy(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	settings := func(stage string) map[string]api.Setting {
		var r api.Resource
		require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/stages/"+stage+"/shedder", "").Body.Bytes(), &r))
		return r.Settings
	}
	require.Equal(t, "7", string(settings("parse")["floor_jobs"].Value))
	w := do(a, "PATCH", "/v1/stages/parse/shedder", write("a", `{"floor_jobs":9}`, ""))
	require.Contains(t, w.Body.String(), `"changes":[{"setting":"floor_jobs","from":7,"to":9}]`)
	w = do(a, "PATCH", "/v1/stages/parse/shedder", write("a", `{"floor_jobs":0}`, ""))
	require.Contains(t, w.Body.String(), `"changes":[{"setting":"floor_jobs","from":9,"to":7}]`)

	law, err := shedder.NewFixed(5)
	require.NoError(t, err)
	own, err := shedder.New(shedder.Config{Policy: law})
	require.NoError(t, err)
	_, err = b.Stage("own", bus.StageConfig{Shedder: own})
	require.NoError(t, err)
	require.Contains(t, settings("own"), "mode")
	require.NotContains(t, settings("own"), "floor_jobs", "another policy decides")
}
