package main

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/chromedp/cdproto/security"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
)

// keepsItsReplica calls cut, and says whether the next stream is of the same start of the program.
func (p *page) keepsItsReplica(cut func()) bool {
	p.Helper()
	p.waitFor(".link.ok")
	p.with("model.js", "window.model = m.model; window.was = { ...model };")
	cut()
	p.until("model.links > was.links")
	return evaluate[bool](p, "model.start === was.start")
}

// Over HTTP/2 every attempt takes the same connection, which the server must not close.
func TestThePageFollowsItsHTTP2ConnectionToAnotherReplica(t *testing.T) {
	t.Parallel()
	shown, other := marked(t, 2), marked(t, 3)
	type toOther struct{}
	var astray atomic.Bool // new connections are
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Context().Value(toOther{}) == false {
			shown.ServeHTTP(w, r)
			return
		}
		other.ServeHTTP(w, r)
	}))
	srv.Config.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
		return context.WithValue(ctx, toOther{}, astray.Load())
	}
	srv.EnableHTTP2 = true
	srv.StartTLS()
	t.Cleanup(func() { srv.CloseClientConnections(); srv.Close() })
	p := openPage(t, "about:blank", "ERR_")
	p.host = srv.Listener.Addr().String()
	p.do(chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
		_, err := chromedp.Call(ctx, security.SetIgnoreCertificateErrors, security.SetIgnoreCertificateErrorsParams{Ignore: true})
		return err
	}), chromedp.Navigate(srv.URL+"/ui/#/stages/pay"))
	require.Equal(t, "22222", p.marks())
	require.False(t, p.keepsItsReplica(func() { astray.Store(true); srv.CloseClientConnections() }))
	p.shows("now shows another replica")
	require.Equal(t, "33333", p.marks())
}

func TestAnotherReplicaThatShutsDownDoesNotEndTheSearch(t *testing.T) {
	t.Parallel()
	shown, closed := replica(t, 2), replica(t, 3)
	closed.Close()
	all := []http.Handler{shown, closed, replica(t, 4)}
	var streams atomic.Int64
	first, cut := context.WithCancel(t.Context())
	defer cut()
	p := openPage(t, behind(t, func(r *http.Request) http.Handler {
		if r.URL.Path != "/v1/events" {
			return shown
		}
		if n := streams.Add(1) - 1; n > 0 {
			return all[n%3]
		}
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { shown.ServeHTTP(w, r.WithContext(first)) })
	}), "503")
	require.True(t, p.keepsItsReplica(cut))
}

// The browser would send each repetition on the connection that the last one has left idle.
func TestAWriteFindsTheReplicaBehindABalancerOfConnections(t *testing.T) {
	t.Parallel()
	shown, other := replica(t, 2), replica(t, 4)
	type late struct{}
	var written atomic.Bool
	var reads atomic.Int64
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method != http.MethodGet && r.Context().Value(late{}) == false:
			written.Store(true)
			other.ServeHTTP(w, r)
		case r.URL.Path == "/v1/stages/pay" && reads.Add(1)%2 == 1: // this reveals the balancer
			other.ServeHTTP(w, r)
		default:
			shown.ServeHTTP(w, r)
		}
	}))
	srv.Config.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
		return context.WithValue(ctx, late{}, written.Load())
	}
	srv.Start()
	t.Cleanup(func() { srv.CloseClientConnections(); srv.Close() })
	p := openPage(t, srv.URL+"/ui/#/stages/pay", "409")
	p.fill("#stages-concurrency", "3")
	p.press("Change…")
	p.confirm("ann")
	require.Contains(t, p.answered(), "In force: Handlers at once 3.")
}

func TestATabThatWasHiddenSaysThatItShowsAnotherReplica(t *testing.T) {
	t.Parallel()
	const notice = "now shows another replica"
	first, second := replica(t, 2), replica(t, 3)
	var gone atomic.Bool
	p := openPage(t, behind(t, func(*http.Request) http.Handler {
		if gone.Load() {
			return second
		}
		return first
	}), "503", "ERR_")
	p.shows("actor-2")
	require.True(t, evaluate[bool](p, `Object.defineProperty(document, "hidden", { value: true, writable: true }).hidden`))
	gone.Store(true)
	first.Close()
	p.shows(notice)
	p.until(`!document.querySelector(".said p")`)
	require.False(t, evaluate[bool](p, `document.hidden = false`))
	p.shows(notice)
}

// In an upgrade the page may come from a new replica, and show one that names its start in few answers.
func TestAHiddenTabKeepsTheStartOfAnOlderReplica(t *testing.T) {
	t.Parallel()
	a := replica(t, 2)
	older := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := httptest.NewRecorder()
		a.ServeHTTP(answer, r)
		_, _ = answer.Body.WriteTo(w) // the page may have gone
	})
	p := openPage(t, behind(t, func(r *http.Request) http.Handler {
		if r.URL.Path == "/v1/stages" {
			return older
		}
		return a
	}))
	p.waitFor(".link.ok")
	p.with("model.js", "window.model = m.model; window.start = model.start;")
	require.True(t, evaluate[bool](p, `Object.defineProperty(document, "hidden", { value: true, writable: true }).hidden`))
	p.hush("/v1/stages")
	p.do(chromedp.Evaluate[chromedp.Void](`window.before = model.now; speak()`))
	p.until("model.now !== before")
	require.True(t, evaluate[bool](p, "model.start === start"))
}
