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
	"github.com/sedabus/seda/shedder"
)

// forkedTopic is a topic from which every other publish travels on to a stage that goes down.
type forkedTopic struct {
	service  time.Duration
	lag      bus.Lag
	ends     bool // the others end at the topic, instead of going on to a healthy stage
	producer bool
}

// A topic keeps its order, so it stops as a whole for one hop that finds no room.
func TestABranchThatIsDownDoesNotStopATopic(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]forkedTopic{
		"short bound":         {service: 5 * ms},
		"long bound":          {service: ms / 20, lag: bus.LagDrop},
		"the others end here": {service: 5 * ms, ends: true},
		"in lots":             {service: ms / 20, producer: true},
	} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(name, "/", shards), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, c.run)
			})
		}
	}
}

func (c forkedTopic) run(t *testing.T, b *bus.Bus) {
	const handlers, calm, pairs = 4, 200, 2000
	gate, sc := bustest.NewGate(), bus.StageConfig{Concurrency: handlers, Blocking: true}
	topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
	_, err := topic.Subscribe("reader", bus.StageConfig{Concurrency: 4 * handlers, Blocking: true}, c.lag, pause(4*c.service/3))
	require.NoError(t, err)
	bustest.Stage(t, b, "up", sc, pause(c.service))
	bustest.Stage(t, b, "down", sc, func(ctx context.Context, e *bus.Envelope) error {
		if e.Payload == true {
			return gate.Wait(ctx)
		}
		return pause(c.service)(ctx, e)
	})
	bustest.Start(t, b)
	p, publish := topic.Producer(), topic.TryPublish
	if c.producer {
		publish = p.TryPublish
	}
	var completed atomic.Int64
	healthy := bus.Envelope{OnDone: func(r bus.Result) {
		if r.End == bus.Completed {
			completed.Add(1)
		}
	}}
	if !c.ends {
		healthy.Slip = bus.Via("up")
	}
	for i := range pairs { // half of what each branch can do
		_ = publish(&healthy) // a refusal is missing from those completed
		_ = publish(&bus.Envelope{Slip: bus.Via("down"), Payload: i >= calm})
		time.Sleep(2 * c.service / handlers)
	}
	time.Sleep(10 * c.service)
	inTime := completed.Load()
	p.Close()
	gate.Open()
	bustest.Drain(t, b)
	require.EqualValues(t, pairs, inTime)
}
