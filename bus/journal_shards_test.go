package bus_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

// It prints the table "Behind a slow journal" of docs/sharding.md, and holds its advice.
func TestWhatHelpsShardsBehindAJournal(t *testing.T) {
	if os.Getenv("SEDA_LONG") == "" {
		t.Skip("it takes SEDA_LONG")
	}
	type remedies map[string]func(*bus.StageConfig)
	classes := []bus.Class{{Name: "high"}, {Name: "low"}}
	for _, c := range []struct {
		name  string
		line  journalLine
		helps remedies
	}{
		{
			"three in a row",
			journalLine{shards: 4, stages: 3, config: bus.StageConfig{Concurrency: 4}},
			remedies{"Blocking": func(c *bus.StageConfig) { c.Blocking = true }},
		},
		{
			"classes and keys",
			journalLine{shards: 4, stages: 1, keys: true, config: bus.StageConfig{Concurrency: 4, Blocking: true, Classes: classes}},
			remedies{
				"Spread":                      func(c *bus.StageConfig) { c.Spread = true },
				"four times as many handlers": func(c *bus.StageConfig) { c.Concurrency *= 4 },
			},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			unsharded := c.line
			unsharded.shards = 0
			unsharded.logRate(t, "without shards")
			sharded := c.line.logRate(t, "with shards")
			for name, change := range c.helps {
				helped := c.line
				change(&helped.config)
				require.Greater(t, helped.logRate(t, "with shards and "+name), 2*sharded)
			}
		})
	}
}

// logRate measures, logs and returns the messages a second.
func (l *journalLine) logRate(t *testing.T, what string) float64 {
	t.Helper()
	const n = 40_000
	rate := n / l.takes(t, n).Seconds()
	t.Logf("%7.0f a second %s", rate, what)
	return rate
}
