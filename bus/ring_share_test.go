package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// This is what the documentation advises: hops that enter a full ring at another stage may get next to nothing.
func TestFlowsThatEnterARingByOneStageShareIt(t *testing.T) {
	const call, calls = 9 * time.Millisecond, 400
	for _, shards := range []int{0, 2} {
		for _, full := range []bus.FullPolicy{bus.Block, bus.Credit} {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				stage := func(name string, concurrency int, takes time.Duration) *bus.Stage {
					c := bus.StageConfig{Full: full, Capacity: 16, Concurrency: concurrency, Blocking: true}
					return bustest.Stage(t, b, name, c, func(context.Context, *bus.Envelope) error {
						time.Sleep(takes)
						return nil
					})
				}
				stage("quick", 2, call/9)
				stage("slow", 1, call)
				bustest.Start(t, b)
				var ended [2]atomic.Int64
				for i, slip := range []bus.Slip{bus.Via("quick", "slow", "quick"), bus.Via("quick", "slow")} {
					e := &bus.Envelope{Slip: slip, OnDone: func(bus.Result) { ended[i].Add(1) }}
					defer keepFull(t.Context(), stage(fmt.Sprint("door", i), 4, call/45), e)()
				}
				time.Sleep(calls * call)
				for i := range ended {
					require.InDelta(t, calls/2, ended[i].Load(), calls/10, "flow %d with %d shards and %v", i, shards, full)
				}
			})
		}
	}
}
