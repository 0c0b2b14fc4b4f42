package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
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

// fleet is the handlers of a stage, or its consumers, whose number nobody tells it.
type fleet struct {
	t     *testing.T
	stage *bus.Stage
	stops []context.CancelFunc
	dice  *rand.Rand

	mu     sync.Mutex
	done   int
	waited time.Duration
}

const fleetService = 100 * time.Millisecond

func (f *fleet) work(e *bus.Envelope) {
	since, _ := e.Payload.(time.Time)
	f.mu.Lock()
	f.done++
	f.waited += time.Since(since)
	f.mu.Unlock()
	time.Sleep(fleetService)
}

func (f *fleet) resize(n int) {
	if !f.stage.Config().Pull {
		require.NoError(f.t, f.stage.Tune(func(c *bus.StageConfig) { c.Concurrency = n }))
		return
	}
	for ; len(f.stops) > n; f.stops = f.stops[1:] {
		f.stops[0]()
	}
	for len(f.stops) < n {
		ctx, stop := context.WithCancel(f.t.Context())
		f.stops = append(f.stops, stop)
		go func() {
			for l, err := f.stage.Receive(ctx); err == nil; l, err = f.stage.Receive(ctx) {
				f.work(l.Envelope())
				_ = l.Ack()
			}
		}()
	}
}

// offer brings work for so many consumers, at random, for a number of service times. It
// returns how many were busy and the wait in service times, both on average.
func (f *fleet) offer(consumers float64, rounds int) (busy, wait float64) {
	f.mu.Lock()
	f.done, f.waited = 0, 0
	f.mu.Unlock()
	for end := time.Now().Add(time.Duration(rounds) * fleetService); time.Now().Before(end); {
		_ = f.stage.TryPublish(&bus.Envelope{Payload: time.Now()})
		time.Sleep(time.Duration(f.dice.ExpFloat64() * float64(fleetService) / consumers))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return float64(f.done) / float64(rounds), float64(f.waited) / float64(fleetService) / float64(max(1, f.done))
}

func newFleet(t *testing.T, b *bus.Bus, c bus.StageConfig) *fleet {
	t.Helper()
	f := &fleet{t: t, dice: rand.New(rand.NewPCG(1, 2))}
	var h bus.Handler
	if !c.Pull {
		h = func(_ context.Context, e *bus.Envelope) error { f.work(e); return nil }
	}
	f.stage = bustest.Stage(t, b, "s", c, h)
	bustest.Start(t, b)
	return f
}

func TestWindowFollowsTheNumberOfWorkers(t *testing.T) {
	for _, shards := range []int{0, 4} {
		for _, pull := range []bool{false, true} {
			t.Run(fmt.Sprint("shards ", shards, " pull ", pull), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					f := newFleet(t, b, bus.StageConfig{Full: bus.Credit, Pull: pull, Blocking: !pull})
					for _, n := range []int{4, 100, 8} {
						f.resize(n)
						f.offer(float64(2*n), 5+600/n)
						busy, wait := f.offer(float64(2*n), 10)
						require.InEpsilon(t, n, busy, 0.15, "busy workers")
						require.Less(t, wait, 4.0, "wait in service times, with %d workers", n)
					}
				})
			})
		}
	}
}

func TestShedderIsToldHowManyConsume(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			a := &asked{}
			f := newFleet(t, b, bus.StageConfig{Pull: true, Capacity: 256, Shedder: shell(t, a)})
			for _, n := range []int{40, 4} {
				f.resize(n)
				f.offer(float64(2*n), 400/n)
				require.Equal(t, n, a.asks[len(a.asks)-1].Concurrency, "with %d shards", shards)
			}
		})
	}
}

func TestWindowShrinksWhileItIsInUse(t *testing.T) {
	for _, shards := range []int{0, 4} {
		for _, door := range []string{"s", "before"} {
			for _, windows := range [][2]int{{0, 0}, {200, 16}} {
				t.Run(fmt.Sprint(shards, door, windows), func(t *testing.T) {
					bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
						r := newRivals(t, b, bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: windows[0]}}, 10*time.Millisecond)
						to, e := r.stage, bus.Envelope{}
						if door != "s" {
							to, e.Slip = bustest.Stage(t, b, door, bus.StageConfig{Capacity: 16, HopTimeout: time.Hour}, acknowledge), bus.Via("s")
						}
						bustest.Start(t, b)
						defer r.end(t, b)
						r.start(to, e)
						r.run(10)
						require.NoError(t, r.stage.Tune(func(c *bus.StageConfig) { c.Credit.Window = windows[1] }))
						require.InDelta(t, 400, r.run(400)[0], 2)
						var st bus.StageStats
						r.stage.ReadStats(&st)
						require.Less(t, st.Depth, 24)
					})
				})
			}
		}
	}
}

