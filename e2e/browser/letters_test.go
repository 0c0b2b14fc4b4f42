package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
)

// A handler has sent them to an empty name. The API refuses that as a filter.
func TestLettersWithoutAStageArePurgedAsAKind(t *testing.T) {
	t.Parallel()
	b := bustest.New(t, bus.Config{})
	s := bustest.Stage(t, b, "route", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
		e.Slip = bus.Via(e.Key)
		return nil
	})
	bustest.Start(t, b)
	for _, to := range []string{"", "", "gone"} {
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: to}))
	}
	_, err := b.Shutdown(t.Context())
	require.NoError(t, err)
	p := openPage(t, serveUI(t, b, tune.Options{Open: true}))
	p.do(chromedp.Evaluate[chromedp.Void](`void (location.hash = "#/letters?stage=route")`)) // as "Its dead letters" does
	require.Contains(t, p.once("None matches."), "kept under the stage where it would go on")
	p.choose(".filter select", "")
	p.press("Purge these")
	p.confirm("ann")
	p.shows("2 letters purged.")
	require.Len(t, b.Letters().List(bus.LetterFilter{Stage: "gone"}), 1)
	bustest.RequireBalanced(t, b)
}

// failed returns a bus that has ended with a dead letter of each of these errors.
func failed(t *testing.T, stage string, errs ...string) *bus.Bus {
	t.Helper()
	b := bustest.New(t, bus.Config{})
	s := bustest.Stage(t, b, stage, bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error { return bus.DeadLetter(e.Key) })
	bustest.Start(t, b)
	for _, text := range errs {
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: text}))
	}
	bustest.Drain(t, b)
	return b
}

// Each start of the program has a letter 1.
func TestAPurgeIsNotSentToAnotherStartOfTheProgram(t *testing.T) {
	t.Parallel()
	first, second := newAPI(t, failed(t, "pay", "of the first start")), newAPI(t, failed(t, "pay", "of the second start"))
	var serving atomic.Pointer[tune.API]
	serving.Store(first)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { serving.Load().ServeHTTP(w, r) }))
	t.Cleanup(func() { second.Close(); srv.CloseClientConnections(); srv.Close() })
	p := openPage(t, srv.URL+"/ui/#/letters", "503", "ERR_")
	p.press("Purge letter 1")
	p.waitFor("dialog")
	const barred = `document.querySelector("dialog .main").disabled`
	first.Close()
	p.shows("not live")
	assert.True(t, evaluate[bool](p, barred), "nobody knows who would answer")
	serving.Store(second)
	p.waitFor(".link.ok")
	require.True(t, evaluate[bool](p, barred))
	p.shows("The program has started anew")
	p.press("Cancel")
	p.shows("of the second start")
	p.press("Purge letter 1")
	p.confirm("ann")
	p.shows("1 letter purged.")
}

func TestABoundThatDeletesLettersSaysSoBeforehand(t *testing.T) {
	t.Parallel()
	p := openPage(t, serveUI(t, newShop(t).bus, tune.Options{Open: true})+"#/bus")
	p.press("4 more settings")
	for _, c := range []struct {
		setting, value string
		deletes        bool
	}{{"count", "5", true}, {"count", "5000000", false}, {"age", "1h", true}} {
		p.fill("#bus-letters_max_"+c.setting, c.value)
		p.press("Change…")
		assert.Equal(t, c.deletes, strings.Contains(p.once("Change the bus"), "are deleted"), c)
		p.press("Cancel")
		p.press("Discard")
	}
}

func TestTheNumbersOfAPayloadKeepTheirDigits(t *testing.T) {
	t.Parallel()
	reveal := func(bus.Letter) (any, map[string]string) { return map[string]int64{"order": 1790123456789012345}, nil }
	p := openPage(t, serveUI(t, failed(t, "pay", "declined"), tune.Options{Open: true, Reveal: reveal})+"#/letters")
	p.press("pay handler")
	p.press("Show")
	require.Contains(t, p.once(`"order"`), `"order": 1790123456789012345`)
}

func TestTheFilterOfLettersIsThatOfTheAddress(t *testing.T) {
	t.Parallel()
	p := openPage(t, serveUI(t, failed(t, "pay", "declined"), tune.Options{Open: true})+"#/letters?stage=gone")
	p.shows("None matches.")
	assert.Equal(t, "gone", evaluate[string](p, `document.querySelector(".filter select").value`))
	p.do(chromedp.Evaluate[chromedp.Void](`location.hash = "#/letters"`))
	p.shows("declined")
}
