package main

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/tune"
)

// Handlers of other shards, or for other keys, have time meanwhile.
func TestAHotShardIsABottleneck(t *testing.T) {
	t.Parallel()
	p := openPage(t, serveUI(t, newShop(t).bus, tune.Options{Open: true}))
	p.with("health.js", `window.said = (back, utilisation) => {
		const stages = [{ name: "front" }, { name: "back", delivered: 5000, ...back }].map((s) => ({ service: {}, concurrency: 4, ...s }));
		const rates = new Map(["", "front", "back"].map((n) => [n, { in: 100, refused: n === "front" ? [{ why: "shed", rate: 50 }] : [], dropped: [] }]));
		const all = m.overall({ now: { bus: { shards: 4 }, stages }, rates, latest: { back: { utilisation } }, graph: { edges: [{ from: "front", to: "back" }] } });
		return all.stages[1].health.notes[0]?.text ?? "";
	};`)
	for _, c := range []struct {
		handlers         int
		shard, key, busy float64
		want             string
	}{
		{4, .45, .35, .5, "The bottleneck: shard 3 has 45 % of its work, and the handler there is busy 90 % of the time."},
		{4, .45, .35, .3, ""},
		{4, .26, 0, .95, "The bottleneck: 4 handlers, busy 95 % of the time."},
		{16, .6, .5, .12, "The bottleneck: one key causes 50 % of its work, and keeps a handler busy 96 % of the time."},
		{16, .6, 0, .5, ""},
		{16, .25, .25, .5, ""}, // spread
	} {
		assert.Equal(t, c.want, evaluate[string](p, fmt.Sprintf(
			`said({ concurrency: %d, heat: { shards: 4, shard: 3, shard_share: %g, key_share: %g } }, %g)`, c.handlers, c.shard, c.key, c.busy)), "%+v", c)
	}
}
