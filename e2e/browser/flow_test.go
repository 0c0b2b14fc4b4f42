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

func succeed(context.Context, *bus.Envelope) error { return nil }

// Behind a stage a way would seem to begin or end there.
func TestNoWayPassesBehindAStage(t *testing.T) {
	t.Parallel()
	b := bustest.New(t, bus.Config{})
	bustest.Start(t, b)
	first := bustest.Stage(t, b, "first", bus.StageConfig{}, succeed)
	bustest.Stage(t, b, "last", bus.StageConfig{}, succeed)
	slips := [][]string{{"last"}, {"region-0", "last", "first"}, {"region-3", "region-3"}} // past a layer, back, and in a loop
	for i := range 19 {
		s := bustest.Stage(t, b, fmt.Sprint("region-", i), bus.StageConfig{}, succeed)
		slips = append(slips, []string{s.Name(), "last"})
	}
	for _, slip := range slips {
		require.NoError(t, first.Publish(t.Context(), &bus.Envelope{Slip: bus.Via(slip...)}))
	}
	bustest.Drain(t, b)
	p := openPage(t, serveUI(t, b, tune.Options{Open: true}))
	p.until(`document.querySelectorAll("svg > .way").length === 41`)
	require.Empty(t, evaluate[[]string](p, `{
		const boxes = [...document.querySelectorAll(".node > rect:first-of-type")].map((e) => e.getBBox());
		const hidden = ({ x, y }) => boxes.some((n) => x > n.x + 1 && x < n.x + n.width - 1 && y > n.y && y < n.y + n.height);
		const points = (way) => Array.from({ length: 100 }, (_, i) => way.getPointAtLength(way.getTotalLength() * i / 100));
		[...document.querySelectorAll("svg > .way")].filter((way) => points(way).some(hidden)).map((way) => way.textContent);
	}`))
	require.Zero(t, evaluate[int](p, `((e) => e.scrollHeight - e.clientHeight)(document.querySelector(".flow"))`), "nor is a stage out of sight below")
}

func TestNoWayLeadsToASubscriberThatHasLeft(t *testing.T) {
	t.Parallel()
	b := bustest.New(t, bus.Config{})
	news, err := b.Stage("news", bus.StageConfig{Delivery: bus.PubSub})
	require.NoError(t, err)
	for _, name := range []string{"mail", "audit"} {
		_, err := news.Subscribe(name, bus.StageConfig{}, bus.LagWait, succeed)
		require.NoError(t, err)
	}
	bustest.Start(t, b)
	require.NoError(t, news.Publish(t.Context(), &bus.Envelope{}))
	bustest.Drain(t, b)
	require.NoError(t, news.Unsubscribe("audit"))
	p := openPage(t, serveUI(t, b, tune.Options{Open: true}))
	p.waitFor(".flow .from")
	require.Equal(t, []string{"news to news.mail"}, evaluate[[]string](p, `[...document.querySelectorAll("svg > .way")].map((e) => e.textContent.split(":")[0])`))
}

// After a redrive, say. On the way from the stage before, its "0/s" would say that the work stops there.
func TestTheArrowFromOutsideKeepsOffTheWayFromAStage(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.gate.Open()
	s.publish(t, 1, "order")
	ship, _ := s.bus.Lookup("ship")
	require.NoError(t, ship.Publish(t.Context(), &bus.Envelope{}))
	bustest.Drain(t, s.bus)
	p := openPage(t, serveUI(t, s.bus, tune.Options{Open: true}))
	p.until(`document.querySelectorAll(".flow .from").length === 2 && document.querySelector("svg > .way")`)
	way := evaluate[float64](p, `document.querySelector("svg > .way").getBBox().y`)
	arrows := evaluate[[]float64](p, `[...document.querySelectorAll(".from .way")].map((e) => e.getBBox().y)`)
	require.InDelta(t, way, arrows[0], .5, "the first stage has no other")
	require.Greater(t, way-arrows[1], 12.)
}
