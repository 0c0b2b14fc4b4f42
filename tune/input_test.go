package tune_test

import (
	"io"
	"math"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func TestBadRequestsAreToldWhyAndDoNothing(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	s, _ := b.Lookup("parse")
	require.NoError(t, s.Publish(t.Context(), &bus.Envelope{})) // no handler: a letter at once
	signed := func(more string) string { return `{"actor":"a","reason":"r"` + more + `}` }
	text := func(n int) string { return strconv.Quote(strings.Repeat("x", n)) }
	const stage, batch = "PATCH /v1/stages/parse", `{"batch":2}`
	for _, c := range []struct {
		request, body string
		status        int
		says          string
	}{
		{"POST /v1/bus/pause", `{"actor":` + text(129) + `,"reason":"r"}`, 400, `"field":"actor"`},
		{"POST /v1/bus/pause", `{"actor":"a","reason":` + text(513) + `}`, 400, `"field":"reason"`},
		{"POST /v1/bus/pause", `{"actor":"a"}`, 400, `"field":"reason"`},
		{"POST /v1/bus/pause", signed(`,"dry_run":true`), 400, "dry_run"},
		{"POST /v1/bus/pause", signed(`,"for":"soon"`), 400, `"field":"for"`},
		{"POST /v1/bus/pause", signed(`,"for":""`), 400, `"field":"for"`},
		{"POST /v1/stages/parse/suspend", signed(`,"lease":""`), 400, `"field":"lease"`},
		{"POST /v1/bus/resume", signed(`,"holder":` + text(129)), 400, `"field":"holder"`},
		{"POST /v1/bus/resume", `{"actor":` + text(128) + `,"reason":` + text(512) + `,"holder":` + text(128) + `}`, 409, "nobody holds"},
		{"POST /v1/stages/other/suspend", signed(""), 404, "no stage"},
		{"POST /v1/letters/purge", signed(`,"dry_run":true`), 400, "dry_run"},
		{"POST /v1/letters/purge", signed(`,"id":"1","letter_reason":"tired"`), 400, `"field":"letter_reason"`},
		{"POST /v1/letters/redrive", signed(`,"limit":-1`), 400, `"field":"limit"`},
		{stage, write("a", batch, `,"lease":"25h"`), 400, `"field":"lease"`},
		{stage, write("a", batch, `,"lease":""`), 400, `"field":"lease"`},
		{stage, write("a", batch, `,"hold":""`), 400, `"field":"hold"`},
		{stage, write("a", batch, `,"lease":"1m","hold":"1m"`), 400, "not both"},
		{stage, write("a", `{"retry_budget":"1"}`, ""), 400, "must be a number"},
		{stage, write("a", `{"handler_timeout":5}`, ""), 400, "must be a duration"},
		{stage, write("a", `{"full":1}`, ""), 400, "must be a text"},
		{stage, strings.Repeat("[", 17) + strings.Repeat("]", 17), 400, "too deep"},
		{"GET /v1/letters?letter_reason=tired", "", 400, `"field":"letter_reason"`},
		{"GET /v1/letters/99/content", "", 404, "no letter"},
		{"GET /v1/history?limit=0", "", 400, `"field":"limit"`},
		{"GET /v1/history?after=x", "", 400, `"field":"after"`},
		{"GET /v1/stages/other/advice", "", 404, "no stage"},
	} {
		method, path, _ := strings.Cut(c.request, " ")
		w := do(a, method, path, c.body)
		require.Equal(t, c.status, w.Code, "%s %s: %s", c.request, c.body, w.Body)
		require.Contains(t, w.Body.String(), c.says, c.request)
	}

	cut := io.MultiReader(strings.NewReader(signed("")), iotest.ErrReader(io.ErrUnexpectedEOF))
	r, w := httptest.NewRequestWithContext(t.Context(), "POST", "http://localhost/v1/letters/purge", cut), httptest.NewRecorder()
	r.Header.Set("Content-Type", api.TypeJSON)
	a.ServeHTTP(w, r)
	problemOf(t, w, 400, api.Invalid)
	problemOf(t, do(a, "POST", "/v1/letters/purge", signed(""), "Content-Type", api.TypePatch), 415, api.MediaType)
	require.Empty(t, story(t, a))
	require.Empty(t, b.Holds())
	require.Equal(t, 1, b.Letters().Stats().Count)
}

func TestWritesThatAreTakenAsWell(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	w := patchBus(a, `{"letters_max_bytes":8589934592}`, "", "Content-Type", api.TypePatch, "If-Match", "*")
	require.Equal(t, 200, w.Code, w.Body)
	require.EqualValues(t, int64(8<<30), b.Config().DeadLetters.MaxBytes)
}

func TestOnlyTheLatestAnswersToWhatWasDoneAreRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		resume := func(key string) int { return do(a, "POST", "/v1/bus/resume", annHolds, "Idempotency-Key", key).Code }
		key := strings.Repeat("k", 256)
		require.Equal(t, 400, resume(key+"k"))
		require.Equal(t, 409, resume(key))
		b.Pause(bus.Hold{By: "ann"})
		require.Equal(t, 200, resume(key), "what was refused may be tried again")
		for i := range 1024 {
			if i == 1023 {
				require.Equal(t, 200, resume(key), "remembered")
			}
			do(a, "POST", "/v1/letters/purge", annHolds, "Idempotency-Key", strconv.Itoa(i))
		}
		require.Equal(t, 409, resume(key), "forgotten")
	})
}

func TestABoundIsShownAndBoundsNothingElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{Bounds: map[string]tune.Bound{
			"batch": {Min: 2, Max: math.Inf(1)}, "egress_cap": {Interval: time.Minute}, "floor_rate": {Max: 5}, "mode": {Min: 1},
		}})
		for _, c := range [][2]string{
			{"", `{"egress_cap":2}`}, {"/shedder", `{"floor_rate":5}`}, {"/shedder", `{"floor_rate":0}`}, {"/shedder", `{"mode":"off"}`},
		} {
			w := do(a, "PATCH", "/v1/stages/parse"+c[0], write("ann", c[1], ""))
			require.Equal(t, 200, w.Code, w.Body)
		}
		s := fetch[api.Resource](t, a, "/v1/stages/parse").Settings
		require.InDelta(t, 2, *s["batch"].Min, 0)
		require.Nil(t, s["batch"].Max, "JSON has no infinity")
		require.Nil(t, s["batch"].MaxStep)
		require.Equal(t, "1m0s", s["egress_cap"].Interval)
		require.Empty(t, s["batch"].Interval)
	})
}

func TestTighterBoundOfLettersSaysThatItDeletes(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	for _, c := range []struct {
		settings string
		deletes  bool
	}{
		{`{"letters_max_count":50000}`, false},
		{`{"letters_max_count":0}`, true}, // the default
		{`{"letters_max_count":3}`, true},
		{`{"letters_max_count":null}`, false},
		{`{"letters_max_bytes":4096}`, true},
		{`{"letters_max_age":"1h"}`, true},
		{`{"letters_max_age":"2h"}`, false},
		{`{"letters_max_age":"0s"}`, false},
		{`{"max_handlers":3}`, false},
	} {
		for _, more := range []string{`,"dry_run":true`, ""} {
			w := patchBus(a, c.settings, more)
			require.Equal(t, 200, w.Code, w.Body)
			require.Equal(t, c.deletes, strings.Contains(w.Body.String(), "any dead letters beyond that are deleted"), "%s%s: %s", c.settings, more, w.Body)
		}
	}
}
