package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// shedTopic is a topic with two subscribers that have shedders. Calls of the second take 5 ms once slow is set.
type shedTopic struct {
	publish func(*bus.Envelope) error
	close   func()
	subs    []*bus.Stage
	slow    atomic.Bool
}

// newShedTopic starts one. Without lots, each publish is asked about: what may be a duplicate has none.
func newShedTopic(t *testing.T, b *bus.Bus, handle, lots bool) *shedTopic {
	t.Helper()
	c := bus.StageConfig{Delivery: bus.PubSub}
	if !lots {
		c.DedupWindow = 1
	}
	topic := must(b.Stage("topic", c))
	st := &shedTopic{publish: topic.TryPublish, close: func() {}}
	for i := range 2 {
		st.subs = append(st.subs, must(topic.Subscribe(fmt.Sprint(i), bus.StageConfig{Capacity: 10_000, Concurrency: 2}, bus.LagWait,
			func(context.Context, *bus.Envelope) error {
				if time.Sleep(2 * time.Microsecond); i == 1 && st.slow.Load() {
					time.Sleep(5 * time.Millisecond)
				}
				return nil
			})))
	}
	bustest.Start(t, b)
	if handle {
		p := topic.Producer()
		st.publish, st.close = p.TryPublish, p.Close
	}
	if !lots {
		st.publish = withUniqueKeys(st.publish)
	}
	return st
}

// withUniqueKeys gives each envelope an idempotency key that no other has.
func withUniqueKeys(publish func(*bus.Envelope) error) func(*bus.Envelope) error {
	return func(e *bus.Envelope) error {
		e.Meta = &bus.Meta{Idempotency: fmt.Sprint(uniqueKeys.Add(1))}
		return publish(e)
	}
}

var uniqueKeys atomic.Int64

const topicBursts = 300

// offer publishes that many bursts of 32, one each 200 µs, and returns how many were accepted.
func (st *shedTopic) offer() (accepted int) {
	for range topicBursts {
		for range 32 {
			if st.publish(&bus.Envelope{}) == nil {
				accepted++
			}
		}
		time.Sleep(200 * time.Microsecond)
	}
	return accepted
}

func TestLotsOverATopicAreCountedAndEndWithTheCalm(t *testing.T) {
	overload := func(t *testing.T, shards int, handle, lots bool) (accepted int) {
		t.Helper()
		bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			st := newShedTopic(t, b, handle, lots)
			require.Equal(t, 32*topicBursts, st.offer())
			st.slow.Store(true)
			accepted = st.offer()
			st.close()
			st.slow.Store(false)
			time.Sleep(time.Minute)
			for _, sub := range st.subs {
				state := sub.ShedderState()
				require.EqualValues(t, 32*topicBursts+accepted, state.Admitted-state.Undone, sub.Name())
			}
		})
		return accepted
	}
	for _, shards := range []int{0, 2} {
		for _, handle := range []bool{false, true} {
			single, lots := overload(t, shards, handle, false), overload(t, shards, handle, true)
			t.Logf("%d shards, handle %v: accepted %d and %d", shards, handle, single, lots)
			require.Less(t, single, 32*topicBursts/4)
			require.LessOrEqual(t, lots, 2*single, "which shard gets how many is left to chance")
		}
	}
}

func TestWhatLotsAreComparedWithHasNone(t *testing.T) {
	bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		st := newShedTopic(t, b, true, false)
		defer st.close()
		accepted := st.offer()
		require.EqualValues(t, accepted, st.subs[0].ShedderState().Asked)
	})
}

// What comes of a lot is counted late, which tells it from what is asked about.
func TestAProducerHasLotsOverATopic(t *testing.T) {
	bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		st := newShedTopic(t, b, true, true)
		accepted := st.offer()
		synctest.Wait()
		require.Less(t, st.subs[0].ShedderState().Asked, uint64(accepted))
		st.close()
		require.EqualValues(t, accepted, st.subs[0].ShedderState().Asked)
	})
}
