package main

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune"
)

// neverReadAnew returns the page of the stage pay, whose settings cannot be read after the first change.
func neverReadAnew(t *testing.T, a *tune.API) string {
	t.Helper()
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
	return srv.URL + "/ui/#/stages/pay"
}

// The settings are read anew after each change, which takes its time over a slow line.
func TestAChangeIsShownBeforeTheSettingsAreReadAnew(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	p := openPage(t, neverReadAnew(t, newAPI(t, s.bus)))
	for _, c := range []struct{ setting, value string }{{"concurrency", "3"}, {"capacity", "50"}, {"concurrency", "5"}} {
		p.fill("#stages-"+c.setting, c.value)
		p.press("Change…")
		p.confirm("ann")
		p.until(`!document.querySelector("dialog") && !document.querySelector(".apply")`)
		require.Equal(t, c.value, evaluate[string](p, `document.querySelector("#stages-`+c.setting+`").value`))
	}
	require.Equal(t, "50", evaluate[string](p, `document.querySelector("#stages-capacity").value`))
	require.Equal(t, 5, s.pay.Config().Concurrency)

	const idle = "Credit settings, not in use"
	p.shows(idle)
	p.choose("#stages-full", "credit")
	p.press("Change…")
	p.confirm("ann")
	p.until(`!document.querySelector("dialog") && !document.querySelector(".apply")`)
	require.NotContains(t, evaluate[string](p, "document.body.innerText"), idle)
}

// Another start of the program counts its versions anew, and the page may read them before its stream is back.
func TestAChangeIsNotShownForAnotherStartOfTheProgram(t *testing.T) {
	t.Parallel()
	first, second := newAPI(t, newShop(t).bus), newShop(t)
	require.NoError(t, second.pay.Tune(func(c *bus.StageConfig) { c.Capacity = 77 }))
	restarted := newAPI(t, second.bus)
	var serving atomic.Pointer[tune.API]
	serving.Store(first)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		a := serving.Load()
		if a == restarted && r.URL.Path == "/v1/events" {
			<-r.Context().Done()
			return
		}
		a.ServeHTTP(w, r)
	}))
	t.Cleanup(func() { first.Close(); srv.CloseClientConnections(); srv.Close() })
	p := openPage(t, srv.URL+"/ui/#/stages/pay")
	p.fill("#stages-concurrency", "7")
	p.press("Change…")
	p.confirm("ann")
	p.shows("In force")

	serving.Store(restarted)
	first.Close()
	require.Equal(t, 1, second.pay.Config().Concurrency)
	p.until(`document.querySelector("#stages-capacity").value === "77" && document.querySelector("#stages-concurrency").value === "1"`)
}

func TestOwnerAndNoteOfAChangeAreShownBeforeTheSettingsAreReadAnew(t *testing.T) {
	t.Parallel()
	b, err := bus.New(bus.Config{Shards: 2})
	require.NoError(t, err)
	_, err = b.Stage("pay", bus.StageConfig{})
	require.NoError(t, err)
	require.NoError(t, b.Start())
	t.Cleanup(func() {
		require.NoError(t, b.Close())
		var s bus.Stats
		b.ReadStats(&s)
		require.NoError(t, s.Check())
	})
	p := openPage(t, neverReadAnew(t, newAPI(t, b)))
	const follows, held = "It follows the shards.", "ann holds this"
	text := func() string {
		p.confirm("ann")
		p.until(`!document.querySelector("dialog") && !document.querySelector(".apply")`)
		return evaluate[string](p, `document.querySelector("#stages-concurrency").closest(".knob").innerText`)
	}
	p.shows(follows)
	p.fill("#stages-concurrency", "3")
	p.press("Change…")
	p.choose("#ask-length", "30m")
	got := text()
	assert.NotContains(t, got, follows)
	assert.Contains(t, got, held)

	p.press("Back to it")
	p.press("Change…")
	got = text()
	assert.Contains(t, got, follows)
	assert.NotContains(t, got, held)
}
