package client_test

import (
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

func says(body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", api.TypeJSON)
		_, _ = w.Write([]byte(body))
	}
}

// A stub, or another program at that port, may say 200 to everything.
func TestJSONThatTellsOfNoWriteIsNoSuccess(t *testing.T) {
	for _, body := range []string{`null`, " null\n", `{}`, `{"status":"ok"}`} {
		synctest.Test(t, func(t *testing.T) {
			c, _ := serve(t, says(body), client.Config{})
			refused := func(_ any, err error) {
				t.Helper()
				assert.ErrorIs(t, err, client.ErrNotAPI, body)
			}
			refused(c.Write(t.Context(), "bus", 0, person(`{"max_handlers":4}`)))
			refused(c.Purge(t.Context(), &api.LettersRequest{}))
			refused(c.Redrive(t.Context(), &api.LettersRequest{}))
			refused(c.Pause(t.Context(), &api.HoldRequest{}))
			refused(c.ResumeStage(t.Context(), "parse", &api.HoldRequest{}))
			if body[0] != '{' { // an empty object is what the API says to this one
				refused(nil, c.Cancel(t.Context(), "parse", "1", "ann", "test"))
			}
		})
	}
}

func TestForeignJSONAtTheRepetitionLeavesAWriteInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked atomic.Int32
		c, _ := serveAwake(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if asked.Add(1) == 1 {
				panic(http.ErrAbortHandler)
			}
			says(`{}`)(w, r)
		}), client.Config{})
		_, err := c.Write(t.Context(), "bus", 0, person(`{"max_handlers":4}`))
		require.ErrorIs(t, err, client.ErrUnreachable)
	})
}

// Else it would seem to be a bus without stages, dead letters or changes.
func TestJSONThatTellsNothingIsNoReading(t *testing.T) {
	for _, body := range []string{`{}`, `{"status":"ok"}`, `{"id":1,"name":"shop","version":3}`} {
		synctest.Test(t, func(t *testing.T) {
			c, _ := serve(t, says(body), client.Config{})
			refused := func(_ any, err error) {
				t.Helper()
				assert.ErrorIs(t, err, client.ErrNotAPI, body)
			}
			ctx := t.Context()
			refused(c.Alive(ctx))
			refused(c.Me(ctx))
			refused(c.OpenAPI(ctx))
			refused(c.Graph(ctx))
			refused(c.Stages(ctx))
			refused(c.Bus(ctx))
			refused(c.Stage(ctx, "parse"))
			refused(c.Recent(ctx, ""))
			refused(c.Recent(ctx, "parse"))
			refused(c.Settings(ctx, "bus"))
			refused(c.Advice(ctx, "parse"))
			refused(c.InFlight(ctx, "parse"))
			refused(c.Letters(ctx, client.LettersFilter{}))
			refused(c.Letter(ctx, "1"))
			refused(c.Content(ctx, "1"))
			refused(c.History(ctx, 0, 0))
		})
	}
}

// The texts are those of nginx. With all but the redirects, the address and its prefix are right.
func TestThePageOfAProxyIsToldWithWhatToMend(t *testing.T) {
	for _, c := range []struct {
		status         int
		page, to, want string
	}{
		{http.StatusBadRequest, "No required SSL certificate was sent", "", "wants a client certificate"},
		{http.StatusBadRequest, "The SSL certificate error", "", "wants a client certificate"},
		{http.StatusConflict, "sorry", "", "pages of its own"},
		{http.StatusPreconditionFailed, "sorry", "", "pages of its own"},
		{http.StatusUnprocessableEntity, "sorry", "", "pages of its own"},
		{http.StatusMovedPermanently, "", "https://ann:secret@ops.example/seda/v1/bus?secret#secret", `redirects to "https://ops.example/seda/v1/bus", which is not followed`},
		{http.StatusFound, "", "https://login.example/?secret", `redirects to "https://login.example/"`},
	} {
		synctest.Test(t, func(t *testing.T) {
			cl, _ := serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Location", c.to)
				http.Error(w, c.page, c.status)
			}), client.Config{})
			_, err := cl.Write(t.Context(), "bus", 0, person(`{"max_handlers":4}`))
			require.ErrorIs(t, err, client.ErrNotAPI)
			assert.Contains(t, err.Error(), c.want)
			assert.NotContains(t, err.Error(), "secret")
		})
	}
}

// A proxy that buffers holds back the headers too if it compresses.
func TestEventsThatNeverBeginAreNotSaidToHaveStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := serve(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }), client.Config{})
		for _, err := range c.Events(t.Context(), "") {
			require.ErrorIs(t, err, client.ErrUnreachable)
			require.ErrorContains(t, err, "no event has come; if other requests are answered, a proxy before it may buffer")
			break
		}
	})
}
