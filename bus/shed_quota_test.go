package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

const (
	quotaPeriod = 100 * time.Millisecond // Linux's default, and the quota of one processor
	quotaOthers = 60 * time.Millisecond  // what other work takes of every fifth period
)

// cpuQuota is the limit of a container: once a period's processor time is used, the whole process stands still until the next.
type cpuQuota struct {
	began  time.Time
	others time.Duration

	mu           sync.Mutex
	period, used time.Duration
}

// use waits while the process stands still, and books d.
func (q *cpuQuota) use(d time.Duration) {
	for !q.book(d) {
		time.Sleep(quotaPeriod - time.Since(q.began)%quotaPeriod)
	}
}

func (q *cpuQuota) book(d time.Duration) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if p := time.Since(q.began) / quotaPeriod; p != q.period {
		if q.period, q.used = p, 0; p%5 == 0 {
			q.used = q.others
		}
	}
	if q.used >= quotaPeriod {
		return false
	}
	q.used += d
	return true
}

// throttledStage is two handlers that compute under a quota of one processor. What arrives
// while they stand still comes at once afterwards, as from the buffers of sockets.
type throttledStage struct {
	Service, Others, MinTarget time.Duration
	Load                       float64 // in what the quota leaves to the stage
}

// run returns the part that was done of what could be, and the longest time from an arrival to its end.
func (c throttledStage) run(t *testing.T) (goodput float64, longest time.Duration) {
	t.Helper()
	const warm, counted = 5 * quotaPeriod, 10 * quotaPeriod
	sh, err := shedder.New(shedder.Config{Adaptive: shedder.AdaptiveConfig{MinTarget: c.MinTarget}})
	require.NoError(t, err)
	bustest.Run(t, bus.Config{NewShedder: func(string) *shedder.Shedder { return sh }}, func(t *testing.T, b *bus.Bus) {
		q := &cpuQuota{began: time.Now(), others: c.Others}
		var mu sync.Mutex
		done := 0.0
		s := bustest.Stage(t, b, "work", bus.StageConfig{Concurrency: 2}, func(_ context.Context, e *bus.Envelope) error {
			q.use(c.Service)
			time.Sleep(c.Service)
			if at, _ := e.Payload.(time.Duration); at > warm {
				mu.Lock()
				defer mu.Unlock()
				done, longest = done+1, max(longest, time.Since(q.began)-at)
			}
			return nil
		})
		bustest.Start(t, b)
		rate := c.Load * (1 - float64(c.Others)/float64(5*quotaPeriod)) / float64(c.Service)
		random, offered := rand.New(rand.NewPCG(1, 2)), 0.0
		for at := time.Duration(0); at < warm+counted; at += time.Duration(random.ExpFloat64() / rate) {
			time.Sleep(at - time.Since(q.began))
			q.use(0)
			_ = s.TryPublish(&bus.Envelope{Payload: at})
			if at > warm {
				offered++
			}
		}
		bustest.Drain(t, b)
		goodput = done / offered * max(c.Load, 1)
	})
	return goodput, longest
}

// docs/overload.md quotes what this logs.
func TestShedderUnderAQuotaOfProcessorTime(t *testing.T) {
	const us, ms = time.Microsecond, time.Millisecond
	for c, least := range map[throttledStage]float64{
		{Service: 200 * us, Load: 0.9}:                                          0.99,
		{Service: 200 * us, Load: 2}:                                            0.97,
		{Service: 200 * us, Load: 0.9, Others: quotaOthers}:                     0.88,
		{Service: 200 * us, Load: 2, Others: quotaOthers}:                       0.97,
		{Service: 200 * us, Load: 0.9, Others: quotaOthers, MinTarget: 10 * ms}: 0.98,
		{Service: 200 * us, Load: 2, Others: quotaOthers, MinTarget: 10 * ms}:   0.97,
		{Service: 2 * ms, Load: 0.9, Others: quotaOthers}:                       0.93,
		{Service: 2 * ms, Load: 2, Others: quotaOthers}:                         0.97,
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			goodput, longest := c.run(t)
			t.Logf("%.0f %% done, within %v", 100*goodput, longest.Round(ms))
			require.GreaterOrEqual(t, goodput, least)
			require.Less(t, longest, 2*quotaPeriod)
		})
	}
}
