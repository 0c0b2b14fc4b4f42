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
)

// The bottleneck has fewer places than its bound, so that its queue stands in the stage before.
func TestTheBacklogBeforeAFullStageCountsForItsShedder(t *testing.T) {
	instant := func(context.Context, *bus.Envelope) error { return nil }
	for _, way := range []string{"as a subscriber", "after a topic", "after a stage that takes no time"} {
		for _, c := range []bus.StageConfig{{Capacity: 4}, {Full: bus.Credit}} {
			for _, shards := range []int{0, 4} {
				onShards(t, fmt.Sprint(way, "/", c.Full, "/", shards), shards, func(t *testing.T, b *bus.Bus) {
					c.Concurrency, c.Blocking, c.Shedder = 2, true, shell(t, nil)
					slow, slip := newSleeper(t, b, "slow", c, 0), bus.Via("slow")
					front := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
					_, err := front.Subscribe("quick", bus.StageConfig{}, bus.LagWait, instant)
					require.NoError(t, err)
					switch way {
					case "as a subscriber":
						require.NoError(t, front.SubscribeStage(slow.Stage, bus.LagWait))
						slip = bus.Slip{}
					case "after a stage that takes no time":
						front = bustest.Stage(t, b, "front", bus.StageConfig{}, instant)
					}
					for range 600 {
						_ = front.TryPublish(&bus.Envelope{Slip: slip, Payload: nap{d: 4 * time.Millisecond, at: time.Now()}})
						time.Sleep(time.Millisecond)
					}
					synctest.Wait()
					calls, _ := slow.counts()
					require.Greater(t, calls, 285, "of 300")
					require.Less(t, slow.waited(0.5), 40*time.Millisecond)
					bustest.Drain(t, b)
				})
			}
		}
	}
}

// The bottleneck has no shedder and few places. "around" is a topic to which it subscribes, "sheds" one whose subscriber has a shedder.
func TestTheBacklogBeforeAFullStageCountsAgainstDeadlines(t *testing.T) {
	quick := func(context.Context, *bus.Envelope) error { time.Sleep(time.Microsecond); return nil }
	for _, way := range [][]string{{"shed", "plain", "slow"}, {"shed", "topic", "slow"}, {"shed", "around"}, {"around", "shed"}, {"sheds", "slow"}} {
		for _, shards := range []int{0, 4} {
			onShards(t, fmt.Sprint(way, shards), shards, func(t *testing.T, b *bus.Bus) {
				var met atomic.Int32
				slow := bustest.Stage(t, b, "slow", bus.StageConfig{Concurrency: 2, Capacity: 4, Blocking: true}, func(ctx context.Context, _ *bus.Envelope) error {
					if time.Sleep(4 * time.Millisecond); ctx.Err() == nil {
						met.Add(1)
					}
					return nil
				})
				bustest.Stage(t, b, "shed", bus.StageConfig{Shedder: shell(t, nil)}, quick)
				bustest.Stage(t, b, "plain", bus.StageConfig{}, quick)
				topic := bus.StageConfig{Delivery: bus.PubSub}
				_, err := bustest.Stage(t, b, "topic", topic, nil).Subscribe("quick", bus.StageConfig{}, bus.LagWait, quick)
				require.NoError(t, err)
				require.NoError(t, bustest.Stage(t, b, "around", topic, nil).SubscribeStage(slow, bus.LagWait))
				_, err = bustest.Stage(t, b, "sheds", topic, nil).Subscribe("quick", bus.StageConfig{Shedder: shell(t, nil)}, bus.LagWait, quick)
				require.NoError(t, err)
				front, _ := b.Lookup(way[0])
				for range 1200 {
					e := due(48*time.Millisecond, 0, nil)
					e.Slip = bus.Via(way[1:]...)
					_ = front.TryPublish(e)
					time.Sleep(time.Millisecond / 2)
				}
				require.Greater(t, int(met.Load()), 240, "of 300")
				bustest.Drain(t, b)
			})
		}
	}
}

func TestWhatIsPostponedIsNoBacklogBeforeAFullStage(t *testing.T) {
	instant := func(context.Context, *bus.Envelope) error { return nil }
	for _, in := range []string{"topic", "front", "slow"} {
		for _, shards := range []int{0, 4} {
			onShards(t, fmt.Sprint(in, "/", shards), shards, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{Full: bus.Credit, Concurrency: 4, Blocking: true, Shedder: shell(t, nil)}
				newSleeper(t, b, "slow", c, 0)
				bustest.Stage(t, b, "front", bus.StageConfig{}, instant)
				topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
				_, err := topic.Subscribe("quick", bus.StageConfig{}, bus.LagWait, instant)
				require.NoError(t, err)
				holder, _ := b.Lookup(in)
				for range 300 {
					_, err = holder.PublishAfter(t.Context(), 2*time.Second, &bus.Envelope{Payload: nap{}})
					require.NoError(t, err)
				}
				for range 10 {
					for range 24 {
						require.NoError(t, topic.TryPublish(&bus.Envelope{Slip: bus.Via("front", "slow"), Payload: nap{d: 4 * time.Millisecond}}))
						synctest.Wait()
					}
					time.Sleep(100 * time.Millisecond)
				}
				time.Sleep(2 * time.Second)
				bustest.Drain(t, b)
			})
		}
	}
}
