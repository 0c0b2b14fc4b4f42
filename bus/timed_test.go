package bus_test

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// sleeper is a stage whose handlers sleep, with the truth about what they have done.
type sleeper struct {
	*bus.Stage
	t  *testing.T
	mu struct {
		sync.Mutex
		calls, now, most int
		waits            []time.Duration // of naps
	}
}

// nap is a payload that says for how long to sleep, and when it was published.
type nap struct {
	d  time.Duration
	at time.Time
}

func napOf(d time.Duration) *bus.Envelope { return &bus.Envelope{Payload: nap{d, time.Now()}} }

// onShards runs f on a started bus, in virtual time.
func onShards(t *testing.T, name string, shards int, f func(t *testing.T, b *bus.Bus)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			bustest.Start(t, b)
			f(t, b)
		})
	})
}

func newSleeper(t *testing.T, b *bus.Bus, name string, c bus.StageConfig, usual time.Duration) *sleeper {
	t.Helper()
	s := &sleeper{t: t}
	s.Stage = bustest.Stage(t, b, name, c, func(_ context.Context, e *bus.Envelope) error {
		d, m := usual, &s.mu
		m.Lock()
		if n, ok := e.Payload.(nap); ok && e.Slip.Len() == 0 {
			d, m.waits = n.d, append(m.waits, time.Since(n.at))
		}
		m.calls, m.now, m.most = m.calls+1, m.now+1, max(m.most, m.now+1)
		m.Unlock()
		time.Sleep(d)
		m.Lock()
		m.now--
		m.Unlock()
		return nil
	})
	return s
}

// waited is a quantile of the naps' waits.
func (s *sleeper) waited(q float64) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	slices.Sort(s.mu.waits)
	return s.mu.waits[int(q*float64(len(s.mu.waits)-1))]
}

// counts says how many calls there were, and how many at once at most.
func (s *sleeper) counts() (calls, most int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.calls, s.mu.most
}

// busy returns how many handlers of that service time are at work on average, once that has settled.
func (s *sleeper) busy(service time.Duration) float64 {
	const rounds = 200
	time.Sleep(rounds * service)
	before, _ := s.counts()
	time.Sleep(rounds * service)
	after, _ := s.counts()
	return float64(after-before) / rounds
}

func (s *sleeper) read() *bus.StageStats {
	synctest.Wait()
	var st bus.StageStats
	s.ReadStats(&st)
	return &st
}

// warm lets the stage learn its usual service time, on all shards.
func (s *sleeper) warm() {
	for i := range 2000 {
		require.NoError(s.t, s.Publish(s.t.Context(), &bus.Envelope{Key: strconv.Itoa(i)}))
	}
	time.Sleep(time.Minute)
}

// saturate publishes with so many keys in turn, or without, until the bus ends.
func saturate(publish func(context.Context, *bus.Envelope) error, keys int, via ...string) {
	e := bus.Envelope{Slip: bus.Via(via...)}
	go func() {
		for i := 0; ; i++ {
			if keys > 0 {
				e.Key = strconv.Itoa(i % keys)
			}
			if publish(context.Background(), &e) != nil {
				return
			}
		}
	}()
}
