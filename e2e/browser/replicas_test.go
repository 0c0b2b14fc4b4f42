package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
)

// balance returns the page of the stage pay at an address where shown answers all reads, and the writes go to each
// of the handlers in turn.
func balance(t *testing.T, shown *tune.API, writes ...http.Handler) string {
	t.Helper()
	var turn atomic.Int64
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			shown.ServeHTTP(w, r)
			return
		}
		writes[int(turn.Add(1)-1)%len(writes)].ServeHTTP(w, r)
	}))
	t.Cleanup(func() { shown.Close(); srv.Close() })
	return srv.URL + "/ui/#/stages/pay"
}

// answered waits for the answer to a write, and returns what the page then says.
func (p *page) answered() string {
	p.Helper()
	p.waitFor("dialog [role=alert], .said p")
	return p.once("")
}

func TestAWriteIsOnlyForTheReplicaThatIsShown(t *testing.T) {
	t.Parallel()
	shown, other := newShop(t), newShop(t)
	a := newAPI(t, shown.bus)
	p := openPage(t, balance(t, a, newAPI(t, other.bus), a), "409")
	p.fill("#stages-concurrency", "3")
	p.press("Change…")
	p.confirm("ann")
	text := p.answered()
	require.Equal(t, 1, other.pay.Config().Concurrency)
	assert.Contains(t, text, "Nothing was changed")
	assert.Contains(t, text, "another replica")
	assert.NotContains(t, text, "Seda-Start")
	p.press("Change")
	p.shows("In force: Handlers at once 3.")
	require.Equal(t, 3, shown.pay.Config().Concurrency)
}

// The other replica knows nothing of the first attempt.
func TestADoubtOutlastsARefusalByAnotherReplica(t *testing.T) {
	t.Parallel()
	other := newShop(t)
	a := newAPI(t, newShop(t).bus)
	lost := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		a.ServeHTTP(httptest.NewRecorder(), r)
		http.Error(w, "upstream timed out", http.StatusGatewayTimeout)
	})
	p := openPage(t, balance(t, a, lost, newAPI(t, other.bus), a), "504", "409")
	p.fill("#stages-concurrency", "3")
	p.press("Change…")
	p.confirm("ann")
	p.press("Try again")
	p.until(`/another replica|In force/.test(document.body.innerText)`)
	require.Equal(t, 1, other.pay.Config().Concurrency)
	text := p.once("")
	assert.Contains(t, text, "may be in force or not")
	assert.NotContains(t, text, "Nothing was changed:")
	p.press("Try again")
	p.shows("In force: Handlers at once 3.") // with another key it would be refused as stale
}

// Both starts are at the same version, so that If-Match does not tell them apart.
func TestAChangeIsNotSentToAnotherStartOfTheProgram(t *testing.T) {
	t.Parallel()
	restarted := newShop(t)
	first, second := newAPI(t, newShop(t).bus), newAPI(t, restarted.bus)
	var serving atomic.Pointer[tune.API]
	serving.Store(first)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { serving.Load().ServeHTTP(w, r) }))
	t.Cleanup(func() { first.Close(); second.Close(); srv.Close() })
	p := openPage(t, srv.URL+"/ui/#/stages/pay", "409", "503", "ERR_")
	p.fill("#stages-concurrency", "3")
	p.press("Change…")
	p.waitFor("dialog")
	serving.Store(second)
	p.confirm("ann")
	require.Contains(t, p.answered(), "has started anew", "before the page knows")
	require.Equal(t, 1, restarted.pay.Config().Concurrency)

	first.Close()
	p.shows("Close this and look again.")
	require.True(t, evaluate[bool](p, `document.querySelector("dialog .main").disabled`))
	p.press("Cancel")
	p.until(`!document.querySelector("dialog")`)
	p.press("Change…")
	p.confirm("")
	p.shows("In force: Handlers at once 3.")
	require.Equal(t, 3, restarted.pay.Config().Concurrency)
}

// Each replica counts its ids from 1, so that a purge or a cancel would hit something that nobody has seen.
func TestIdsOfAnotherReplicaAreNotOffered(t *testing.T) {
	t.Parallel()
	shown, other := newShop(t), newShop(t)
	other.publish(t, 1, "order")
	a, b := newAPI(t, shown.bus), newAPI(t, other.bus)
	var astray atomic.Bool
	astray.Store(true)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if astray.Load() && (strings.HasSuffix(r.URL.Path, "/inflight") || r.URL.Path == "/v1/letters") {
			b.ServeHTTP(w, r)
			return
		}
		a.ServeHTTP(w, r)
	}))
	t.Cleanup(func() { a.Close(); srv.Close() })
	p := openPage(t, srv.URL+"/ui/#/letters")
	p.until(`/another replica|There are none/.test(document.body.innerText)`)
	require.Contains(t, p.once(""), "another replica")

	p.until(`location.hash = "#/stages/pay"`)
	p.press("In handlers now")
	p.until(`document.querySelector(".flights button, details [role=alert]")`)
	require.Contains(t, p.once(""), "another replica")
	require.False(t, evaluate[bool](p, `Boolean(document.querySelector(".flights button"))`))
	astray.Store(false)
	p.shows("Nothing.")
	require.NotContains(t, p.once(""), "another replica")
}

func TestNoTokenIsAskedForAtANameThatTheServerRefuses(t *testing.T) {
	t.Parallel()
	a := newAPI(t, newShop(t).bus)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Host = "shop.example"
		a.ServeHTTP(w, r)
	}))
	t.Cleanup(func() { a.Close(); srv.Close() })
	p := openPage(t, srv.URL+"/ui/", "403")
	p.shows("Options.Hosts")
	require.False(t, evaluate[bool](p, `Boolean(document.querySelector("input"))`))
}
