package client_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

// inTurn answers each request by the next handler, and those beyond by the last.
type inTurn struct {
	answers []http.HandlerFunc
	asked   int
}

func (s *inTurn) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.asked++
	s.answers[min(s.asked, len(s.answers))-1](w, r)
}

func status(code int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
}

func problem(why api.Reason, wait string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", api.TypeProblem)
		w.WriteHeader(http.StatusBadRequest)
		_, _ = fmt.Fprintf(w, `{"reason":%q,"retry_wait":%q}`, why, wait)
	}
}

func inJSON(code int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", api.TypeJSON)
		w.WriteHeader(code)
		_, _ = io.WriteString(w, body)
	}
}

func cutShort(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", api.TypeJSON)
	w.Header().Set("Content-Length", "100")
	_, _ = io.WriteString(w, "{")
}

// ErrUnreachable says that a write may have been done, a problem that it was not.
func TestWhatIsAskedAgainAndWhatTheErrorSaysThen(t *testing.T) {
	type answers = []http.HandlerFunc
	for name, c := range map[string]struct {
		answers answers
		read    bool
		within  time.Duration
		asked   int
		problem api.Reason // "" is ErrUnreachable
	}{
		"a proxy's 503":                 {answers: answers{status(503)}, asked: 3},
		"a gateway's 503 in JSON":       {answers: answers{inJSON(503, `{"message":"no upstream"}`)}, asked: 3},
		"the same of a read":            {answers: answers{inJSON(503, `{"message":"no upstream"}`)}, read: true, asked: 3},
		"an answer that is cut short":   {answers: answers{cutShort}, asked: 3},
		"the caller ends in a pause":    {answers: answers{status(502)}, within: time.Millisecond, asked: 1},
		"too many, for 5 s":             {answers: answers{problem(api.TooMany, "5s")}, asked: 3, problem: api.TooMany},
		"too many, for longer":          {answers: answers{problem(api.TooMany, "6s")}, asked: 1, problem: api.TooMany},
		"too many, without a time":      {answers: answers{problem(api.TooMany, "")}, asked: 1, problem: api.TooMany},
		"another problem with a time":   {answers: answers{problem(api.Conflict, "1s")}, asked: 1, problem: api.Conflict},
		"no answer, then forbidden":     {answers: answers{status(502), problem(api.Forbidden, "")}, asked: 2},
		"no answer, then stale":         {answers: answers{status(502), problem(api.Stale, "")}, asked: 2, problem: api.Stale},
		"the same of a read, forbidden": {answers: answers{status(502), problem(api.Forbidden, "")}, read: true, asked: 2, problem: api.Forbidden},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := &inTurn{answers: c.answers}
				cl, _ := serveAwake(t, server, client.Config{})
				ctx, cancel := context.WithTimeout(t.Context(), cmp.Or(c.within, time.Hour))
				defer cancel()
				var err error
				if c.read {
					_, err = cl.Stages(ctx)
				} else {
					_, err = cl.Write(ctx, "bus", 0, person(`{"max_handlers":4}`))
				}
				synctest.Wait()
				require.Equal(t, c.asked, server.asked)
				p, refused := errors.AsType[*api.Problem](err)
				require.Equal(t, c.problem != "", refused, err)
				require.Equal(t, !refused, errors.Is(err, client.ErrUnreachable), err)
				if refused {
					require.Equal(t, c.problem, p.Reason)
				}
			})
		})
	}
}

// The server can still answer if only the way to it is cut, or stalls.
func TestAWriteThatArrivesInPartIsSentAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{})
		answerLost := func(w http.ResponseWriter, r *http.Request) {
			a.ServeHTTP(httptest.NewRecorder(), r)
			w.WriteHeader(http.StatusBadGateway)
		}
		inPart := func(w http.ResponseWriter, r *http.Request) {
			r.Body = io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF))
			a.ServeHTTP(w, r)
		}
		c, _ := serveAwake(t, &inTurn{answers: []http.HandlerFunc{inPart, a.ServeHTTP, answerLost, inPart}}, client.Config{})
		_, err := c.Write(t.Context(), "bus", 0, person(`{"max_handlers":4}`))
		require.NoError(t, err)
		_, err = c.Write(t.Context(), "bus", 0, person(`{"max_handlers":5}`))
		require.ErrorIs(t, err, client.ErrUnreachable, "it was applied")
	})
}

func TestAFetchThatIsCutShortFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, srv := serve(t, http.HandlerFunc(cutShort), client.Config{})
		require.ErrorIs(t, c.Fetch(t.Context(), "/debug/x", io.Discard), client.ErrUnreachable)
		require.NoError(t, srv.Close())
		require.ErrorIs(t, c.Fetch(t.Context(), "/debug/x", io.Discard), client.ErrUnreachable)
	})
}

func TestAnOlderServerSaysInJSONThatItIsNotReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, _ := serve(t, inJSON(503, `{"reason":"paused"}`), client.Config{})
		h, err := cl.Ready(t.Context())
		require.NoError(t, err)
		require.Equal(t, &api.Health{Reason: "paused"}, h)
	})
}

func TestThePausesBetweenManyAttemptsStopGrowing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const attempts = 20
		cl, _ := serve(t, status(503), client.Config{Attempts: attempts})
		began := time.Now()
		_, err := cl.Stages(t.Context())
		require.ErrorIs(t, err, client.ErrUnreachable)
		require.Less(t, time.Since(began), attempts*5*time.Second)
	})
}
