package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
)

// replica returns an API whose stage pay has n handlers, which "actor-n" has set.
func replica(t *testing.T, n int) *tune.API {
	t.Helper()
	a := newAPI(t, newShop(t).bus)
	srv := httptest.NewServer(a)
	defer srv.Close()
	patch(t, srv.URL+"/ui/", fmt.Sprintf(`{"actor":"actor-%d","reason":"r","settings":{"concurrency":%[1]d}}`, n))
	return a
}

// marked is a replica whose charts end at n a second.
func marked(t *testing.T, n int) http.Handler {
	t.Helper()
	a := replica(t, n)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/recent") {
			a.ServeHTTP(w, r)
			return
		}
		answer := httptest.NewRecorder()
		a.ServeHTTP(answer, r)
		for _, name := range []string{"Seda-Start", "Connection"} {
			w.Header()[name] = answer.Header()[name]
		}
		_, _ = fmt.Fprintf(w, `{"points":[{"seq":1,"at":"2030-01-02T03:04:05Z","in":%d}]}`, n) // the page may have gone
	})
}

// behind returns the page of the stage pay at an address where pick chooses who answers.
func behind(t *testing.T, pick func(*http.Request) http.Handler) string {
	t.Helper()
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { pick(r).ServeHTTP(w, r) }))
	t.Cleanup(func() { srv.CloseClientConnections(); srv.Close() })
	return srv.URL + "/ui/#/stages/pay"
}

// marks waits for the live figures, the settings, the last change and the charts of the bus and the stage, and
// returns the number of the replica that each is of.
func (p *page) marks() string {
	p.Helper()
	p.until(`(window.marks = [
		document.querySelector("td[data-name=busy]").innerText.match(/\/ (\d)/)[1],
		document.querySelector("#stages-concurrency").value,
		document.querySelector(".entries").innerText.match(/actor-(\d)/)[1],
		...[".verdict", ".panel"].map((s) => document.querySelector(s + " .chart [role=img]").ariaLabel.match(/now \w+ (\d)/)[1]),
	].join(""))`)
	return evaluate[string](p, "marks")
}

func TestAllThatIsShownIsOfOneReplica(t *testing.T) {
	t.Parallel()
	shown, other := marked(t, 2), marked(t, 3)
	turns := map[string]*atomic.Int64{}
	for _, path := range []string{"graph", "history", "recent", "stages/pay", "stages/pay/recent"} {
		turns["/v1/"+path] = new(atomic.Int64)
	}
	p := openPage(t, behind(t, func(r *http.Request) http.Handler {
		if turn := turns[r.URL.Path]; turn != nil && turn.Add(1)%3 != 0 {
			return other
		}
		return shown
	}))
	require.Equal(t, "22222", p.marks())
}

// Such a balancer leaves a browser with connections to other replicas, which it would use again and again.
func TestTheReplicaIsFoundBehindABalancerOfConnections(t *testing.T) {
	t.Parallel()
	shown, other := marked(t, 2), marked(t, 3)
	type late struct{}
	var streaming atomic.Bool
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/events" {
			streaming.Store(true)
		} else if r.Context().Value(late{}) == false {
			other.ServeHTTP(w, r)
			return
		}
		shown.ServeHTTP(w, r)
	}))
	srv.Config.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
		return context.WithValue(ctx, late{}, streaming.Load())
	}
	srv.Start()
	t.Cleanup(func() { srv.CloseClientConnections(); srv.Close() })
	require.Equal(t, "22222", openPage(t, srv.URL+"/ui/#/stages/pay").marks())
}

