package bus_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// A name can be subscribed again: the stage, its queue and its account stay,
// and the new handler takes over at once, whatever was claimed for the old one.
func TestSubscribeAgain(t *testing.T) {
	for _, order := range []bus.Order{bus.Unordered, bus.ByKey, bus.InOrder} {
		for _, batch := range []int{1, 64} {
			t.Run(fmt.Sprint(order, batch), func(t *testing.T) {
				bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
					var v visits
					gate := bustest.NewGate()
					config := bus.StageConfig{Order: order, Batch: batch}
					topic := topicOf(t, b, bus.StageConfig{})
					first := subscribe(t, topic, "s", config, bus.LagWait, gate.Handler(v.noting("old")))
					other := subscribe(t, topic, "other", bus.StageConfig{}, bus.LagWait, ack)
					bustest.Start(t, b)
					first.Suspend(bus.Hold{}) // so that one claim takes all three, if it may
					publish(t, topic, bus.Slip{}, nil, 1, 2, 3)
					first.Resume("")
					synctest.Wait()
					require.Equal(t, 1, gate.Waiting())

					require.NoError(t, topic.Unsubscribe("s"))
					require.Equal(t, []string{"topic.other"}, topic.Subscribers())
					publish(t, topic, bus.Slip{}, nil, 4) // nobody keeps it for s
					again, err := topic.Subscribe("s", config, bus.LagDrop, v.noting("new"))
					require.NoError(t, err)
					require.Same(t, first, again)
					require.Equal(t, []string{"topic.other", "topic.s"}, topic.Subscribers())
					publish(t, topic, bus.Slip{}, nil, 5)

					gate.Open()
					synctest.Wait()
					require.ElementsMatch(t, []string{"old1", "new2", "new3", "new5"}, v.all())
					require.EqualValues(t, 4, readStage(again).Completed)
					require.EqualValues(t, 5, readStage(other).Completed)
					bustest.RequireBalanced(t, b)
				})
			})
		}
	}
}

// What a second Subscribe refuses stays as it was, its handler as well.
func TestSubscribeAgainRefused(t *testing.T) {
	config := bus.StageConfig{Capacity: 10}
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		var v visits
		topic := topicOf(t, b, bus.StageConfig{})
		subscribe(t, topic, "s", config, bus.LagWait, v.noting("s"))
		foreign := bustest.Stage(t, b, "topic.foreign", config, v.noting("foreign"))
		bustest.Start(t, b)
		refused := func(name string, c bus.StageConfig) {
			t.Helper()
			s, err := topic.Subscribe(name, c, bus.LagWait, v.noting("wrong"))
			require.ErrorIs(t, err, bus.ErrConflict)
			require.Nil(t, s)
		}
		refused("s", config) // subscribed
		refused("foreign", config)
		require.NoError(t, topic.SubscribeStage(foreign, bus.LagWait))
		require.NoError(t, topic.Unsubscribe("topic.foreign"))
		refused("foreign", config) // it was not made by Subscribe

		require.NoError(t, topic.Unsubscribe("s"))
		require.ErrorIs(t, topic.Unsubscribe("s"), bus.ErrNoStage)
		refused("s", bus.StageConfig{Capacity: 11})
		refused("s", bus.StageConfig{Capacity: 10, Order: bus.InOrder})
		s, _ := b.Lookup("topic.s")
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 11 }))
		refused("s", config) // no longer the settings in force
		require.NoError(t, topic.SubscribeStage(s, bus.LagWait))
		refused("s", bus.StageConfig{Capacity: 11}) // subscribed as a stage
		publish(t, topic, bus.Slip{}, nil, 1)
		require.Equal(t, []string{"s1"}, v.all())

		require.NoError(t, topic.Unsubscribe("topic.s"))
		_, err := topic.Subscribe("s", bus.StageConfig{Capacity: 11}, bus.LagWait, v.noting("new"))
		require.NoError(t, err)
		publish(t, topic, bus.Slip{}, nil, 2)
		require.Equal(t, []string{"s1", "new2"}, v.all())
	})
}

