package main

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
)

// Nine stages that have nothing to do with each other take two columns.
func TestAnArrowFromOutsideBeginsInNoStage(t *testing.T) {
	t.Parallel()
	b := bustest.New(t, bus.Config{})
	bustest.Start(t, b)
	for i := range 9 {
		s := bustest.Stage(t, b, fmt.Sprint("region-", i), bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
	}
	bustest.Drain(t, b)
	p := openPage(t, serveUI(t, b, tune.Options{Open: true}))
	p.until(`document.querySelectorAll(".from").length === 9`)
	require.False(t, evaluate[bool](p, `{
		const boxes = (selector) => [...document.querySelectorAll(selector)].map((e) => e.getBBox());
		boxes(".from").some((a) => boxes(".node > rect:first-of-type").some((n) => a.x > n.x && a.x < n.x + n.width));
	}`))
}

func TestWhatIsLongStaysInItsPlace(t *testing.T) {
	t.Parallel()
	name, text := "com.example.orders.incoming.payments.europe-west", strings.Repeat("502 Bad Gateway ", 300)
	p := openPage(t, serveUI(t, failed(t, name, text, text), tune.Options{Open: true})+"#/bus")
	p.waitFor(".node .name")
	assert.True(t, evaluate[bool](p, `document.querySelector(".node .name").getBBox().width + 10 < document.querySelector(".node > rect").getBBox().width`), "a name in the flow")
	p.press("4 more settings")
	p.waitFor("#bus-letters_max_bytes")
	assert.True(t, evaluate[bool](p, `((e) => e.scrollWidth <= e.clientWidth)(document.querySelector("#bus-letters_max_bytes"))`), "all digits of a value")

	p.do(chromedp.EmulateViewport(375, 800))
	p.press("Dead letters")
	p.press("Purge these")
	p.waitFor("dialog")
	assert.Equal(t, 375, evaluate[int](p, `document.documentElement.scrollWidth`), "a name in the filter")
	assert.Less(t, evaluate[int](p, `document.querySelector(".letters li").offsetHeight`), 800, "an error in the list")
	assert.Zero(t, evaluate[int](p, `((e) => e.scrollHeight - e.clientHeight)(document.querySelector("dialog"))`), "the question is in sight")
}
