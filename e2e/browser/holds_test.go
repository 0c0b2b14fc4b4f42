package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

func TestEachHoldOfAStageCanBeLifted(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.pay.Suspend(bus.Hold{By: "migration"})
	s.pay.Suspend(bus.Hold{By: "ann"})
	p := openPage(t, serveBriskly(t, s.bus, nil)+"#/stages/pay")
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
