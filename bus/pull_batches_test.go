package bus_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// sink is a consumer that takes batches of up to sinkBatch.
type sink struct {
	stage *bus.Stage

	mu          sync.Mutex
	fixed, each time.Duration // what a batch takes, give or take a half, and each envelope in it
	acksEach    bool          // instead of all at the end
	size        int           // of the batches that it asks for; 0 is sinkBatch
	backwards   bool          // the order of its acks
	done        int
	batches     int
}

const sinkBatch = 50

// withSinks runs f with each of these policies, and with a shedder unless that is Credit.
func withSinks(t *testing.T, order bus.Order, policies []bus.FullPolicy, f func(*testing.T, *sink)) {
	t.Helper()
	for _, full := range policies {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(full, ", ", order, ", ", shards, " shards"), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					c := bus.StageConfig{Pull: true, Full: full, Order: order}
					if full != bus.Credit {
						c.Shedder = shedder.Default("s")
					}
					k, rnd := &sink{stage: bustest.Stage(t, b, "s", c, nil)}, rand.New(rand.NewPCG(1, 2))
					defer pullInRounds(t, b, func(ctx context.Context) { k.write(ctx, 0.5+rnd.Float64()) })()
					f(t, k)
					bustest.Drain(t, b)
				})
			})
		}
	}
}

func (k *sink) write(ctx context.Context, factor float64) {
	var batch [sinkBatch]*bus.Lease
	k.mu.Lock()
	size, backwards := cmp.Or(k.size, sinkBatch), k.backwards
	k.mu.Unlock()
	n, err := k.stage.ReceiveBatch(ctx, batch[:size])
	if err != nil {
		<-ctx.Done()
		return
	}
	k.mu.Lock()
	fixed, each, acksEach := time.Duration(factor*float64(k.fixed)), k.each, k.acksEach
	k.done, k.batches = k.done+n, k.batches+1
	k.mu.Unlock()
	if !acksEach {
		fixed, each = fixed+time.Duration(n)*each, 0
	}
	if backwards {
		slices.Reverse(batch[:n])
	}
	time.Sleep(fixed)
	for _, l := range batch[:n] {
		time.Sleep(each)
		_ = l.Ack()
	}
}

func (k *sink) takes(fixed, each time.Duration, acksEach bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.fixed, k.each, k.acksEach = fixed, each, acksEach
}

func (k *sink) asksFor(size int, backwards bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.size, k.backwards = size, backwards
}

// slowDown overloads a sink that has become slow, and requires that its batches fill.
func (k *sink) slowDown(t *testing.T) {
	t.Helper()
	const quick, slow, gap = 5 * time.Millisecond, 100 * time.Millisecond, time.Millisecond
	k.takes(quick, 0, false)
	k.offer(500, gap)
	k.takes(slow, 0, false)
	k.offer(4000, gap)
	_, batch := k.offer(1000, gap)
	require.Greater(t, batch, sinkBatch*3/4)
}

// offer tries n envelopes, and returns how many the consumer has got meanwhile, and its mean batch.
func (k *sink) offer(n int, every time.Duration) (done, batch int) {
	k.mu.Lock()
	k.done, k.batches = 0, 0
	k.mu.Unlock()
	for i := range n {
		_ = k.stage.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)})
		time.Sleep(every)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.done, k.done / max(1, k.batches)
}

// A queue that is cut short because calls have become slow makes batches small, and the rate of these bears it out.
func TestBatchesStayLargeWhenTheirSinkGetsSlow(t *testing.T) {
	const quick, slow = 5 * time.Millisecond, 100 * time.Millisecond
	for _, order := range []bus.Order{bus.Unordered, bus.ByKey} {
		withSinks(t, order, []bus.FullPolicy{bus.Block, bus.Credit}, func(t *testing.T, k *sink) {
			const gap = slow / sinkBatch * 10 / 7
			k.takes(quick, 0, false)
			k.offer(1000, gap)
			k.takes(slow, 0, false)
			k.offer(1500, gap)
			done, _ := k.offer(1000, gap)
			require.Greater(t, done, 930, "at 0.7 of the capacity")
			k.offer(2000, gap/3)
			_, batch := k.offer(2000, gap/3)
			require.Greater(t, batch, sinkBatch*3/4, "in an overload")
		})
	}
}

