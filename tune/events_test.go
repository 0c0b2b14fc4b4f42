package tune_test

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

// event is one event of a stream.
type event struct{ name, id, data string }

// piped is a response that is read while it is written.
type piped struct {
	*httptest.ResponseRecorder
	w *io.PipeWriter
}

func (p *piped) Write(b []byte) (int, error) { return p.w.Write(b) }
func (*piped) Flush()                        {}

// events reads the stream that a request to /v1/events gets. It ends with ctx.
func events(ctx context.Context, h http.Handler, header ...string) func() (event, error) {
	in, out := io.Pipe()
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/v1/events", http.NoBody)
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	go func() {
		h.ServeHTTP(&piped{httptest.NewRecorder(), out}, r)
		_ = out.Close()
	}()
	context.AfterFunc(ctx, func() { _ = in.Close() })
	lines := bufio.NewReader(in)
	return func() (event, error) { return readEvent(lines) }
}

func readEvent(lines *bufio.Reader) (e event, err error) {
	for {
		line, err := lines.ReadString('\n')
		if err != nil {
			return e, err
		}
		line = strings.TrimSuffix(line, "\n")
		name, v, _ := strings.Cut(line, ": ")
		switch {
		case line == "" && e != (event{}):
			return e, nil
		case name == "event":
			e.name = v
		case name == "id":
			e.id = v
		case name == "data":
			e.data += v
		}
	}
}

func TestEventsTellOfStatisticsChangesAndStates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		next := events(t.Context(), a)
		expect := func(name string) event {
			t.Helper()
			e, err := next()
			require.NoError(t, err)
			require.Equal(t, name, e.name, e.data)
			return e
		}
		var s api.Stages
		require.NoError(t, json.Unmarshal([]byte(expect(api.EventStats).data), &s))
		require.Equal(t, "parse", s.Stages[0].Name)
		start := time.Now()
		expect(api.EventStats)
		require.Equal(t, time.Second, time.Since(start))

		go do(a, "PATCH", "/v1/stages/parse", write("ann", `{"capacity":5}`, ""))
		var state api.State
		var entry api.Entry
		require.NoError(t, json.Unmarshal([]byte(expect(api.EventState).data), &state))
		require.Equal(t, "tuned: Capacity", state.State+": "+state.Reason)
		e := expect(api.EventChange)
		require.Equal(t, "1", e.id)
		require.NoError(t, json.Unmarshal([]byte(e.data), &entry))
		require.Equal(t, "ann", entry.Actor)

		parse, _ := b.Lookup("parse")
		go parse.Suspend(bus.Hold{By: "code", Why: "full disk"})
		require.NoError(t, json.Unmarshal([]byte(expect(api.EventState).data), &state))
		require.Equal(t, "stages/parse suspended: full disk", state.Resource+" "+state.State+": "+state.Reason)
		a.Close()
		_, err := next()
		require.ErrorIs(t, err, io.EOF)
	})
}

// A program closes the API right after its bus, while streams may still be sending what came before.
func TestAStreamSendsWhatIsLeftBeforeItEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		var readers []func() (event, error)
		for range 32 { // a select chooses by chance
			readers = append(readers, events(t.Context(), a))
		}
		synctest.Wait() // each is in a write
		require.Equal(t, 200, do(a, "POST", "/v1/letters/purge", `{"actor":"a","reason":"r"}`).Code)
		_, err := b.Shutdown(t.Context())
		require.NoError(t, err)
		a.Close()
		for _, next := range readers {
			var got strings.Builder
			for e, err := next(); err == nil; e, err = next() {
				if e.name != api.EventStats {
					got.WriteString(e.data)
				}
			}
			require.Contains(t, got.String(), `"action":"purge"`)
			require.Contains(t, got.String(), `"state":"closed"`)
		}
	})
}

func TestReadersGoOnWhereTheyWere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{History: 150})
		change := func(n int) {
			for range n {
				do(a, "POST", "/v1/letters/purge", `{"actor":"a","reason":"r"}`)
			}
		}
		change(140)
		ids := func(last string, n int) (got []string) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			next := events(ctx, a, "Last-Event-ID", last)
			for len(got) < n {
				e, err := next()
				require.NoError(t, err)
				if e.name == api.EventLost {
					e.id = "lost " + e.data
				}
				if e.id != "" {
					got = append(got, e.id)
				}
			}
			return got
		}
		got := ids("20", 120)
		require.Equal(t, []string{"21", "22"}, got[:2])
		require.Equal(t, "140", got[119])
		require.Equal(t, "1", ids("1000000", 140)[0], "the id of an earlier server")
		change(30)
		require.Equal(t, []string{`lost {"lost":15}`, "21"}, ids("5", 151)[:2])
		for _, bad := range []string{"x", "-1", "1.5", "99999999999999999999"} {
			problemOf(t, do(a, "GET", "/v1/events", "", "Last-Event-ID", bad), 400, api.Invalid)
		}
	})
}

