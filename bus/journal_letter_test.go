package bus_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// A program that keeps its dead letters over a restart has only these entries to go by.
func TestTheEntryOfADeadLetterHasItsEndAndItsNextKey(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for name, c := range map[string]struct {
			err                 error
			rekey               bool
			stage, key, nextKey string
		}{
			"handler":          {errFails, false, "s", "old", "old"},
			"handler, rekeyed": {errFails, true, "s", "old", "new"},
			"hop, rekeyed":     {nil, true, "unknown", "new", "new"},
		} {
			t.Run(fmt.Sprint(shards, " ", name), func(t *testing.T) {
				journal := &tape{}
				bustest.Run(t, bus.Config{Shards: shards, Journal: journal}, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return c.err })
					bustest.Start(t, b)
					e := bus.Envelope{Key: "old", Slip: bus.Via("unknown")}
					if c.rekey {
						e.Rekey("new")
					}
					require.NoError(t, s.TryPublish(&e))
					bustest.Drain(t, b)

					last := journal.entries[len(journal.entries)-1]
					require.Equal(t, bus.OpDeadLetter, last.Op)
					require.Equal(t,
						[]string{bus.DeadLettered.String(), c.stage, c.key, c.nextKey},
						[]string{last.End.String(), last.Stage, last.Envelope.Key, last.NextKey})
				})
			})
		}
	}
}
