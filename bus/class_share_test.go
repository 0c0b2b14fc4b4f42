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

// percentLow returns how many in a hundred of these calls were for the low class.
func percentLow(classes []string) float64 {
	low := 0
	for _, class := range classes {
		if class == "low" {
			low++
		}
	}
	return 100 * float64(low) / float64(len(classes))
}

func TestRetriesCountAsStartsOfTheirClass(t *testing.T) {
	for _, shards := range []int{0, 4} {
		for _, delay := range []time.Duration{0, 3 * time.Millisecond} {
			onShards(t, fmt.Sprint(shards, " shards, after ", delay), shards, func(t *testing.T, b *bus.Bus) {
				var v visits
				s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1, Classes: highAndLow(20)}, func(_ context.Context, e *bus.Envelope) error {
					v.add(e.Meta.Class)
					time.Sleep(time.Millisecond)
					if e.Meta.Class == "high" && e.Attempt() < 4 {
						return bus.RetryAfter(delay)
					}
					return nil
				})
				s.Suspend(bus.Hold{})
				for range 100 {
					for _, class := range []string{"high", "low"} {
						require.NoError(t, s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Class: class}}))
					}
				}
				s.Resume("")
				synctest.Sleep(time.Second)
				require.InDelta(t, 20, percentLow(v.all()[:400]), 2)
				bustest.Drain(t, b)
			})
		}
	}
}

// What one class sends a quick way makes the other one seem owed for good, or never.
func TestClassesShareASlowBranchWhateverGoesAnotherWay(t *testing.T) {
	for _, shards := range []int{0, 4} {
		for _, busy := range []string{"high", "low"} {
			onShards(t, fmt.Sprint(shards, " shards, much of ", busy), shards, func(t *testing.T, b *bus.Bus) {
				var v visits
				bustest.Stage(t, b, "slow", bus.StageConfig{Concurrency: 1, Capacity: 1, Blocking: true}, func(_ context.Context, e *bus.Envelope) error {
					v.add(e.Meta.Class)
					time.Sleep(10 * time.Millisecond)
					return nil
				})
				s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1, Blocking: true, Classes: highAndLow(20)}, func(context.Context, *bus.Envelope) error {
					time.Sleep(30 * time.Microsecond)
					return nil
				})
				s.Suspend(bus.Hold{})
				for range 60 {
					for _, class := range []string{"high", "low"} {
						require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("slow"), Meta: &bus.Meta{Class: class}}))
					}
				}
				s.Resume("")
				for range 600 {
					time.Sleep(time.Millisecond)
					require.NoError(t, s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Class: busy}}))
				}
				synctest.Wait()
				require.InDelta(t, 20, percentLow(v.all()[5:55]), 4)
				bustest.Drain(t, b)
			})
		}
	}
}

func TestAHighClassPassesWhatAnOutageAheadHasLeftOfTwoOthers(t *testing.T) {
	for _, middle := range []bus.Class{{Name: "middle"}, {Name: "middle", Strict: true}} {
		onShards(t, fmt.Sprint(middle.Strict), 0, func(t *testing.T, b *bus.Bus) {
			var v visits
			next := bustest.Stage(t, b, "next", bus.StageConfig{Capacity: 8, HopTimeout: time.Hour}, ack)
			classes := []bus.Class{{Name: "high"}, middle, {Name: "low", MinShare: 20}}
			s := bustest.Stage(t, b, "s", bus.StageConfig{Classes: classes}, func(_ context.Context, e *bus.Envelope) error {
				v.add(e.Meta.Class)
				time.Sleep(time.Millisecond)
				return nil
			})
			send := func(class string) {
				for range 100 {
					require.NoError(t, s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Class: class}, Slip: bus.Via("next")}))
				}
			}
			next.Suspend(bus.Hold{})
			send("middle")
			send("low")
			time.Sleep(time.Second)
			s.Suspend(bus.Hold{})
			next.Resume("")
			send("high")
			time.Sleep(time.Second)
			before := len(v.all())
			s.Resume("")
			bustest.Drain(t, b)
			starts := map[string]int{}
			for _, class := range v.all()[before:][:100] {
				starts[class]++
			}
			require.InDelta(t, 20, starts["low"], 2, "%v", starts)
			require.InDelta(t, s.Config().Classes[1].MinShare, starts["middle"], 2, "%v", starts)
		})
	}
}

// A class is booked for all of a claim, of which a slow handler starts one envelope.
func TestTuningKeepsTheSharesOfClassesWithABatch(t *testing.T) {
	const each, call = 1000, 10 * time.Millisecond
	for name, change := range map[string]func(*bus.StageConfig){
		"another setting": func(c *bus.StageConfig) { c.MaxWaiters++ },
		"the batch":       func(c *bus.StageConfig) { c.Batch = 127 - c.Batch },
	} {
		for _, shards := range []int{0, 2, 3} {
			onShards(t, fmt.Sprint(name, " on ", shards), shards, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{
					Capacity: 2 * each, Batch: 64, Concurrency: 3, Blocking: true,
					Classes: []bus.Class{{Name: "high"}, {Name: "low", MinShare: 20}},
				}
				var all, low atomic.Int64
				s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
					if all.Add(1); e.Meta.Class == "low" {
						low.Add(1)
					}
					time.Sleep(call)
					return nil
				})
				for _, class := range c.Classes {
					for range each {
						require.NoError(t, s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Class: class.Name}}))
					}
				}
				for all.Load() < each {
					time.Sleep(5 * call)
					require.NoError(t, s.Tune(change))
				}
				require.InDelta(t, 0.2, float64(low.Load())/float64(all.Load()), 0.05)
				bustest.Drain(t, b)
			})
		}
	}
}
