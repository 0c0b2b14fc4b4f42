package bus_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

// Nobody looks at the clock in an idle bus. That time is no wait, nor is it time for retries.
func TestProducerAfterAnIdleTime(t *testing.T) {
	for name, c := range map[string]bus.StageConfig{
		"plain":  {},
		"small":  {Capacity: 2},
		"credit": {Capacity: 2, Full: bus.Credit},
		"typed":  {Accepts: bus.TypeOf[int]()},
		"dedup":  {DedupWindow: 8},
	} {
		for _, shards := range []int{0, 3} {
			onShards(t, fmt.Sprint(name, " ", shards), shards, func(t *testing.T, b *bus.Bus) {
				c.Retry = retry.Policy{MaxAttempts: 2, MaxElapsed: time.Second}
				s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
					if e.Attempt() == 1 {
						return errors.New("once")
					}
					return nil
				})
				p := s.Producer()
				defer p.Close()
				for i := range 3 {
					time.Sleep(time.Minute)
					require.NoError(t, p.Publish(t.Context(), &bus.Envelope{Payload: i, Meta: &bus.Meta{Idempotency: fmt.Sprint(i)}}))
				}
				bustest.Drain(t, b)
				st := readStage(s)
				require.EqualValues(t, 3, st.Completed)
				require.Zero(t, st.Wait.Max())
			})
		}
	}
}

// An executor that waits for the journal does not look at the clock either.
func TestHopToAStageThatWaitsForTheJournal(t *testing.T) {
	journal := journalFunc(func(es []bus.Entry) error {
		if es[0].Op == bus.OpSettle && es[0].Envelope.Payload == "held" {
			time.Sleep(time.Minute)
		}
		return nil
	})
	bustest.Run(t, bus.Config{Journal: &journal}, func(t *testing.T, b *bus.Bus) {
		slow := bustest.Stage(t, b, "slow", bus.StageConfig{}, pause(10*time.Second))
		quick := bustest.Stage(t, b, "quick", bus.StageConfig{}, pause(0))
		bustest.Start(t, b)
		require.NoError(t, quick.TryPublish(&bus.Envelope{}))
		time.Sleep(time.Second) // now it is known to be quick
		require.NoError(t, quick.TryPublish(&bus.Envelope{Payload: "held"}))
		require.NoError(t, slow.TryPublish(&bus.Envelope{Slip: bus.Via("quick")}))
		time.Sleep(15 * time.Second)
		require.Equal(t, 5*time.Second, readStage(quick).OldestWaiting)
	})
}

// What is claimed and not started counts in the depth, and so it has an age.
func TestOldestWaitingMayBeClaimed(t *testing.T) {
	for _, shards := range []int{0, 1} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			const each = 500 * time.Microsecond
			s := bustest.Stage(t, b, "s", bus.StageConfig{Batch: 16}, pause(each))
			s.Suspend(bus.Hold{For: time.Second})
			for range 8 {
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
			}
			time.Sleep(time.Second + each/2)
			st := readStage(s)
			require.Equal(t, 7, st.Depth)
			require.Equal(t, time.Second+each/2, st.OldestWaiting)
		})
	}
}

// The time that the journal takes for what has expired before it is not that of a lease.
func TestLeaseBehindWhatHasExpired(t *testing.T) {
	journal := journalFunc(func(es []bus.Entry) error {
		if es[0].End == bus.Dropped {
			time.Sleep(time.Second)
		}
		return nil
	})
	for _, shards := range []int{0, 1} {
		bustest.Run(t, bus.Config{Journal: &journal, Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Lease: time.Second / 2, Capacity: 2048}, nil)
			bustest.Start(t, b)
			for range 1024 { // for so many the consumer does not wait
				require.NoError(t, s.TryPublish(due(time.Second, nil, nil)))
			}
			for _, d := range []time.Duration{time.Second, time.Second, 2 * time.Second, time.Hour} {
				e := bus.Envelope{Payload: d}
				e.SetDeadline(time.Now().Add(d))
				require.NoError(t, s.TryPublish(&e))
			}
			time.Sleep(time.Second)
			l, err := s.TryReceive()
			require.NoError(t, err)
			require.Equal(t, time.Hour, l.Envelope().Payload)
			require.NoError(t, l.Ack())
		})
	}
}

