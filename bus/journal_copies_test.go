package bus_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The journal knows nothing of that copy. Told that the publish is a dead letter, it would forget what one subscriber has never had.
func TestAJournalKeepsAPublishWithAnAbandonedCopyBesideADeadLetter(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for _, nested := range []bool{false, true} {
			t.Run(fmt.Sprint(shards, nested), func(t *testing.T) {
				journal := &unfinished{work: map[uint64]*resumption{}}
				bustest.Run(t, bus.Config{Shards: shards, Journal: journal}, func(t *testing.T, b *bus.Bus) {
					topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
					last := topic
					if nested {
						last = must(topic.Subscribe("inner", bus.StageConfig{Delivery: bus.PubSub}, bus.LagWait, nil))
					}
					must(last.Subscribe("fails", bus.StageConfig{}, bus.LagWait, func(context.Context, *bus.Envelope) error { return errFails }))
					late := must(last.Subscribe("late", bus.StageConfig{}, bus.LagWait, ack))
					bustest.Start(t, b)
					ends := make(chan bus.End, 2)
					publish := func(text string) {
						require.NoError(t, topic.TryPublish(&bus.Envelope{Payload: text, OnDone: func(r bus.Result) { ends <- r.End }}))
						synctest.Wait()
					}
					publish("all have had it")
					late.Suspend(bus.Hold{})
					publish("one has not")
					require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
					require.Equal(t, []bus.End{bus.DeadLettered, bus.DeadLettered}, []bus.End{<-ends, <-ends})
					left := journal.left()
					require.Len(t, left, 1)
					require.Equal(t, "one has not", left[0].env.Payload)
				})
			})
		}
	}
}
