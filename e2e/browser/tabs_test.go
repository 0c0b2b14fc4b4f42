package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
)

// A browser has six connections to a server. With a stream on each, no tab can write.
func TestAHiddenTabKeepsNoConnection(t *testing.T) {
	t.Parallel()
	a := newAPI(t, newShop(t).bus)
	var streams atomic.Int32
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/streams":
			_, _ = fmt.Fprint(w, streams.Load()) // the page may have gone
			return
		case "/v1/events":
			streams.Add(1)
			defer streams.Add(-1)
		}
		a.ServeHTTP(w, r)
	}))
	t.Cleanup(func() { a.Close(); srv.Close() })
	address := srv.URL + "/ui/"
	p := openPage(t, address)
	p.waitFor(".link.ok")
	require.True(t, evaluate[bool](p, `Object.defineProperty(document, "hidden", { value: true, writable: true }).hidden`))
	p.until(`await (await fetch("/streams")).text() === "0"`)
	write(t, http.MethodPost, address, "v1/bus/pause", `{"actor":"ann","reason":"r"}`)
	p.until(`document.title.startsWith("Admission is paused")`)
	require.False(t, evaluate[bool](p, `document.hidden = false`))
	p.shows("ann paused admission")
}

// hush keeps all requests of the page back until it runs speak(), and returns when one for path is waiting.
func (p *page) hush(path string) {
	p.Helper()
	p.do(chromedp.Evaluate[chromedp.Void](`{
		const real = fetch, spoken = new Promise((done) => { window.speak = done; });
		window.waiting = [];
		window.fetch = async (url, options) => { waiting.push(url.pathname); await spoken; return real(url, options); };
	}`))
	p.until(fmt.Sprintf("waiting.includes(%q)", path))
}

const anHourLater = `{ const real = Date.now; Date.now = () => real() + 3600e3; }`

// A browser lets the timers of a hidden tab run once a minute, or not at all.
func TestATabThatHasSleptIsNotLive(t *testing.T) {
	t.Parallel()
	p := openPage(t, serveUI(t, newShop(t).bus, tune.Options{Open: true}))
	p.waitFor(".link.ok")
	require.True(t, evaluate[bool](p, `Object.defineProperty(document, "hidden", { value: true, writable: true }).hidden`))
	p.hush("/v1/stages")
	p.do(chromedp.Evaluate[chromedp.Void](anHourLater + `document.hidden = false; void document.dispatchEvent(new Event("visibilitychange"))`))
	p.until("true") // it has drawn
	text := p.once("")
	require.Contains(t, text, "not live")
	require.Contains(t, text, "Last known: ")
	require.NotContains(t, text, "The connection is lost", "nobody knows that")
	p.do(chromedp.Evaluate[chromedp.Void](`speak()`))
	p.waitFor(".link.ok")
}
