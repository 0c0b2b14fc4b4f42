package bus_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The door cannot know where the flood goes, and lets it pass. A higher class waits in the line, too.
func TestTheLineOfASlowBranchMovesBesideWorkThatPassesIt(t *testing.T) {
	idle, busy := keyOnShard(1, 4), keyOnShard(2, 4)
	for name, x := range map[string]struct {
		shards int
		slip   bus.Slip
		divert func(*bus.Envelope)
	}{
		"rekeyed": {4, bus.Via("slow"), func(e *bus.Envelope) { e.Rekey(busy) }},
		"pushed":  {0, bus.Slip{}, func(e *bus.Envelope) { e.Push("slow") }},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: x.shards}, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{Full: bus.Credit, Blocking: true, Capacity: 8, Classes: []bus.Class{{Name: "high"}, {Name: "low", MinShare: 40}}}
				fork := bustest.Stage(t, b, "fork", c, func(_ context.Context, e *bus.Envelope) error {
					if time.Sleep(time.Millisecond); e.Key == idle {
						x.divert(e)
					}
					return nil
				})
				newSleeper(t, b, "slow", bus.StageConfig{Blocking: true, Capacity: 16}, 10*time.Millisecond)
				publish := func(ctx context.Context, class string) error {
					return fork.Publish(ctx, &bus.Envelope{Key: busy, Slip: bus.Via("slow"), Meta: &bus.Meta{Class: class}})
				}
				bustest.Start(t, b)
				require.NoError(t, fork.TryPublish(new(bus.Envelope))) // ends there: the other branch
				saturate(func(ctx context.Context, _ *bus.Envelope) error {
					return fork.Publish(ctx, &bus.Envelope{Key: idle, Slip: x.slip})
				}, 0)
				for range 3 {
					saturate(func(ctx context.Context, _ *bus.Envelope) error { return publish(ctx, "high") }, 0)
				}
				time.Sleep(time.Second)
				ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second) // it has 40 % of the turns, in the line and then for a credit
				defer cancel()
				for i := range 20 {
					require.NoError(t, publish(ctx, "low"), "publish %d", i)
				}
			})
		})
	}
}