func TestAParkedHopEntersAnIdleStageAtThePresentTime(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		c := bus.StageConfig{Capacity: 1, Retry: retry.Policy{MaxAttempts: 2, MaxElapsed: time.Second}}
		s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
			if e.Payload == "parked" && e.Attempt() == 1 {
				return errFails
			}
			return nil
		})
		from := bustest.Stage(t, b, "from", bus.StageConfig{}, ack)
		bustest.Start(t, b)
		must(s.Call(t.Context(), &bus.Envelope{})) // it is known to be fast now
		synctest.Wait()
		s.Suspend(bus.Hold{})
		for _, p := range []string{"queued", "above the capacity", "parked"} {
			require.NoError(t, from.TryPublish(&bus.Envelope{Payload: p, Slip: bus.Via("s")}))
			synctest.Wait()
		}
		time.Sleep(4 * time.Second)
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 8 }))
		s.Resume("")
		require.Zero(t, bustest.Drain(t, b).Stats.DeadLettered)
	})
}

// An executor that has been started has not looked at the clock yet.
func TestAPublishRightAfterAStandstill(t *testing.T) {
	once := func(_ context.Context, e *bus.Envelope) error {
		if e.Payload == "new" && e.Attempt() == 1 {
			return errFails
		}
		return nil
	}
	for name, stop := range map[string]func(*bus.Stage) (goOn func()){
		"resume": func(s *bus.Stage) func() {
			s.Suspend(bus.Hold{})
			return func() { s.Resume("") }
		},
		"handle": func(s *bus.Stage) func() {
			require.NoError(t, s.RemoveHandler())
			return func() { require.NoError(t, s.Handle(once)) }
		},
	} {
		for _, shards := range []int{0, 1} {
			onShards(t, fmt.Sprint(name, " ", shards), shards, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{NoHandler: bus.NoHandlerHold, Retry: retry.Policy{MaxAttempts: 2, MaxElapsed: time.Second}}
				s := bustest.Stage(t, b, "s", c, once)
				must(s.Call(t.Context(), &bus.Envelope{})) // it is known to be fast now
				for range 5 {
					synctest.Wait()
					goOn := stop(s)
					require.NoError(t, s.TryPublish(&bus.Envelope{}))
					time.Sleep(time.Minute)
					goOn()
					require.NoError(t, s.TryPublish(&bus.Envelope{Payload: "new"}))
				}
				require.Zero(t, bustest.Drain(t, b).Stats.DeadLettered)
				st := readStage(s)
				require.Equal(t, 5*time.Minute, st.Wait.Sum())
			})
		}
	}
}

// What a producer has published joins the queue late, and may stand there between younger ones.
func TestOldWorkBetweenYoungKeepsItsWait(t *testing.T) {
	for name, c := range map[string]bus.StageConfig{
		"keys":    {Order: bus.ByKey},
		"classes": {Classes: []bus.Class{{Name: "high"}, {Name: "low"}}},
	} {
		for _, shards := range []int{0, 1} {
			onShards(t, fmt.Sprint(name, " ", shards), shards, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", c, ack)
				p := s.Producer()
				defer p.Close()
				publish := func(try func(*bus.Envelope) error, n int) {
					for range n {
						require.NoError(t, try(&bus.Envelope{Key: "k"}))
					}
				}
				s.Suspend(bus.Hold{})
				publish(s.TryPublish, 300)
				s.Resume("")
				synctest.Wait() // claims are large now
				s.Suspend(bus.Hold{})
				publish(p.TryPublish, 5)
				time.Sleep(time.Minute)
				publish(s.TryPublish, 1)
				publish(p.TryPublish, 1)
				s.Resume("")
				bustest.Drain(t, b)
				st := readStage(s)
				require.Equal(t, 5*time.Minute, st.Wait.Sum())
			})
		}
	}
}

// A publish to a quick stage that is idle is claimed at once. If that is taken back, its wait goes on.
func TestAClaimOfOneThatIsTakenBackHasOneWait(t *testing.T) {
	for _, shards := range []int{0, 1} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
				if e.Payload == "long" {
					time.Sleep(time.Second)
				}
				return nil
			})
			const n = 20
			for range n {
				time.Sleep(time.Minute)
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				s.Suspend(bus.Hold{For: time.Second})
			}
			time.Sleep(time.Minute)
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: "long"}))
			synctest.Wait()
			st := readStage(s)
			require.EqualValues(t, n+1, st.Wait.Count(), "with the one in the handler")
			bustest.Drain(t, b)
			st = readStage(s)
			require.EqualValues(t, n+1, st.Wait.Count())
		})
	}
}

