package conformance

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestWorkOutsideItsShardIsFound(t *testing.T) {
	const shards = 4
	for name, tc := range map[string]struct {
		shards int
		as     string // the key that the book is told
		says   string
	}{
		"as it should be":  {shards: shards, as: "one"},
		"one common queue": {as: "one", says: "a queue on 0 of 4 shards"},
		"another shard":    {shards: shards, as: "four", says: `key "four" was handled 1 times`},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: tc.shards}, func(t *testing.T, b *bus.Bus) {
				var book keyBook
				s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
					book.add("s", tc.as)
					return nil
				})
				bustest.Start(t, b)
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "one"}))
				rest()
				if err := book.checkShards(b, shards); tc.says == "" {
					require.NoError(t, err)
				} else {
					require.ErrorContains(t, err, tc.says)
				}
			})
		})
	}
}
