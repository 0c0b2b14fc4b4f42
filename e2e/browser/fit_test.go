package main

import (
	"context"
	"fmt"
	"testing"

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
