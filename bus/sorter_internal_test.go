package bus

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// No code of a user runs while a chunk is sorted, so that a test from outside cannot time a move for that.
func TestASorterNoticesAMoveBetweenTwoEnvelopes(t *testing.T) {
	b, err := New(Config{Shards: 4})
	require.NoError(t, err)
	defer func() { require.NoError(t, b.Close()) }()
	from, err := b.Stage("from", StageConfig{})
	require.NoError(t, err)
	next, err := b.Stage("next", StageConfig{})
	require.NoError(t, err)
	for homes := 1; homes < 4; homes++ {
		var ways sorter
		ways.find(from.parts()[0], &Envelope{Key: "k", Slip: Via("next")}, 0)
		require.False(t, ways.stale())
		require.NoError(t, next.Tune(func(c *StageConfig) { c.Concurrency = homes }))
		ways.find(from.parts()[0], &Envelope{Key: "k", Slip: Via("next")}, 1)
		require.True(t, ways.stale())
	}
}
