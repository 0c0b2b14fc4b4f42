package bus_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

const storeTakes = 10 * time.Millisecond

func sheddingEverywhere(t *testing.T, name string, f func(t *testing.T, b *bus.Bus)) {
	t.Helper()
	for _, shards := range []int{0, 4} {
		t.Run(fmt.Sprint(name, ", ", shards, " shards"), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
				bustest.Start(t, b)
				f(t, b)
			})
		})
	}
}

// storeOf does 100 a second with each worker.
func storeOf(t *testing.T, b *bus.Bus, name string, workers int) {
	t.Helper()
	bustest.Stage(t, b, name, bus.StageConfig{Concurrency: workers, Blocking: true}, pause(storeTakes))
}

// routerTo makes a stage whose handler pushes these stages in turn.
func routerTo(t *testing.T, b *bus.Bus, name string, next ...string) *bus.Stage {
	t.Helper()
	var turn atomic.Int64
	return bustest.Stage(t, b, name, bus.StageConfig{Concurrency: 4, Blocking: true}, func(_ context.Context, e *bus.Envelope) error {
		time.Sleep(storeTakes / 100)
		e.Push(next[int(turn.Add(1))%len(next)])
		return nil
	})
}

// offer publishes so many a second for d. It returns how many have completed within 25
// services of a store, and the refusals.
func offer(s *bus.Stage, rate int, d time.Duration) (quick int, refusals []error) {
	var n atomic.Int64
	for range int(float64(rate) * d.Seconds()) {
		began := time.Now()
		err := s.TryPublish(&bus.Envelope{OnDone: func(r bus.Result) {
			if r.End == bus.Completed && time.Since(began) <= 25*storeTakes {
				n.Add(1)
			}
		}})
		if err != nil {
			refusals = append(refusals, err)
		}
		time.Sleep(time.Second / time.Duration(rate))
	}
	return int(n.Load()), refusals
}

func TestWorkThatHandlersSendToABottleneckIsShedAtTheDoor(t *testing.T) {
	for name, build := range map[string]func(t *testing.T, b *bus.Bus) *bus.Stage{
		"pushed": func(t *testing.T, b *bus.Bus) *bus.Stage {
			storeOf(t, b, "store", 4)
			return routerTo(t, b, "entry", "store")
		},
		"pushed twice": func(t *testing.T, b *bus.Bus) *bus.Stage {
			storeOf(t, b, "store", 4)
			routerTo(t, b, "middle", "store")
			return routerTo(t, b, "entry", "middle")
		},
		"one of two": func(t *testing.T, b *bus.Bus) *bus.Stage {
			storeOf(t, b, "store1", 2)
			storeOf(t, b, "store2", 2)
			return routerTo(t, b, "entry", "store1", "store2")
		},
		"a topic": func(t *testing.T, b *bus.Bus) *bus.Stage {
			topic := bustest.Stage(t, b, "stores", bus.StageConfig{Delivery: bus.PubSub}, nil)
			subscribe(t, topic, "one", bus.StageConfig{Concurrency: 4, Blocking: true}, bus.LagWait, pause(storeTakes))
			return routerTo(t, b, "entry", "stores")
		},
		"another slip": func(t *testing.T, b *bus.Bus) *bus.Stage {
			storeOf(t, b, "store", 4)
			bustest.Stage(t, b, "check", bus.StageConfig{}, acknowledge)
			way := bus.Via("check", "store")
			return bustest.Stage(t, b, "entry", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
				e.Slip = way
				return nil
			})
		},
		"by a consumer": func(t *testing.T, b *bus.Bus) *bus.Stage {
			storeOf(t, b, "store", 4)
			s := bustest.Stage(t, b, "entry", bus.StageConfig{Pull: true}, nil)
			go consumeEach(s, func(l *bus.Lease) {
				l.Envelope().Push("store")
				assert.NoError(t, l.Ack())
			})
			return s
		},
	} {
		sheddingEverywhere(t, name, func(t *testing.T, b *bus.Bus) {
			const capacity = 400
			entry := build(t, b)
			offer(entry, 2*capacity, 2*time.Second)
			quick, refusals := offer(entry, 2*capacity, time.Second)
			require.Greater(t, quick, capacity*3/4)
			for _, err := range refusals {
				require.ErrorIs(t, err, bus.ErrShed)
				r, _ := errors.AsType[*bus.RejectedError](err)
				require.Contains(t, r.At, "store")
			}
			offer(entry, capacity/2, time.Second)
			_, refusals = offer(entry, capacity/2, time.Second/2)
			require.Empty(t, refusals, "the overload is over")
			require.Zero(t, bustest.Drain(t, b).Stats.DeadLettered)
		})
	}
}

