package main

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/tune/api"
)

// The buffers of a slow line hold minutes of figures, which keep coming, ever older.
func TestOldFiguresAreNotShownAsLive(t *testing.T) {
	t.Parallel()
	for name, rest := range map[string]string{"old readings": "%s", "a reading that does not end": "%.1s"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newAPI(t, failed(t, "pay", "declined"))
			reading := httptest.NewRecorder()
			a.ServeHTTP(reading, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/v1/stages", nil))
			frame := fmt.Sprintf("event: stats\ndata: %s\n\n", bytes.TrimSpace(reading.Body.Bytes()))
			mended := make(chan struct{})
			srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != "/v1/events" || drip(w, r, mended, frame, fmt.Sprintf(rest, frame)) {
					a.ServeHTTP(w, r)
				}
			}))
			t.Cleanup(func() { a.Close(); srv.CloseClientConnections(); srv.Close() })
			p := openPage(t, srv.URL+"/ui/", "ERR_")
			p.waitFor(".link.ok")
			p.until(`document.querySelector(".link.bad") && document.body.innerText.includes("too slow")`)
			assert.NotContains(t, p.once("too slow"), "The connection is lost")
			p.press("Dead letters")
			p.press("Purge all")
			p.shows("If the line stays slow, use sedactl.")
			close(mended)
			p.waitFor(".link.ok")
		})
	}
}

// drip sends first, and then rest again and again. It returns true, having sent nothing, if the line is mended already.
func drip(w http.ResponseWriter, r *http.Request, mended <-chan struct{}, first, rest string) bool {
	select {
	case <-mended:
		return true
	default:
	}
	w.Header().Set("Content-Type", api.TypeEvents)
	for text := first; ; text = rest {
		if _, err := fmt.Fprint(w, text); err != nil || http.NewResponseController(w).Flush() != nil {
			return false
		}
		select {
		case <-time.After(time.Second / 2):
		case <-mended:
			return false
		case <-r.Context().Done():
			return false
		}
	}
}

// Many seconds may pass in which nothing comes that would make the page draw.
func TestTheAgeOfOldFiguresKeepsRising(t *testing.T) {
	t.Parallel()
	a := newAPI(t, newShop(t).bus)
	srv := httptest.NewServer(a)
	t.Cleanup(func() { a.Close(); srv.Close() })
	p := openPage(t, srv.URL+"/ui/", "503", "ERR_")
	p.waitFor(".link.ok")
	p.hush("/v1/graph")
	a.Close()
	p.until(`waiting.includes("/v1/events")`)
	p.do(chromedp.Evaluate[chromedp.Void](anHourLater))
	p.shows(", 1 h ")
}

func TestALoginOfAProxyThatHasRunOutIsNamed(t *testing.T) {
	t.Parallel()
	a := newAPI(t, newShop(t).bus)
	var over atomic.Bool
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/login" {
			t.Error("the page follows a redirect")
			return
		}
		if over.Load() {
			http.Redirect(w, r, "/login", http.StatusFound)
			return
		}
		a.ServeHTTP(w, r)
	}))
	t.Cleanup(func() { a.Close(); srv.CloseClientConnections(); srv.Close() })
	p := openPage(t, srv.URL+"/ui/", "ERR_")
	p.waitFor(".link.ok")
	over.Store(true)
	srv.CloseClientConnections()
	p.shows("reload this page")
}