func TestBatchesThatGainNothingStaySmallInAnOverload(t *testing.T) {
	const each = time.Millisecond
	for _, acksEach := range []bool{true, false} {
		withSinks(t, bus.Unordered, []bus.FullPolicy{bus.Block}, func(t *testing.T, k *sink) {
			k.takes(0, each, acksEach)
			k.offer(4000, 2*each)
			k.offer(1000, each/2)
			_, batch := k.offer(2000, each/2)
			require.Less(t, batch, sinkBatch/2)
		})
	}
}

// The queue is sized by what the consumer has held, so it would stay as long as a trial has made it.
func TestATrialThatFailsLeavesBatchesSmall(t *testing.T) {
	const each = time.Millisecond
	withSinks(t, bus.Unordered, []bus.FullPolicy{bus.Block, bus.Credit}, func(t *testing.T, k *sink) {
		k.takes(0, each, false)
		k.offer(1000, 2*each)
		k.offer(5000, each/2)
		_, batch := k.offer(2000, each/2)
		require.Less(t, batch, sinkBatch/2)
	})
}

func TestTheRoomForBatchesEndsWithThem(t *testing.T) {
	withSinks(t, bus.Unordered, []bus.FullPolicy{bus.Block, bus.Credit}, func(t *testing.T, k *sink) {
		k.slowDown(t)
		k.asksFor(1, false)
		k.takes(10*time.Millisecond, 0, false)
		k.offer(2000, 5*time.Millisecond)
		var st bus.StageStats
		k.stage.ReadStats(&st)
		require.Less(t, st.Depth, sinkBatch/2)
	})
}

// Deferred acks come in that order. By the last one, the window has room again.
func TestBatchesFillThatAreAckedBackwards(t *testing.T) {
	withSinks(t, bus.Unordered, []bus.FullPolicy{bus.Credit}, func(t *testing.T, k *sink) {
		k.asksFor(sinkBatch, true)
		k.slowDown(t)
	})
}

// The load has fallen before the last trial could be judged. Its limit must not keep the new consumers idle.
func TestConsumersThatAreAddedDuringATrialSoonGetWork(t *testing.T) {
	const added, gap = 49, 200 * time.Microsecond
	withSinks(t, bus.Unordered, []bus.FullPolicy{bus.Credit}, func(t *testing.T, k *sink) {
		k.takes(5*time.Millisecond, 0, false)
		k.offer(500, 2*time.Millisecond)
		k.takes(100*time.Millisecond, 0, false)
		k.offer(1500, time.Millisecond)
		k.offer(150, 20*time.Millisecond)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		for i := range added {
			wg.Go(func() {
				for ctx.Err() == nil {
					k.write(ctx, 0.5+float64(i)/added)
				}
			})
		}
		k.offer(3000, gap)
		done, _ := k.offer(2000, gap)
		require.Greater(t, done, 1600)
	})
}

// What they hold together wobbles, which must not keep the shedder from measuring how much they get done.
func TestConsumersThatAckOneByOneKeepTheQueueShortInAnOverload(t *testing.T) {
	const consumers, batch, each, n = 4, 8, time.Millisecond, 16_000
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
			bustest.Start(t, b)
			var done atomic.Int64
			for range consumers {
				go ackOneByOne(t.Context(), s, batch, &done)
			}
			r, waiting := rand.New(rand.NewPCG(1, 2)), []int{}
			var st bus.StageStats
			for i := range n {
				time.Sleep(time.Duration(r.ExpFloat64() * float64(each) / consumers / 1.3))
				_ = s.TryPublish(&bus.Envelope{Payload: time.Duration(r.ExpFloat64() * float64(each))}) // some are shed
				if i > n/2 && i%100 == 0 {
					s.ReadStats(&st)
					waiting = append(waiting, st.Depth)
				}
			}
			slices.Sort(waiting)
			require.Less(t, waiting[len(waiting)/2], 2*consumers*batch, "the median, with %d shards", shards)
			require.Greater(t, float64(done.Load()), 0.95*n/1.3)
			bustest.Drain(t, b)
		})
	}
}

// ackOneByOne is a consumer that takes for each envelope of its batches as long as the payload says.
func ackOneByOne(ctx context.Context, s *bus.Stage, batch int, done *atomic.Int64) {
	for dst := make([]*bus.Lease, batch); ; {
		n, err := s.ReceiveBatch(ctx, dst)
		if err != nil {
			return
		}
		for _, l := range dst[:n] {
			time.Sleep(l.Envelope().Payload.(time.Duration))
			if l.Ack() == nil {
				done.Add(1)
			}
		}
	}
}
