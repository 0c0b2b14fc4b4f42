package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// Clients that try again at once ask for hundreds of times the capacity. Here one sender asks 30 times as often as the other.
func TestSendersKeepTheirSharesInAStormOfRetries(t *testing.T) {
	const service, steps, calls = time.Millisecond, 10, 1000
	for _, shards := range []int{0, 2} {
		for _, load := range []int{130, 500} {
			t.Run(fmt.Sprintf("%d shards, %d times", shards, load), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					b := bustest.New(t, bus.Config{Shards: shards})
					var done [2]atomic.Int64
					c := bus.StageConfig{Capacity: 64, Concurrency: 2, Shedder: shedder.Default("s")}
					s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, who int, _ *bus.Envelope) error {
						time.Sleep(2 * service)
						done[who].Add(1)
						return nil
					}))
					bustest.Start(t, b)
					senders := [2]*bus.Meta{{Sender: "slower"}, {Sender: "quicker"}}
					for i := range calls * load {
						if i == calls*load/2 {
							done[0].Store(0)
							done[1].Store(0)
						}
						who := min(i%31, 1)
						if err := s.TryPublish(&bus.Envelope{Payload: who, Meta: senders[who]}); err != nil {
							require.ErrorIs(t, err, bus.ErrRejected)
						}
						if i%(load/steps) == 0 {
							time.Sleep(service / steps)
						}
					}
					slower, all := done[0].Load(), done[0].Load()+done[1].Load()
					bustest.Drain(t, b)
					require.Greater(t, all, int64(calls/2*9/10))
					require.Greater(t, slower, all/5)
				})
			})
		}
	}
}

// The lumps come every 20 service times. Only as much of one gets in as may wait, so an equal share is out of reach.
func TestASenderThatAsksInLumpsIsNotCrowdedOutByASteadyFlood(t *testing.T) {
	const service, steps, period, calls = 50 * time.Microsecond, 5, 20, 1200
	for _, shards := range []int{0, 2} {
		for _, lump := range []int{60, 160} { // of 40 that are done in a period
			onShards(t, fmt.Sprintf("%d shards, lumps of %d", shards, lump), shards, func(t *testing.T, b *bus.Bus) {
				var done [2]atomic.Int64
				c := bus.StageConfig{Capacity: 64, Concurrency: 2, Shedder: shedder.Default("s")}
				s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, who int, _ *bus.Envelope) error {
					time.Sleep(service)
					done[who].Add(1)
					return nil
				}))
				senders := [2]*bus.Meta{{Sender: "lumps"}, {Sender: "flood"}}
				ask := func(who, times int) {
					for range times {
						if err := s.TryPublish(&bus.Envelope{Payload: who, Meta: senders[who]}); err != nil {
							require.ErrorIs(t, err, bus.ErrRejected)
						}
					}
				}
				for step := range calls * steps {
					if step == calls*steps/2 {
						done[0].Store(0)
						done[1].Store(0)
					}
					if step%(period*steps) == 0 {
						ask(0, lump)
					}
					ask(1, 4) // 10 times the capacity
					time.Sleep(service / steps)
				}
				lumpy, all := done[0].Load(), done[0].Load()+done[1].Load()
				bustest.Drain(t, b)
				t.Logf("%d of %d", lumpy, all)
				require.Greater(t, all, int64(calls*9/10))
				require.Greater(t, lumpy, all/4)
			})
		}
	}
}

// The flood leaves a level of a hundredth of the capacity, and each refusal by it looks like more overload.
func TestTheSharesOfAFloodDoNotOutlastIt(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1, Blocking: true}, takeAMillisecond)
			bustest.Start(t, b)
			publish := func(sender int) error {
				return s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Sender: strconv.Itoa(sender)}})
			}
			for i := range 2000 {
				_ = publish(i % 200) // most are shed
				time.Sleep(time.Millisecond / 4)
			}
			for i := range 200 { // half the capacity
				for range 3 {
					if err := publish(0); i >= 100 {
						require.NoError(t, err, "%d shards", shards)
					}
				}
				time.Sleep(6 * time.Millisecond)
			}
			bustest.Drain(t, b)
		})
	}
}

// Few have to wait in a pause, so the first requests of the next flood look calm together with it.
// If they lift the level, the modest senders lose 23 % instead of 17 %.
func TestTheLevelOfTheSendersIsNotLiftedAsAFloodComesBack(t *testing.T) {
	const handlers, service = 16, 5 * time.Millisecond
	const modest, flood = 0.4, 15     // times the capacity
	const period, floodFor = 600, 100 // in the time for one envelope
	asked, refused := 0, 0
	for seed := range uint64(4) {
		bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{Concurrency: handlers, Blocking: true}
			s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, takes time.Duration, _ *bus.Envelope) error {
				time.Sleep(takes)
				return nil
			}))
			bustest.Start(t, b)
			rng, began := rand.New(rand.NewPCG(seed, 1)), time.Now()
			publish := func(at float64, sender string) error {
				time.Sleep(time.Until(began.Add(time.Duration(at * float64(service/handlers)))))
				return s.TryPublish(&bus.Envelope{Payload: time.Duration(rng.ExpFloat64() * float64(service)), Meta: &bus.Meta{Sender: sender}})
			}
			for at := 0.0; at < 20*period; at += rng.ExpFloat64() / (modest + flood) {
				if rng.Float64()*(modest+flood) < modest {
					if asked++; publish(at, fmt.Sprint("modest", rng.IntN(8))) != nil {
						refused++
					}
				} else if at > period && int(at)%period < floodFor {
					_ = publish(at, fmt.Sprint("flood", rng.IntN(6))) // most are shed
				}
			}
			bustest.Drain(t, b)
		})
	}
	require.Less(t, float64(refused)/float64(asked), 0.195)
}