func TestCallsThatFailAtOnceLeaveTheWindowAsItWas(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Concurrency: 8}, func(_ context.Context, e *bus.Envelope) error {
			if e.Payload == "down" {
				time.Sleep(100 * time.Microsecond)
				return bus.Discard("down")
			}
			time.Sleep(fleetService)
			return nil
		})
		bustest.Start(t, b)
		windowAfter := func(n int, state string) int {
			for range n {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: state}))
			}
			var c bus.CreditState
			s.ReadCredit(&c)
			return c.Window
		}
		before := windowAfter(200, "up")
		windowAfter(5000, "down")
		require.InEpsilon(t, before, windowAfter(1000, "up"), 0.25)
	})
}

func TestATunedTargetOutlastsAChangeOfConcurrency(t *testing.T) {
	for _, handlers := range [][2]int{{2, 8}, {8, 2}} {
		bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
			f := newFleet(t, b, bus.StageConfig{Full: bus.Credit, Concurrency: handlers[0]})
			require.NoError(t, f.stage.Tune(func(c *bus.StageConfig) { c.Credit.TargetFactor = 10 }))
			f.resize(handlers[1])
			f.offer(2, 100)
			var c bus.CreditState
			f.stage.ReadCredit(&c)
			require.InEpsilon(t, 10*fleetService, c.Target, 0.1)
		})
	}
}

// One call in a hundred is nearly all of the work. A window for the others would hold
// what takes a hundred times the target. Shards with one handler each keep that one.
func TestAdaptiveWindowCountsRareSlowCalls(t *testing.T) {
	t.Parallel()
	const calls, miss = 4000, 100 * time.Millisecond
	for _, c := range []struct {
		shards, handlers int
		small            bool
	}{{0, 1, true}, {0, 4, true}, {2, 1, true}, {2, 4, true}, {2, 2, false}} {
		t.Run(fmt.Sprintf("%d shards, %d handlers", c.shards, c.handlers), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b, err := bus.New(bus.Config{Shards: c.shards})
				require.NoError(t, err)
				s, err := b.Stage("cache", bus.StageConfig{Full: bus.Credit, Concurrency: c.handlers})
				require.NoError(t, err)
				require.NoError(t, s.Handle(bus.Typed(func(_ context.Context, took time.Duration, _ *bus.Envelope) error {
					time.Sleep(took)
					return nil
				})))
				require.NoError(t, b.Start())
				var st bus.CreditState
				var windows []int
				for i := range calls {
					took := time.Microsecond
					if i%100 == 99 {
						took = miss
					}
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: took}))
					if i%50 == 0 && i >= calls*3/4 {
						s.ReadCredit(&st)
						windows = append(windows, st.Window)
					}
				}
				bustest.Drain(t, b)
				for _, w := range windows {
					require.Equal(t, c.small, w < 100, "windows of %v", windows)
				}
			})
		})
	}
}

// What is published for later waits on one shard, which may hold more than its share of the capacity.
func TestAWindowGrowsForPublishesForLaterOnWhicheverShardTheyWait(t *testing.T) {
	const later = 700
	for name, c := range map[string]struct{ keys, shards int }{"one key": {1, 4}, "fewer shards": {later, 2}, "more shards": {later, 8}} {
		for _, concurrency := range []int{0, 8} {
			t.Run(fmt.Sprint(name, "/", concurrency), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Concurrency: concurrency}, func(context.Context, *bus.Envelope) error {
						time.Sleep(time.Millisecond)
						return nil
					})
					bustest.Start(t, b)
					ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
					defer cancel()
					work := func() {
						for i := range 200 {
							require.NoError(t, s.Publish(ctx, &bus.Envelope{Key: fmt.Sprint(i)}), "publish %d", i)
						}
					}
					work()
					for i := range later {
						_, err := s.PublishAfter(ctx, time.Minute, &bus.Envelope{Key: fmt.Sprint(i % c.keys)})
						require.NoError(t, err, "publish %d for later", i)
					}
					require.NoError(t, b.Tune(func(to *bus.Config) { to.Shards = c.shards }))
					work()
					time.Sleep(2 * time.Minute)
					var st bus.CreditState
					s.ReadCredit(&st)
					require.Less(t, st.Window, 80, "also shards without work have given up what they had for them")
				})
			})
		}
	}
}