// A subscriber that was detached comes back; so does one whose handler was
// removed, and one with Pull, which has none.
func TestSubscribeAgainAfter(t *testing.T) {
	t.Run("detached", func(t *testing.T) {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			var v visits
			gate := bustest.NewGate()
			config := bus.StageConfig{Capacity: 1}
			topic := topicOf(t, b, bus.StageConfig{NoHandler: bus.NoHandlerHold})
			subscribe(t, topic, "s", config, bus.LagDetach, gate.Handler(v.noting("old")))
			bustest.Start(t, b)
			publish(t, topic, bus.Slip{}, nil, 1, 2, 3, 4) // one handled, one queued, one too many, one held
			require.Empty(t, topic.Subscribers())
			gate.Open()
			synctest.Wait()
			_, err := topic.Subscribe("s", config, bus.LagDetach, v.noting("new"))
			require.NoError(t, err)
			synctest.Wait()
			require.Equal(t, []string{"old1", "old2", "new4"}, v.all())
		})
	})
	t.Run("handler removed", func(t *testing.T) {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			var v visits
			topic := topicOf(t, b, bus.StageConfig{})
			s := subscribe(t, topic, "s", bus.StageConfig{}, bus.LagWait, v.noting("old"))
			bustest.Start(t, b)
			require.NoError(t, topic.Unsubscribe("s"))
			require.NoError(t, s.RemoveHandler())
			_, err := topic.Subscribe("s", bus.StageConfig{}, bus.LagWait, v.noting("new"))
			require.NoError(t, err)
			publish(t, topic, bus.Slip{}, nil, 1)
			require.Equal(t, []string{"new1"}, v.all())
		})
	})
	t.Run("pull", func(t *testing.T) {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			config := bus.StageConfig{Pull: true}
			topic := topicOf(t, b, bus.StageConfig{})
			subscribe(t, topic, "s", config, bus.LagWait, nil)
			bustest.Start(t, b)
			publish(t, topic, bus.Slip{}, nil, 1)
			require.NoError(t, topic.Unsubscribe("s"))
			s, err := topic.Subscribe("s", config, bus.LagWait, nil)
			require.NoError(t, err)
			publish(t, topic, bus.Slip{}, nil, 2)
			for want := 1; want <= 2; want++ {
				l, err := s.TryReceive()
				require.NoError(t, err)
				require.Equal(t, want, l.Envelope().Payload)
				require.NoError(t, l.Ack())
			}
		})
	})
	t.Run("shutdown", func(t *testing.T) {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			topic := topicOf(t, b, bus.StageConfig{})
			subscribe(t, topic, "s", bus.StageConfig{}, bus.LagWait, ack)
			bustest.Start(t, b)
			require.NoError(t, topic.Unsubscribe("s"))
			bustest.Drain(t, b)
			_, err := topic.Subscribe("s", bus.StageConfig{}, bus.LagWait, ack)
			require.ErrorIs(t, err, bus.ErrClosed)
		})
	})
}

// Several subscribe and unsubscribe one name while others publish: of those
// that subscribe at once one succeeds, and every copy is handled once.
func TestSubscribeAgainWhileBusy(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{})
		subscribe(t, topic, "stays", bus.StageConfig{}, bus.LagWait, ack)
		bustest.Start(t, b)
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				for range 50 {
					s, err := topic.Subscribe("s", bus.StageConfig{Concurrency: 2}, bus.LagWait, ack)
					if err != nil {
						assert.ErrorIs(t, err, bus.ErrConflict)
						continue
					}
					assert.NoError(t, topic.Unsubscribe(s.Name()))
				}
			})
			wg.Go(func() {
				for i := range 200 {
					assert.NoError(t, topic.Publish(t.Context(), &bus.Envelope{Payload: i}))
					if i%50 == 0 {
						time.Sleep(time.Millisecond)
					}
				}
			})
		}
		wg.Wait()
		synctest.Wait()
		st := bustest.RequireBalanced(t, b)
		require.EqualValues(t, 800, st.Completed)
		require.Equal(t, st.Copies.Made, st.Copies.Completed)
	})
}

