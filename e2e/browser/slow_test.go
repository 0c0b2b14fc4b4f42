package main

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// The settings are read anew after each change, which takes its time over a slow line.
func TestAChangeIsShownBeforeTheSettingsAreReadAnew(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	a := newAPI(t, s.bus)
	var changed atomic.Bool
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodPatch:
			changed.Store(true)
		case changed.Load() && r.URL.Path == "/v1/stages/pay":
			<-r.Context().Done()
			return
		}
		a.ServeHTTP(w, r)
	}))
	t.Cleanup(func() { a.Close(); srv.CloseClientConnections(); srv.Close() })
	p := openPage(t, srv.URL+"/ui/#/stages/pay")
	for _, c := range []struct{ setting, value string }{{"concurrency", "3"}, {"capacity", "50"}, {"concurrency", "5"}} {
		p.fill("#stages-"+c.setting, c.value)
		p.press("Change…")
		p.confirm("ann")
		p.until(`!document.querySelector("dialog") && !document.querySelector(".apply")`)
		require.Equal(t, c.value, evaluate[string](p, `document.querySelector("#stages-`+c.setting+`").value`))
	}
	require.Equal(t, "50", evaluate[string](p, `document.querySelector("#stages-capacity").value`))
	require.Equal(t, 5, s.pay.Config().Concurrency)
}