func TestWhatOnlyAnotherReplicaAnswersIsNotDenied(t *testing.T) {
	t.Parallel()
	shown, other := marked(t, 2), marked(t, 3)
	var mended atomic.Bool
	p := openPage(t, behind(t, func(r *http.Request) http.Handler {
		if r.URL.Path == "/v1/events" || mended.Load() {
			return shown
		}
		return other
	}))
	p.until(`document.querySelector("#stages-concurrency") || [".panel", "[aria-labelledby=latest]", ".verdict .chart", ".panel .chart"].every(
		(s) => document.querySelector(s).innerText.includes("another replica"))`)
	require.False(t, evaluate[bool](p, `Boolean(document.querySelector("#stages-concurrency"))`))
	assert.NotContains(t, p.once(""), "None since")
	p.press("Changes")
	p.waitFor("#changes")
	assert.NotContains(t, p.once("another replica"), "Nothing was changed")
	mended.Store(true)
	p.until(`location.hash = "#/stages/pay"`)
	assert.Equal(t, "22222", p.marks())
	assert.NotContains(t, p.once(""), "another replica")
}

// A hidden tab has no stream, and opens a new one when it is looked at again.
func TestATabComesBackToItsReplica(t *testing.T) {
	t.Parallel()
	shown, other := marked(t, 2), marked(t, 3)
	var polls, streams atomic.Int64
	p := openPage(t, behind(t, func(r *http.Request) http.Handler {
		if r.URL.Path == "/v1/stages" && polls.Add(1)%2 == 1 || r.URL.Path == "/v1/events" && streams.Add(1)%2 == 0 {
			return other
		}
		return shown
	}))
	require.Equal(t, "22222", p.marks())
	p.with("model.js", "window.model = m.model; window.links = model.links;")
	require.True(t, evaluate[bool](p, `Object.defineProperty(document, "hidden", { value: true, writable: true }).hidden`))
	p.hush("/v1/stages")
	p.do(chromedp.Evaluate[chromedp.Void](`window.before = model.now; speak()`))
	p.until("model.now !== before")
	assert.Equal(t, "22222", p.marks())
	p.until(`!(document.hidden = false) && model.links > links && (window.before = model.now)`)
	p.until("model.now !== before")
	assert.Equal(t, "22222", p.marks())
}

func TestNothingIsLeftOfAReplicaThatHasGone(t *testing.T) {
	t.Parallel()
	for _, hidden := range []bool{false, true} {
		first, second := replica(t, 2), replica(t, 3)
		var gone atomic.Bool
		p := openPage(t, behind(t, func(*http.Request) http.Handler {
			if gone.Load() {
				return second
			}
			return first
		}), "503", "ERR_")
		p.shows("actor-2")
		p.waitFor("#stages-concurrency")
		p.with("model.js", "window.model = m.model;")
		p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(`{
			Object.defineProperty(document, "hidden", { value: %t });
			const real = fetch; // only the live figures come from now on
			window.fetch = (url, options) => (/v1.(events|stages)$/.test(url) ? real(url, options) : new Promise(() => {}));
		}`, hidden)))
		gone.Store(true)
		first.Close()
		p.until(`document.querySelector("td[data-name=busy]").innerText.includes("/ 3")`)
		require.NotContains(t, p.once(""), "actor-2")
		require.False(t, evaluate[bool](p, `Boolean(document.querySelector("#stages-concurrency"))`))
		p.shows("now shows another replica")
	}
}

// Every read ends at the replica that is shown, so in a round robin the next request is always for another.
func TestAWriteFindsTheReplicaInARoundRobin(t *testing.T) {
	t.Parallel()
	shops := []*shop{newShop(t), newShop(t), newShop(t)}
	var all []http.Handler
	for _, s := range shops {
		all = append(all, newAPI(t, s.bus))
	}
	var reads, writes atomic.Int64
	p := openPage(t, behind(t, func(r *http.Request) http.Handler {
		switch {
		case r.Method != http.MethodGet:
			return all[writes.Add(1)%3]
		case r.URL.Path == "/v1/stages/pay":
			return all[reads.Add(1)%3]
		}
		return all[0]
	}), "409")
	p.fill("#stages-concurrency", "3")
	p.press("Change…")
	p.confirm("ann")
	require.Contains(t, p.answered(), "In force: Handlers at once 3.")
	for i, want := range []int{3, 1, 1} {
		assert.Equal(t, want, shops[i].pay.Config().Concurrency)
	}
}
