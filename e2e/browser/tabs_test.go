package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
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