// A subscriber may be pub/sub itself; taken up again it must not close a ring.
func TestSubscriberThatIsATopic(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			var v visits
			config := bus.StageConfig{Delivery: bus.PubSub}
			topic := topicOf(t, b, bus.StageConfig{})
			inner, err := topic.Subscribe("inner", config, bus.LagWait, nil)
			require.NoError(t, err)
			subscribe(t, inner, "s", bus.StageConfig{}, bus.LagWait, v.noting("s"))
			bustest.Start(t, b)
			publish(t, topic, bus.Slip{}, nil, 1)
			require.Equal(t, []string{"s1"}, v.all())

			require.NoError(t, topic.Unsubscribe("inner"))
			require.NoError(t, inner.SubscribeStage(topic, bus.LagWait))
			_, err = topic.Subscribe("inner", config, bus.LagWait, nil)
			require.ErrorIs(t, err, bus.ErrConflict)
		})
	}
}

func TestSubscribeFromTheHookThatASubscribeCalls(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{})
		b.WatchStates(func(i bus.StateInfo) {
			if i.State == "window clamped" {
				_, err := topic.Subscribe("second", bus.StageConfig{}, bus.LagWait, acknowledge)
				assert.NoError(t, err)
			}
		})
		c := bus.StageConfig{Full: bus.Credit, Capacity: 4}
		c.Credit.Window = 8
		subscribe(t, topic, "first", c, bus.LagWait, acknowledge)
		require.Len(t, topic.Subscribers(), 2)
	})
}

// What is parked for a subscriber that was unsubscribed holds the topic back no more. It is
// still handled, and takes places again if the name is subscribed again.
func TestUnsubscribeFreesTheTopic(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			var ends endLog
			config := bus.StageConfig{Capacity: 2}
			topic := topicOf(t, b, bus.StageConfig{Capacity: 8})
			subscribe(t, topic, "stays", bus.StageConfig{}, bus.LagWait, ack)
			stuck := subscribe(t, topic, "stuck", config, bus.LagWait, ack)
			stuck.Suspend(bus.Hold{})
			bustest.Start(t, b)
			offer := func() (taken int) {
				for range 30 {
					if topic.TryPublish(&bus.Envelope{Key: "k", OnDone: ends.done}) == nil {
						taken++
					}
					settle()
				}
				return taken
			}
			first := offer()
			require.Less(t, first, 30)
			var waited error
			go func() { waited = topic.Publish(t.Context(), &bus.Envelope{Key: "k", OnDone: ends.done}) }()
			settle()

			require.NoError(t, topic.Unsubscribe("stuck"))
			settle()
			require.Equal(t, 1, ends.count(bus.Completed), "who has waited gets in")
			require.NoError(t, waited)
			require.Equal(t, 30, offer())

			subscribe(t, topic, "stuck", config, bus.LagWait, ack)
			require.Zero(t, offer(), "or ever more could be parked there")
			require.NoError(t, topic.Unsubscribe("stuck"))
			stuck.Resume("")
			settle()
			require.Equal(t, first+31, ends.count(bus.Completed))

			topic.Suspend(bus.Hold{})
			require.Equal(t, 8, offer(), "each place has come back once")
			topic.Resume("")
		})
	}
}

// A letter that is copied to the stage that has made it would go round for ever.
func TestSubscribeClosesNoRingOfLetters(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{})
		_, err := topic.Subscribe("s", bus.StageConfig{DeadLetterTo: "topic"}, bus.LagWait, fails)
		require.ErrorIs(t, err, bus.ErrConflict)
		require.Len(t, b.Stages(), 1, "nothing is half done")

		bustest.Stage(t, b, "box", bus.StageConfig{DeadLetterTo: "topic"}, fails)
		work := bustest.Stage(t, b, "work", bus.StageConfig{DeadLetterTo: "box"}, fails)
		require.ErrorIs(t, topic.SubscribeStage(work, bus.LagWait), bus.ErrConflict)

		inner, err := topic.Subscribe("inner", bus.StageConfig{Delivery: bus.PubSub}, bus.LagWait, nil)
		require.NoError(t, err)
		_, err = inner.Subscribe("s", bus.StageConfig{DeadLetterTo: "box"}, bus.LagWait, fails)
		require.ErrorIs(t, err, bus.ErrConflict)

		other := bustest.Stage(t, b, "other", bus.StageConfig{Delivery: bus.PubSub}, nil)
		require.NoError(t, other.SubscribeStage(work, bus.LagWait), "that is no ring")
	})
}

