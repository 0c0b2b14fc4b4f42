package main

import (
	"context"
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/tune"
)

func TestEachHoldOfAStageCanBeLifted(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.pay.Suspend(bus.Hold{By: "migration"})
	s.pay.Suspend(bus.Hold{By: "ann"})
	p := openTimeless(t, serveBriskly(t, s.bus, nil)+"#/stages/pay")
	p.until(`[...document.querySelectorAll(".note")].find((e) => e.innerText.includes("by ann")).querySelector("button").click() ?? true`)
	p.confirm("ann")
	p.shows("The hold of ann is lifted; others stay.")
	require.Len(t, s.pay.Holds(), 1)
	require.Equal(t, "migration", s.pay.Holds()[0].By)

	p.until(`document.querySelectorAll(".note").length === 1`)
	p.press("Resume")
	p.waitFor("dialog")
	s.pay.Suspend(bus.Hold{By: "bob"})
	p.confirm("")
	p.shows("The hold of migration is lifted; others stay.")
}

func TestSheddingThatIsOffForAWhileComesBack(t *testing.T) {
	t.Parallel()
	b := bustest.New(t, bus.Config{NewShedder: shedder.Default})
	bustest.Stage(t, b, "pay", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
	p := openPage(t, serveUI(t, b, tune.Options{Open: true}))
	for _, c := range []struct{ link, setting string }{{"pay", "#shedder-mode"}, {"Limits of the bus", "#bus-shedding"}} {
		p.press(c.link)
		p.waitFor(c.setting)
		p.choose(c.setting, "off")
		p.press("Change…")
		p.waitFor("dialog")
		p.choose("#ask-length", "5m")
		p.confirm("ann")
		assert.Contains(t, p.once("ann holds this"), "then back to the program's value", c.setting)
	}
}

func TestChangesAreFoundByTheWordsThatAreShown(t *testing.T) {
	t.Parallel()
	address := serveUI(t, newShop(t).bus, tune.Options{Open: true})
	write(t, http.MethodPost, address, "v1/stages/pay/suspend", `{"actor":"ann","reason":"the \"bank\" is down"}`)
	patch(t, address, `{"actor":"bob","reason":"r","settings":{"concurrency":4}}`)
	p := openPage(t, address+"#/changes")
	p.shows("ann suspended pay")
	for text, want := range map[string]int{"ann suspended pay": 1, `"bank" is`: 1, "Handlers at once": 1, "concurrency": 1, "pay": 2, "actor": 0} {
		p.fill("input[type=search]", text)
		p.until("true")
		assert.Equal(t, want, evaluate[int](p, `document.querySelectorAll(".entries li").length`), text)
	}
}