func TestHandlersThatRescheduleTheirWorkNeedNoCreditOfAnAdaptiveWindow(t *testing.T) {
	const jobs, rounds = 100, 4
	for _, shards := range []int{0, 8} {
		for _, key := range []string{"", "one"} {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				var s *bus.Stage
				s = bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Capacity: 128}, bus.Typed(func(ctx context.Context, left int, _ *bus.Envelope) (err error) {
					if time.Sleep(time.Millisecond); left > 1 {
						_, err = s.PublishAt(ctx, time.Now().Truncate(time.Second).Add(time.Second), &bus.Envelope{Payload: left - 1, Key: key})
					}
					return err
				}))
				bustest.Start(t, b)
				for range jobs {
					_, err := s.PublishAfter(t.Context(), time.Second, &bus.Envelope{Payload: rounds, Key: key})
					require.NoError(t, err)
				}
				time.Sleep((rounds + 1) * time.Second)
				require.EqualValues(t, jobs*rounds, bustest.RequireBalanced(t, b).Completed)
				require.EqualValues(t, jobs*rounds, checkCredit(t, s).Spent)
			})
		}
	}
}

func TestDeadLettersFillAStageBeyondItsAdaptiveWindow(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			dead := bustest.Stage(t, b, "dead", bus.StageConfig{Full: bus.Credit, Capacity: 200, Blocking: true}, func(context.Context, *bus.Envelope) error {
				time.Sleep(10 * time.Millisecond)
				return nil
			})
			s := bustest.Stage(t, b, "s", bus.StageConfig{DeadLetterTo: "dead"}, func(context.Context, *bus.Envelope) error { return bus.DeadLetter("no") })
			bustest.Start(t, b)
			require.Zero(t, offerEvenly(s, 300, 0))
			time.Sleep(5 * time.Second)
			var st bus.StageStats
			dead.ReadStats(&st)
			require.EqualValues(t, 200, st.Completed)
			require.Zero(t, checkCredit(t, dead).Used)
		})
	}
}

// Fast handlers want room for full claims. Where a slow stage sets the pace, that room is only a queue.
func TestWindowOfFastHandlersFollowsASlowNextStage(t *testing.T) {
	for shards, route := range map[int][]string{0: {"store"}, 4: {"enrich", "store"}} {
		t.Run(fmt.Sprint(shards, route), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				var service, done atomic.Int64
				fast := func(context.Context, *bus.Envelope) error { time.Sleep(2 * time.Microsecond); return nil }
				c := bus.StageConfig{Full: bus.Credit, Capacity: 128, Concurrency: 4, Blocking: true}
				parse := bustest.Stage(t, b, "parse", c, fast)
				bustest.Stage(t, b, "enrich", c, fast)
				bustest.Stage(t, b, "store", c, func(context.Context, *bus.Envelope) error {
					time.Sleep(time.Duration(service.Load()))
					done.Add(1)
					return nil
				})
				service.Store(int64(10 * time.Millisecond))
				bustest.Start(t, b)
				ctx, stop := context.WithCancel(t.Context())
				var sent atomic.Int64
				var source sync.WaitGroup
				source.Go(func() {
					for slip := bus.Via(route...); parse.Publish(ctx, &bus.Envelope{Slip: slip}) == nil; {
						sent.Add(1)
					}
				})
				doneIn := func(d time.Duration) int64 {
					before := done.Load()
					time.Sleep(d)
					return done.Load() - before
				}
				time.Sleep(time.Second) // what got in before the pace was known has left
				var total, most int64
				for range 25 {
					total += doneIn(100 * time.Millisecond)
					most = max(most, sent.Load()-done.Load())
				}
				assert.GreaterOrEqual(t, total, int64(950), "of 1,000")
				assert.Less(t, most, int64(80), "under way")

				service.Store(int64(100 * time.Microsecond))
				time.Sleep(20 * time.Millisecond)
				assert.GreaterOrEqual(t, doneIn(5*time.Millisecond), int64(190), "of 200, once the next stage is fast")
				stop()
				source.Wait()
				bustest.Drain(t, b)
			})
		})
	}
}

// The rate of a source that pauses is low, and a window that followed it would keep it low.
func TestWindowOfFastHandlersHoldsBurstsAgainAfterAnOverload(t *testing.T) {
	for _, shards := range []int{0, 4} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{Full: bus.Credit, Concurrency: 4, Blocking: true}
				parse := bustest.Stage(t, b, "parse", c, pause(2*time.Microsecond))
				bustest.Stage(t, b, "store", c, pause(time.Millisecond))
				bustest.Start(t, b)
				e := &bus.Envelope{Slip: bus.Via("store")}
				for range 1500 {
					require.NoError(t, parse.Publish(t.Context(), e))
				}
				time.Sleep(time.Second)
				for burst := range 5 { // an eighth of what the store can do
					for i := range 100 {
						require.NoError(t, parse.TryPublish(e), "number %d of burst %d", i, burst)
					}
					time.Sleep(200 * time.Millisecond)
				}
				bustest.Drain(t, b)
			})
		})
	}
}