// A topic that holds makes no dead letter of what it was about to copy when its last subscriber
// left. The hook gets into that moment: the topic's claim lets a hop in, and that a publisher.
func TestLastSubscriberLeavesATopicThatHolds(t *testing.T) {
	var topic *bus.Stage
	hooks := bus.Hooks{DeadLetter: func(bus.LetterInfo) { _ = topic.Unsubscribe("s") }}
	bustest.Run(t, bus.Config{Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
		var ends endLog
		topic = topicOf(t, b, bus.StageConfig{NoHandler: bus.NoHandlerHold, Capacity: 1})
		subscribe(t, topic, "s", bus.StageConfig{}, bus.LagWait, ack)
		topic.Suspend(bus.Hold{})
		before := bustest.Stage(t, b, "before", bus.StageConfig{Capacity: 1}, ack)
		bustest.Start(t, b)
		publish(t, before, bus.Via("topic"), ends.done, 1, 2, 3) // queued, above capacity, parked
		go func() { _ = before.Publish(t.Context(), &bus.Envelope{}) }()
		synctest.Wait()
		require.NoError(t, before.RemoveHandler())
		topic.Resume("")
		synctest.Wait()
		require.Empty(t, topic.Subscribers())
		subscribe(t, topic, "s", bus.StageConfig{}, bus.LagWait, ack)
		synctest.Wait()
		require.Equal(t, 3, ends.count(bus.Completed))
	})
}

// What a topic holds while nobody is subscribed would else be parked on top of the rest each time.
func TestAStuckSubscriberThatKeepsComingBackTakesBoundedMemory(t *testing.T) {
	const capacity = 8
	for _, order := range []bus.Order{bus.Unordered, bus.InOrder} {
		for _, shards := range []int{0, 4} {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				gate := bustest.NewGate()
				topic := topicOf(t, b, bus.StageConfig{Capacity: capacity, NoHandler: bus.NoHandlerHold, Order: order})
				config := bus.StageConfig{Capacity: capacity, Concurrency: 1}
				bustest.Start(t, b)
				var accepted int
				for range 50 {
					for topic.TryPublish(&bus.Envelope{Key: fmt.Sprint(accepted)}) == nil {
						accepted++
					}
					subscribe(t, topic, "s", config, bus.LagWait, gate.Handler(nil))
					synctest.Wait()
					require.NoError(t, topic.Unsubscribe("s"))
				}
				require.LessOrEqual(t, accepted, 5*capacity)
				s := subscribe(t, topic, "s", config, bus.LagWait, gate.Handler(nil))
				gate.Open()
				synctest.Wait()
				require.EqualValues(t, accepted, readStage(s).Completed)
			})
		}
	}
}

// It is not the subscriber that came back, and is still stuck, who makes room here.
func TestATopicCopiesAgainOnceItIsWithinItsCapacity(t *testing.T) {
	for name, room := range map[string]func(*testing.T, *bus.Stage){
		"raised": func(t *testing.T, topic *bus.Stage) {
			require.NoError(t, topic.Tune(func(c *bus.StageConfig) { c.Capacity = 16 }))
		},
		"cancelled": func(t *testing.T, topic *bus.Stage) {
			for _, d := range topic.Delayed() {
				require.True(t, topic.CancelDelayed(d.ID))
			}
		},
	} {
		for _, shards := range []int{0, 4} {
			onShards(t, fmt.Sprint(name, shards), shards, func(t *testing.T, b *bus.Bus) {
				topic := topicOf(t, b, bus.StageConfig{Capacity: 8})
				config := bus.StageConfig{Capacity: 1}
				well := subscribe(t, topic, "well", bus.StageConfig{}, bus.LagWait, ack)
				stuck := subscribe(t, topic, "stuck", config, bus.LagWait, ack)
				stuck.Suspend(bus.Hold{})
				offer := func() {
					require.NoError(t, topic.TryPublish(&bus.Envelope{Key: "k"}))
					settle()
				}
				for range 6 {
					offer()
				}
				require.NoError(t, topic.Unsubscribe("stuck"))
				topic.Suspend(bus.Hold{})
				offer()
				for i := range 7 {
					must(topic.PublishAfter(t.Context(), time.Minute, &bus.Envelope{Key: fmt.Sprint(i)}))
				}
				subscribe(t, topic, "stuck", config, bus.LagWait, ack)
				topic.Resume("")
				settle()
				require.EqualValues(t, 6, readStage(well).Completed)

				room(t, topic)
				settle()
				require.EqualValues(t, 7, readStage(well).Completed)
				offer()
				require.EqualValues(t, 8, readStage(well).Completed)
				stuck.Resume("")
				bustest.Drain(t, b)
			})
		}
	}
}

