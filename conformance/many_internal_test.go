//go:build !race

package conformance

import (
	"testing"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// As with AutoShards on a large machine: most shards are idle, and some get none of a case's keys.
// The race detector would take a second over it, for races that fewer shards show as well.
func TestCasesThatFillAllShardsHoldOnMany(t *testing.T) {
	const shards = 192
	k := Kit{Shards: shards, New: func(t testing.TB, c bus.Config) *bus.Bus {
		t.Helper()
		c.Shards = shards
		return bustest.New(t, c)
	}}
	for name, run := range map[string]func(*bed){"own stage": ownStageOnAllShards, "defaults": zeroDefaults} {
		t.Run(name, func(t *testing.T) { inBubble(t, k, &Row{}, &check{run: run}) })
	}
}
