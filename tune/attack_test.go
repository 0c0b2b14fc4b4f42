package tune_test

import (
	"encoding/json"
	"fmt"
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

// The decoder takes names in any case. A proxy that lets only some settings pass does not.
func TestNamesOfFieldsAreExact(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	s, _ := b.Lookup("parse")
	before := s.Config()
	for _, body := range []string{
		`{"actor":"a","reason":"r","settings":{"batch":2},"Settings":{"capacity":1}}`,
		`{"actor":"a","reason":"r","SETTINGS":{"capacity":1}}`,
		`{"actor":"a","reason":"r","\u017fettings":{"capacity":1}}`,
		`{"actor":"a","reason":"r","settings":{"Capacity":1}}`,
	} {
		problemOf(t, do(a, "PATCH", "/v1/stages/parse", body), 400, api.Invalid)
		require.Equal(t, before, s.Config())
	}
}

func TestANameWithADotOrADashIsNotBlamedForItsCaseAlone(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	for _, name := range []string{"retry.max_attempts", "hop-timeout"} {
		p := problemOf(t, do(a, "PATCH", "/v1/stages/parse", `{"actor":"a","reason":"r","settings":{"`+name+`":1}}`), 400, api.Invalid)
		require.Contains(t, p.Detail, "names have only a to z, digits and _")
	}
}

func TestWhoWritesTooMuchKeepsNobodyFromWriting(t *testing.T) {
	o := tune.Options{WritesPerSecond: 1e-9}
	for _, name := range []string{"controller", "ann"} {
		path := filepath.Join(t.TempDir(), name)
		require.NoError(t, os.WriteFile(path, []byte("0123456789abcdef-"+name), 0o600))
		o.Tokens = append(o.Tokens, tune.Token{Name: name, Path: path, Role: tune.Write})
	}
	a, err := tune.New(newBus(t), o)
	require.NoError(t, err)
	defer a.Close()
	set := func(name string) int {
		return do(a, "PATCH", "/v1/bus", write(name, `{"shedding":"off"}`, ""), "Authorization", "Bearer 0123456789abcdef-"+name).Code
	}
	require.Equal(t, 200, set("controller"))
	require.Equal(t, 429, set("controller"))
	require.Equal(t, 200, set("ann"), "she needs the kill switch now")
}

// A controller that is called something else after each start leaves its holds behind.
func TestHoldsAreBounded(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	pause := func(actor string) int {
		return do(a, "POST", "/v1/bus/pause", `{"actor":"`+actor+`","reason":"r"}`).Code
	}
	for i := range 100 {
		require.Equal(t, 200, pause(fmt.Sprint("pod-", i)))
	}
	require.Equal(t, 409, pause("pod-100"))
	require.Equal(t, 200, pause("pod-7"), "its own")
	require.Equal(t, 200, do(a, "POST", "/v1/bus/resume", `{"actor":"ann","reason":"r","holder":"pod-7"}`).Code)
	require.Equal(t, 200, pause("pod-100"))
}

type explosive struct{}

func (explosive) MarshalJSON() ([]byte, error) { panic("boom") }

// fragile panics if it is asked for its size once more.
type fragile struct{ asked bool }

func (f *fragile) Size() int {
	if f.asked {
		panic("boom")
	}
	f.asked = true
	return 1
}

func TestASizeThatPanicsIsUnknown(t *testing.T) {
	b := newBus(t)
	s, _ := b.Lookup("parse")
	require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: &fragile{}}))
	path := fmt.Sprintf("/v1/letters/%d/content", b.Letters().List(bus.LetterFilter{})[0].ID)
	require.Equal(t, -1, fetch[api.Content](t, newAPI(t, b, tune.Options{}), path).Size)
}

func TestAPayloadThatPanicsIsNotShown(t *testing.T) {
	b := newBus(t)
	s, _ := b.Lookup("parse")
	require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: explosive{}}))
	a := newAPI(t, b, tune.Options{Reveal: func(l bus.Letter) (any, map[string]string) {
		return l.Envelope.Payload, map[string]string{"lang": "en"}
	}})
	w := do(a, "GET", fmt.Sprintf("/v1/letters/%d/content", b.Letters().List(bus.LetterFilter{})[0].ID), "")
	var c api.Content
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &c), w.Body)
	require.Nil(t, c.Payload)
	require.Nil(t, c.Headers)
	require.True(t, c.Redacted)
	require.Contains(t, c.Type, "explosive")
}