func TestASubscriberThatComesBackMayUseThePlacesOfAllShards(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{Capacity: 64})
		config := bus.StageConfig{Capacity: 1}
		well := subscribe(t, topic, "well", bus.StageConfig{}, bus.LagWait, ack)
		stuck := subscribe(t, topic, "stuck", config, bus.LagWait, ack)
		stuck.Suspend(bus.Hold{})
		bustest.Start(t, b)
		offer := func(key string) {
			require.NoError(t, topic.TryPublish(&bus.Envelope{Key: key}))
			settle()
		}
		for range 30 {
			offer("k")
		}
		require.NoError(t, topic.Unsubscribe("stuck"))
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 8 })) // the places are dealt out anew
		subscribe(t, topic, "stuck", config, bus.LagWait, ack)
		for i := range 20 {
			offer(fmt.Sprint(i))
		}
		offer("k")
		require.EqualValues(t, 51, readStage(well).Completed)
		stuck.Resume("")
	})
}

// A publisher starts a part of the topic as soon as that knows of the subscriber.
func TestAStuckSubscriberThatKeepsComingBackBesideAPublisher(t *testing.T) {
	const capacity = 32
	bustest.Run(t, bus.Config{Shards: 16}, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{Capacity: capacity, NoHandler: bus.NoHandlerHold})
		config := bus.StageConfig{Capacity: 1}
		stuck := subscribe(t, topic, "s", config, bus.LagWait, ack)
		stuck.Suspend(bus.Hold{})
		bustest.Start(t, b)
		var stop atomic.Bool
		var wg sync.WaitGroup
		wg.Go(func() {
			for i := 0; !stop.Load(); i++ {
				_ = topic.TryPublish(&bus.Envelope{Key: fmt.Sprint(i % 64)})
			}
		})
		for range repeats(3000) {
			require.NoError(t, topic.Unsubscribe("s"))
			subscribe(t, topic, "s", config, bus.LagWait, ack)
		}
		stop.Store(true)
		wg.Wait()
		stuck.Resume("")
		n := bustest.Drain(t, b).Stats.Accepted
		t.Log("accepted", n)
		require.LessOrEqual(t, n, uint64(5*capacity))
	})
}

// Two subscribers that share a dead-letter stage are no ring.
func TestSubscribersHaveADeadLetterStage(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		box := bustest.Stage(t, b, "box", bus.StageConfig{}, acknowledge)
		inner := topicOf(t, b, bus.StageConfig{})
		for _, name := range []string{"a", "b"} {
			subscribe(t, inner, name, bus.StageConfig{DeadLetterTo: "box"}, bus.LagWait, fails)
		}
		outer := bustest.Stage(t, b, "outer", bus.StageConfig{Delivery: bus.PubSub}, nil)
		require.NoError(t, outer.SubscribeStage(inner, bus.LagWait))
		letter(t, outer, bus.Envelope{})
		require.Zero(t, bustest.Drain(t, b).Stats.Letters.Added)
		require.EqualValues(t, 2, readStage(box).Completed)
	})
}

func TestAPublishEndsWhenMostOfManySubscribersHaveLeft(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{})
		for i := range 12 {
			subscribe(t, topic, fmt.Sprint("s", i), bus.StageConfig{}, bus.LagWait, acknowledge)
		}
		for i := range 12 {
			require.Equal(t, bus.Completed, must(topic.Call(t.Context(), &bus.Envelope{Key: "k"})).End)
			require.NoError(t, topic.Unsubscribe(fmt.Sprint("s", i)))
		}
	})
}

func TestUnsubscribeTakesAStageFromElsewhereByItsWholeName(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		topic := topicOf(t, b, bus.StageConfig{})
		require.NoError(t, topic.SubscribeStage(bustest.Stage(t, b, "topic.x", bus.StageConfig{}, acknowledge), bus.LagWait))
		require.ErrorIs(t, topic.Unsubscribe("x"), bus.ErrNoStage)
		require.NoError(t, topic.Unsubscribe("topic.x"))
	})
}
