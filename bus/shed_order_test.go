package bus_test

import (
	"context"
	"runtime"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// Beside a shedder lanes are emptied into the queue, while their producers go on.
func TestProducersKeepTheirOrderBesideAShedder(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	each := 150_000
	if underRace {
		each = 3_000
	}
	var last [3]int
	overtaken := 0
	b := bustest.New(t, bus.Config{NewShedder: shedder.Default})
	s := bustest.Stage(t, b, "s", bus.StageConfig{}, bus.Typed(func(_ context.Context, m rusher, _ *bus.Envelope) error {
		if m.seq < last[m.producer] {
			overtaken++
		}
		last[m.producer] = m.seq
		return nil
	}))
	bustest.Start(t, b)
	var all sync.WaitGroup
	for producer := range last {
		all.Go(func() {
			p := s.Producer()
			defer p.Close()
			for seq := range each {
				_ = p.Publish(t.Context(), &bus.Envelope{Payload: rusher{producer: producer, seq: seq}}) // some may be shed
			}
		})
	}
	all.Wait()
	bustest.Drain(t, b)
	require.Zero(t, overtaken)
}