// A stream may be cut between the news of a loss and the change that follows.
func TestALossIsToldOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{History: 2})
		for range 7 {
			do(a, "POST", "/v1/letters/purge", `{"actor":"a","reason":"r"}`)
		}
		e, err := events(t.Context(), a, "Last-Event-ID", "1")()
		require.NoError(t, err)
		require.Equal(t, event{api.EventLost, "5", `{"lost":4}`}, e)
		e, err = events(t.Context(), a, "Last-Event-ID", e.id)()
		require.NoError(t, err)
		require.Equal(t, api.EventChange+" 6", e.name+" "+e.id)
	})
}

// A reader takes the states from the first statistics, and from then on only hears of changes.
func TestTheFirstStatisticsHaveThePresentStates(t *testing.T) {
	for name, before := range map[string]func(*testing.T, *tune.API){
		"beside another stream": func(t *testing.T, a *tune.API) {
			events(t.Context(), a)
			time.Sleep(990 * time.Millisecond)
		},
		"right after a read": func(_ *testing.T, a *tune.API) { do(a, "GET", "/v1/stages", "") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBus(t)
				a := newAPI(t, b, tune.Options{})
				before(t, a)
				parse, _ := b.Lookup("parse")
				parse.Suspend(bus.Hold{By: "code"})
				next := events(t.Context(), a)
				var got [2]api.Stages
				for i := range got {
					e, err := next()
					require.NoError(t, err)
					require.NoError(t, json.Unmarshal([]byte(e.data), &got[i]))
				}
				require.True(t, got[0].Stages[0].Suspended)
				require.InDelta(t, 1, got[1].At.Sub(got[0].At).Seconds(), .5, "rates are worked out from them")
			})
		})
	}
}

func TestStatisticsAreNotOlderThanTheStateBeforeThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		next := events(t.Context(), newAPI(t, b, tune.Options{}))
		time.Sleep(1500 * time.Millisecond) // the stream is in a write, and statistics wait for it
		parse, _ := b.Lookup("parse")
		parse.Suspend(bus.Hold{By: "code"})
		for told := false; ; {
			e, err := next()
			require.NoError(t, err)
			if told {
				var s api.Stages
				require.NoError(t, json.Unmarshal([]byte(e.data), &s))
				require.True(t, s.Stages[0].Suspended)
				return
			}
			told = e.name == api.EventState
		}
	})
}

func TestNothingIsGatheredWithoutReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{})
		for range 3 {
			require.False(t, a.Gathers())
			ctx, leave := context.WithCancel(t.Context())
			next := events(ctx, a)
			_, err := next()
			require.NoError(t, err)
			require.True(t, a.Gathers())
			leave()
			for err == nil {
				_, err = next()
			}
			synctest.Wait()
		}
		require.False(t, a.Gathers())
	})
}

func TestARevokedTokenEndsItsStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "t")
		require.NoError(t, os.WriteFile(path, []byte("first-0123456789"), 0o600))
		a := newAPI(t, newBus(t), tune.Options{Tokens: []tune.Token{{Name: "x", Path: path, Role: tune.Read}}})
		next := events(t.Context(), a, "Authorization", "Bearer first-0123456789")
		for range 5 {
			_, err := next()
			require.NoError(t, err)
		}
		require.NoError(t, os.Remove(path))
		start := time.Now()
		for err := error(nil); err == nil; {
			_, err = next()
		}
		require.LessOrEqual(t, time.Since(start), 2*time.Second)
	})
}

// FuzzEvents has texts of people in the history, and checks that the stream is
// still what a browser can read.
func FuzzEvents(f *testing.F) {
	f.Add("0", "ann", "why", uint8(1))
	f.Add("3", "a\nevent: x", "b\r\n\r\ndata: {}\n\n", uint8(5))
	f.Add("", "\u2028", "\x00\xff", uint8(200))
	f.Fuzz(func(t *testing.T, last, actor, why string, n uint8) {
		a := newAPI(t, newBus(t), tune.Options{History: 64})
		body, err := json.Marshal(api.LettersRequest{Actor: actor, Reason: why})
		require.NoError(t, err)
		var sent api.LettersRequest // as JSON can carry it
		require.NoError(t, json.Unmarshal(body, &sent))
		for range n {
			do(a, "POST", "/v1/letters/purge", string(body))
		}
		w := do(a, "GET", "/v1/events", "", "Last-Event-ID", last)
		if w.Code != 200 {
			problemOf(t, w, 400, api.Invalid)
			return
		}
		lines := bufio.NewReader(w.Body)
		seq, end := uint64(0), uint64(0)
		for {
			e, err := readEvent(lines)
			if err != nil {
				require.Zero(t, e, "an event that was cut")
				break
			}
			require.True(t, json.Valid([]byte(e.data)), e.data)
			require.Contains(t, []string{api.EventStats, api.EventChange, api.EventState, api.EventLost}, e.name)
			if e.name != api.EventChange {
				continue
			}
			var entry api.Entry
			require.NoError(t, json.Unmarshal([]byte(e.data), &entry))
			require.Equal(t, e.id, strconv.FormatUint(entry.Seq, 10))
			require.Equal(t, sent.Actor+sent.Reason, entry.Actor+entry.Reason)
			require.True(t, seq == 0 || entry.Seq == seq+1)
			seq, end = entry.Seq, uint64(n)
		}
		require.Equal(t, end, seq, "up to the last one")
	})
}