// Numbers and times at the ends of their ranges are refused or bounded, everywhere.
func TestNumbersAtTheirEnds(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	s, _ := b.Lookup("parse")
	signed := func(more string) string { return `{"actor":"a","reason":"r",` + more + `}` }
	const longest = `"2562047h47m16.854775807s"`
	for _, c := range []struct {
		method, path, body string
		status             int
	}{
		{"POST", "/v1/stages/parse/suspend", signed(`"for":` + longest), 200},
		{"POST", "/v1/stages/parse/suspend", signed(`"for":"-1ns"`), 400},
		{"POST", "/v1/stages/parse/suspend", signed(`"lease":"0s"`), 400},
		{"POST", "/v1/stages/parse/suspend", signed(`"lease":` + longest), 400},
		{"PATCH", "/v1/stages/parse", write("a", `{"batch":2}`, `,"lease":"-1s"`), 400},
		{"PATCH", "/v1/stages/parse", write("a", `{"hop_timeout":`+longest+`}`, ""), 422},
		{"PATCH", "/v1/stages/parse", write("a", `{"retry_factor":1e999}`, ""), 400},
		{"PATCH", "/v1/stages/parse", write("a", `{"retry_budget":-1e308}`, ""), 422},
		{"PATCH", "/v1/bus", write("a", `{"letters_max_bytes":9007199254740993}`, ""), 400},
		{"PATCH", "/v1/bus", write("a", `{"letters_max_bytes":-5}`, ""), 422},
		{"PATCH", "/v1/stages/parse/shedder", write("a", `{"floor_rate":-0.5}`, ""), 422},
		{"PATCH", "/v1/stages/parse/shedder", write("a", `{"max_share":1.01}`, ""), 422},
		{"POST", "/v1/letters/redrive", signed(`"per_second":1e-300`), 200},
		{"POST", "/v1/letters/redrive", signed(`"per_second":-1`), 422},
		{"POST", "/v1/letters/redrive", signed(`"delay":` + longest), 422},
		{"POST", "/v1/letters/redrive", signed(`"max_redrives":-1`), 422},
		{"POST", "/v1/letters/purge", signed(`"limit":-1`), 400},
		{"GET", "/v1/history?after=18446744073709551615", "", 200},
		{"GET", "/v1/recent?after=18446744073709551615", "", 200},
		{"GET", "/v1/letters?after=18446744073709551615&limit=1000", "", 200},
		{"GET", "/v1/letters?limit=1001", "", 400},
		{"GET", "/v1/letters/18446744073709551616", "", 404},
	} {
		w := do(a, c.method, c.path, c.body)
		require.Equal(t, c.status, w.Code, "%s %s: %s", c.path, c.body, w.Body)
	}
	require.True(t, s.Holds()[0].Until.After(s.Holds()[0].Since))
	require.Less(t, strings.Count(do(a, "GET", "/v1/history", "").Body.String(), `"seq"`), 5)
}

// A proxy may let the settings of stages pass, and not those of their shedders.
func TestAnEscapedSlashLeadsToNoPartOfAStage(t *testing.T) {
	a := newAPI(t, newBus(t), tune.Options{})
	for part, settings := range map[string]string{"shedder": `{"mode":"off"}`, "credit": `{"window":5}`} {
		problemOf(t, do(a, "PATCH", "/v1/stages/parse%2F"+part, write("ann", settings, "")), 404, api.NotFound)
	}
	require.Empty(t, story(t, a))
}

func TestWhoWaitsAsToldMayWriteAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, err := tune.New(newBus(t), tune.Options{Open: true, WritesPerSecond: 0.05})
		require.NoError(t, err)
		defer a.Close()
		require.Equal(t, 200, do(a, "POST", "/v1/letters/purge", annHolds).Code)
		time.Sleep(5500 * time.Millisecond)
		w := do(a, "POST", "/v1/letters/purge", annHolds)
		problemOf(t, w, 429, api.TooMany)
		require.Equal(t, "15", w.Header().Get("Retry-After"))
		time.Sleep(15 * time.Second)
		require.Equal(t, 200, do(a, "POST", "/v1/letters/purge", annHolds).Code)
	})
}

func TestByDefaultAHundredWritesASecondPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, err := tune.New(newBus(t), tune.Options{Open: true})
		require.NoError(t, err)
		defer a.Close()
		for _, most := range []int{200, 100} {
			for range most {
				require.Equal(t, 200, do(a, "POST", "/v1/letters/purge", annHolds).Code)
			}
			problemOf(t, do(a, "POST", "/v1/letters/purge", annHolds), 429, api.TooMany)
			time.Sleep(time.Second)
		}
	})
}