// Nobody knows at the door which publishes will go there.
func TestABranchThatHandlersChooseGetsNoOtherShed(t *testing.T) {
	sheddingEverywhere(t, "half", func(t *testing.T, b *bus.Bus) {
		storeOf(t, b, "slow", 1)
		storeOf(t, b, "quick", 16)
		entry := routerTo(t, b, "entry", "slow", "quick", "quick")
		quick, refusals := offer(entry, 600, 2*time.Second)
		require.Empty(t, refusals)
		require.Greater(t, quick, 750)
		bustest.Drain(t, b)
	})
}

func TestHandlersThatSendWorkInCirclesDoNotHoldTheDoor(t *testing.T) {
	sheddingEverywhere(t, "circle", func(t *testing.T, b *bus.Bus) {
		end := time.Now().Add(2 * time.Second)
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 4, Blocking: true}, func(_ context.Context, e *bus.Envelope) error {
			if time.Sleep(storeTakes); time.Now().Before(end) {
				e.Push("s")
			}
			return nil
		})
		offer(s, 100, 2*time.Second)
		st := bustest.Drain(t, b).Stats
		require.NotZero(t, st.Refused[reason.Shed])
		require.Equal(t, st.Accepted, st.Completed)
	})
}

// Stages that send work to each other must not take each other's word for a backlog.
func TestGuessingEndsWithTheBacklogInACircle(t *testing.T) {
	for _, ring := range [][]string{{"a"}, {"a", "b"}} {
		sheddingEverywhere(t, fmt.Sprint(ring), func(t *testing.T, b *bus.Bus) {
			for i, name := range ring {
				bustest.Stage(t, b, name, bus.StageConfig{Concurrency: 1, Blocking: true}, func(_ context.Context, e *bus.Envelope) error {
					time.Sleep(storeTakes)
					rounds, _ := e.Payload.(int)
					if e.Payload = rounds + 1; rounds < 20 {
						e.Push(ring[(i+1)%len(ring)])
					}
					return nil
				})
			}
			s, _ := b.Lookup("a")
			offer(s, 6000, time.Millisecond) // six at once queue behind each other
			time.Sleep(time.Minute)
			offer(s, 1, 10*time.Second)
			for range 5 {
				must(s.Call(t.Context(), &bus.Envelope{})) // after a pause anything is admitted as a probe
				time.Sleep(storeTakes)
				assert.NoError(t, s.TryPublish(dueIn(3*storeTakes, bus.Slip{})), "as before the backlog")
				time.Sleep(time.Second)
			}
			bustest.Drain(t, b)
		})
	}
}

// The waits of a quick stage are never far above the least target, and those of a high class are always short.
func TestAQuickBottleneckWithClassesThatHandlersChooseIsShedAtTheDoor(t *testing.T) {
	const takes, all = 200 * time.Microsecond, 12_000
	sheddingEverywhere(t, "", func(t *testing.T, b *bus.Bus) {
		bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: 8, Blocking: true, Classes: highAndLow(0)}, aboutAsLong(takes))
		entry := bustest.Stage(t, b, "entry", bus.StageConfig{Concurrency: 32, Blocking: true}, func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(takes / 10)
			e.Push("store")
			return nil
		})
		deepest := 0
		var st bus.StageStats
		for i := range all {
			e := ofClass("low")
			if i%5 == 0 {
				e = ofClass("high")
			}
			err := entry.TryPublish(e)
			if i >= all/2 && i%5 == 0 {
				require.NoError(t, err)
			}
			if i >= all/2 && i%100 == 0 {
				entry.ReadStats(&st)
				deepest = max(deepest, st.Depth)
			}
			time.Sleep(takes / 16)
		}
		require.Less(t, deepest, 64)
		require.Greater(t, bustest.Drain(t, b).Stats.Completed, uint64(all/2*95/100))
	})
}

// A queue that is worked off in less than half a millisecond is no backlog by itself, but what is parked before it is.
func TestHopsParkedAtAShortQueueAreABacklog(t *testing.T) {
	const workers, service = 32, 200 * time.Microsecond
	sheddingEverywhere(t, "pull", func(t *testing.T, b *bus.Bus) {
		pullers(t, bustest.Stage(t, b, "store", bus.StageConfig{Pull: true, Capacity: 64}, nil), workers, service)
		entry := bustest.Stage(t, b, "entry", bus.StageConfig{Concurrency: workers, Blocking: true}, func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(service / 8)
			e.Push("store")
			return nil
		})
		got := doubleLoad{workers: workers, service: service, services: 10}.goodput(entry)
		t.Logf("goodput %.3f", got)
		assert.Greater(t, got, 0.9)
		bustest.Drain(t, b)
	})
}
