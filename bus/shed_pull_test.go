package bus_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// pullers gives s so many consumers, each of which takes that long for an envelope.
func pullers(t *testing.T, s *bus.Stage, n int, service time.Duration) {
	t.Helper()
	for range n {
		go consumeEach(s, func(l *bus.Lease) {
			time.Sleep(service)
			assert.NoError(t, l.Ack())
		})
	}
}

// doubleLoad offers twice what so many workers can do, each envelope with a deadline of so many services.
type doubleLoad struct {
	workers  int
	service  time.Duration
	services int
	fill     func(*bus.Envelope) // may be nil
}

// goodput is the share of the workers' time that goes into work which ends in time, once the overload stands.
func (o doubleLoad) goodput(s *bus.Stage) float64 {
	const rounds = 40
	var inTime atomic.Int64
	allowed := time.Duration(o.services) * o.service
	for i := range 3 * rounds * 2 * o.workers {
		began, counts := time.Now(), i >= 2*rounds*2*o.workers
		e := &bus.Envelope{OnDone: func(r bus.Result) {
			if counts && r.End == bus.Completed && time.Since(began) <= allowed {
				inTime.Add(1)
			}
		}}
		if e.SetDeadline(began.Add(allowed)); o.fill != nil {
			o.fill(e)
		}
		_ = s.TryPublish(e)
		time.Sleep(o.service / time.Duration(2*o.workers))
	}
	time.Sleep(allowed)
	return float64(inTime.Load()) / float64(rounds*o.workers)
}

// The shedder predicts one wait for the stage. With equal turns, that of a shard with more keys was much longer.
func TestConsumersOfShardsKeepTheWaitThatIsPredicted(t *testing.T) {
	const workers, service = 16, 200 * time.Microsecond
	for _, keys := range []int{7, 500} {
		sheddingEverywhere(t, fmt.Sprint(keys, " keys"), func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
			pullers(t, s, workers, service)
			r := rand.New(rand.NewPCG(1, 2))
			got := doubleLoad{workers, service, 5, func(e *bus.Envelope) { e.Key = strconv.Itoa(r.IntN(keys)) }}.goodput(s)
			t.Logf("goodput %.3f", got)
			assert.Greater(t, got, 0.95)
			bustest.Drain(t, b)
		})
	}
}

// A retry is not in the queue by whose first envelope a shard is chosen. Its shard has every other turn beside one that has work.
func TestRetryOnAShardIsNotLeftForTheOlderWorkOfAnother(t *testing.T) {
	for _, key := range []string{"a", "b", "c"} { // not all are on the shard of the hot one
		sheddingEverywhere(t, "key "+key, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{Pull: true}
			c.Retry.MaxAttempts = 2
			s := bustest.Stage(t, b, "s", c, nil)
			var held []*bus.Lease
			for range 8 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: key}))
				l, err := s.TryReceive()
				require.NoError(t, err)
				held = append(held, l)
			}
			for range 40 {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: "hot"}))
			}
			time.Sleep(time.Millisecond)
			for _, l := range held {
				require.NoError(t, l.RetryAfter(0))
			}
			retries := 0
			for range 2 * len(held) {
				l, err := s.TryReceive()
				require.NoError(t, err)
				if l.Envelope().Key != "hot" {
					retries++
				}
				require.NoError(t, l.Ack())
			}
			assert.Equal(t, len(held), retries)
			pullers(t, s, 1, 0)
			bustest.Drain(t, b)
		})
	}
}

// With Credit, what consumers hold keeps its place. It does not wait, so it is not in the queue at whose bound hops stop.
func TestHopsAtTheBoundLeaveNoConsumerOfACreditStageIdle(t *testing.T) {
	const consumers, bound = 8, 2
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			c := bus.StageConfig{Pull: true, Full: bus.Credit, Credit: bus.CreditConfig{Window: 64}, Shedder: shell(t, &asked{bound: bound})}
			s := bustest.Stage(t, b, "s", c, nil)
			entry := bustest.Stage(t, b, "entry", bus.StageConfig{}, acknowledge)
			bustest.Start(t, b)
			pullers(t, s, consumers, time.Second)
			for range 100 {
				require.NoError(t, entry.TryPublish(&bus.Envelope{Slip: bus.Via("s")}))
				time.Sleep(time.Millisecond)
			}
			var st bus.StageStats
			s.ReadStats(&st)
			assert.Equal(t, consumers, st.InFlight, "%d shards", shards)
			if shards == 0 {
				assert.LessOrEqual(t, st.Depth, bound+1)
			}
			pullers(t, s, 100, 0)
			bustest.Drain(t, b)
		})
	}
}

// A consumer that acks its batch one by one seems to have room most of the time. Each shard took that room for its
// own, so that free keys passed a queue far above the bound, whoever had sent them.
func TestShardsDoNotCountTheSameFreeConsumerTwice(t *testing.T) {
	const consumers, service, load = 4, 10 * time.Millisecond, 5
	sheddingEverywhere(t, "batches", func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Order: bus.ByKey}, nil)
		for i := range consumers {
			go func() {
				r, batch := rand.New(rand.NewPCG(uint64(i), 1)), make([]*bus.Lease, 3)
				for n, err := s.ReceiveBatch(t.Context(), batch); err == nil; n, err = s.ReceiveBatch(t.Context(), batch) {
					for _, l := range batch[:n] {
						time.Sleep(service/2 + time.Duration(r.Int64N(int64(service))))
						assert.NoError(t, l.Ack())
					}
				}
			}()
		}
		r, asked, refused := rand.New(rand.NewPCG(1, 2)), 0, 0
		for i := range 8000 {
			sender := "flood"
			if r.IntN(4*load) == 0 { // a quarter of the capacity
				sender = "modest"
			}
			err := s.TryPublish(&bus.Envelope{Key: strconv.Itoa(i), Meta: &bus.Meta{Sender: sender}})
			if sender == "modest" && i >= 4000 {
				if asked++; err != nil {
					refused++
				}
			}
			time.Sleep(time.Duration(r.ExpFloat64() * float64(service) / consumers / load))
		}
		t.Logf("%d of %d refused", refused, asked)
		assert.Less(t, refused, asked/10)
		bustest.Drain(t, b)
	})
}