// Nor does one that waits for a hook: what is published meanwhile has its time for retries, by whichever way it comes.
func TestPublishToAStageThatWaitsForAHook(t *testing.T) {
	hooks := bus.Hooks{DeadLetter: func(l bus.LetterInfo) {
		if l.Stage == "nowhere" {
			time.Sleep(time.Minute)
		}
	}}
	for _, shards := range []int{0, 1} {
		bustest.Run(t, bus.Config{Hooks: hooks, Shards: shards}, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{Retry: retry.Policy{MaxAttempts: 2, MaxElapsed: 10 * time.Second}}
			s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
				if e.Payload == "new" && e.Attempt() == 1 {
					return errFails
				}
				return nil
			})
			bustest.Start(t, b)
			publish(t, s, bus.Slip{}, nil, "quick")
			publish(t, s, bus.Via("nowhere"), nil, "held")
			time.Sleep(55 * time.Second)
			for range 3 { // the first opens a chunk, the others join it
				require.NoError(t, s.TryPublish(&bus.Envelope{Payload: "new"}))
				time.Sleep(time.Second)
			}
			time.Sleep(5 * time.Second)
			st := readStage(s)
			require.EqualValues(t, 4, st.Completed)
			require.Equal(t, (5+4+3)*time.Second, st.Wait.Sum())
		})
	}
}

// cloneTakes is a payload that takes so long to clone.
type cloneTakes time.Duration

func (d cloneTakes) ClonePayload() any {
	time.Sleep(time.Duration(d))
	return d
}

// A topic calls no handler, but may be held up by a Cloner, the journal or a hook.
func TestPublishToATopicThatIsHeldUp(t *testing.T) {
	for _, shards := range []int{0, 1} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
			must(topic.Subscribe("sub", bus.StageConfig{}, bus.LagWait, ack))
			publish(t, topic, bus.Slip{}, nil, "quick")
			time.Sleep(time.Second)
			publish(t, topic, bus.Slip{}, nil, cloneTakes(time.Minute))
			time.Sleep(30 * time.Second)
			assert.ErrorIs(t, topic.TryPublish(due(-time.Second, nil, nil)), bus.ErrExpired)
			time.Sleep(20 * time.Second)
			publish(t, topic, bus.Slip{}, nil, "new")
			time.Sleep(time.Second)
			assert.Equal(t, time.Second, readStage(topic).OldestWaiting)
			time.Sleep(time.Minute)
		})
	}
}

// The time that it takes to make a copy is neither its wait nor its time for retries.
func TestACopyEntersWhenItIsCloned(t *testing.T) {
	for _, shards := range []int{0, 1} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
			c := bus.StageConfig{Retry: retry.Policy{MaxAttempts: 2, MaxElapsed: 10 * time.Millisecond}}
			var last *bus.Stage
			for i := range 4 {
				last = must(topic.Subscribe(fmt.Sprint("sub", i), c, bus.LagWait, func(_ context.Context, e *bus.Envelope) error {
					if e.Attempt() == 1 {
						return errFails
					}
					return nil
				}))
			}
			publish(t, topic, bus.Slip{}, nil, cloneTakes(3*time.Millisecond))
			require.EqualValues(t, 4, bustest.Drain(t, b).Stats.Copies.Completed)
			st := readStage(last)
			require.Zero(t, st.Wait.Max())
		})
	}
}

// On a shard the next stage is claimed with the hop, and starts when the journal knows of what that has evicted.
func TestTheJournalOfAnEvictionIsNoServiceTimeOfTheNextStage(t *testing.T) {
	journal := journalFunc(func(es []bus.Entry) error {
		if es[0].End == bus.Dropped {
			time.Sleep(time.Second)
		}
		return nil
	})
	bustest.Run(t, bus.Config{Journal: &journal, Shards: 1}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		from := bustest.Stage(t, b, "from", bus.StageConfig{}, gate.Handler(nil))
		to := bustest.Stage(t, b, "to", bus.StageConfig{Capacity: 1, Full: bus.DropOldest}, ack)
		bustest.Start(t, b)
		publish(t, from, bus.Via("to"), nil, "hop")
		publish(t, to, bus.Slip{}, nil, "evicted")
		gate.Open()
		bustest.Drain(t, b)
		before, st := readStage(from), readStage(to)
		assert.Equal(t, time.Second, before.Service.Sum())
		assert.Equal(t, time.Second, st.Wait.Sum())
		assert.Zero(t, st.Service.Sum())
	})
}
