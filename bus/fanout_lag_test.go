package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
)

// A publish ends the same whether somebody waits for its Result or not, and in one chunk with the other kind.
func TestEndsOfPublishesBesideALaggard(t *testing.T) {
	const each = 100
	failing := func(kind int, err error) bus.Handler {
		return func(_ context.Context, e *bus.Envelope) error {
			if e.Payload == kind {
				return err
			}
			return nil
		}
	}
	for i := range 4 {
		var hooked, heard atomic.Int32
		shards, others := 4*(i%2), i/2 // with others one of each four fails at a further subscriber
		hooks := bus.Hooks{Drop: func(all []bus.DropInfo) {
			for k := range all {
				if d := &all[k]; d.Reason == reason.Lag && d.Stage == "t.1" && d.Envelope.Attempt() == 0 {
					hooked.Add(1)
				}
			}
		}}
		t.Run(fmt.Sprint(shards, others), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
				topic, err := b.Stage("t", bus.StageConfig{Delivery: bus.PubSub})
				require.NoError(t, err)
				for k, h := range []bus.Handler{failing(1, bus.Discard("first")), ack, failing(2, bus.Discard("later")), failing(3, bus.DeadLetter("worse"))} {
					_, err := topic.Subscribe(fmt.Sprint(k), bus.StageConfig{}, bus.LagDrop, h)
					require.NoError(t, err)
				}
				bustest.Start(t, b)
				laggard, _ := b.Lookup("t.1")
				laggard.Suspend(bus.Hold{})
				for laggard.TryPublish(&bus.Envelope{}) == nil {
				}
				topic.Suspend(bus.Hold{})
				for k := range 4 * each {
					e := bus.Envelope{Payload: k % 4 * others}
					if k%5 == 0 {
						e.OnDone = func(r bus.Result) {
							assert.Equal(t, reason.Lag, r.Copies[1].Reason)
							heard.Add(1)
						}
					}
					require.NoError(t, topic.TryPublish(&e))
				}
				topic.Resume("")
				synctest.Wait()
				var got bus.StageStats
				topic.ReadStats(&got)
				require.EqualValues(t, (4-2*others)*each, got.Dropped[reason.Lag])
				require.EqualValues(t, others*each, got.Dropped[reason.Discarded])
				require.EqualValues(t, others*each, got.DeadLettered)
				require.EqualValues(t, 4*each, hooked.Load())
				require.EqualValues(t, 4*each/5, heard.Load())
				laggard.Resume("")
				bustest.Drain(t, b)
			})
		})
	}
}

func TestAllocsBesideALaggard(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		topic, err := b.Stage("t", bus.StageConfig{Delivery: bus.PubSub})
		require.NoError(t, err)
		laggard, err := topic.Subscribe("s", bus.StageConfig{Capacity: 1}, bus.LagDrop, ack)
		require.NoError(t, err)
		bustest.Start(t, b)
		laggard.Suspend(bus.Hold{})
		noAllocs(t, func() {
			require.NoError(t, topic.TryPublish(&bus.Envelope{}))
			synctest.Wait()
		})
		laggard.Resume("")
		bustest.Drain(t, b)
	})
}
