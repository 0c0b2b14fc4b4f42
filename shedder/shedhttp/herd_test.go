package shedhttp_test

import (
	"errors"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/rate"
	"github.com/sedabus/seda/shedder/shedhttp"
)

// The figures of the package's documentation.
func TestClientsThatAddNoJitterGetOneBurstASecond(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		burst  int
		jitter time.Duration
		want   float64
	}{"in lockstep": {10, 0, 10}, "with jitter": {10, time.Second, 100}, "with the default burst": {0, 0, 100}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const seconds = 20
				p, err := rate.New(rate.Config{Rate: 100, Burst: c.burst})
				require.NoError(t, err)
				s, err := shedder.New(shedder.Config{Concurrency: 200, Policy: p})
				require.NoError(t, err)
				m, err := shedhttp.New(shedhttp.Config{Shedder: s})
				require.NoError(t, err)
				var served atomic.Int64
				h := m.Wrap(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { served.Add(1) }))
				var workers sync.WaitGroup
				for i := range uint64(200) {
					workers.Go(func() {
						chance := rand.New(rand.NewPCG(i, 1))
						for begin := time.Now(); time.Since(begin) < seconds*time.Second; {
							w := httptest.NewRecorder()
							h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", http.NoBody))
							if n, err := strconv.Atoi(w.Header().Get("Retry-After")); err == nil {
								time.Sleep(time.Duration(n)*time.Second + time.Duration(chance.Float64()*float64(c.jitter)))
							}
						}
					})
				}
				workers.Wait()
				assert.InEpsilon(t, c.want, float64(served.Load())/seconds, .15)
			})
		})
	}
}

// The figures of "The retry hint" in docs/overload.md.
func TestTheHintAloneDoesNotOutlastASpike(t *testing.T) {
	t.Parallel()
	assert.InDelta(t, .25, succeedInASpike(t, func(hint time.Duration, _ int, _ float64) time.Duration { return hint }), .1)
	assert.InDelta(t, .25, succeedInASpike(t, func(hint time.Duration, _ int, chance float64) time.Duration {
		return time.Duration(chance * float64(hint))
	}), .1)
	assert.Greater(t, succeedInASpike(t, func(hint time.Duration, try int, chance float64) time.Duration {
		return hint + time.Duration(chance*float64(time.Second))<<try
	}), .9)
}

// succeedInASpike is the share of calls that get through within five tries, of a second at five times the capacity.
func succeedInASpike(t *testing.T, pause func(hint time.Duration, try int, chance float64) time.Duration) float64 {
	t.Helper()
	const before, calls = 100, 500
	var passed atomic.Int64
	synctest.Test(t, func(t *testing.T) {
		s, err := shedder.New(shedder.Config{Concurrency: 2})
		require.NoError(t, err)
		var clients sync.WaitGroup
		for i := range uint64(before + calls) {
			time.Sleep(2 * time.Millisecond)
			if i < before {
				time.Sleep(18 * time.Millisecond)
			}
			clients.Go(func() {
				chance := rand.New(rand.NewPCG(i, 1))
				for try := range 5 {
					p, err := s.Acquire(t.Context(), shedder.Request{})
					if refused, ok := errors.AsType[*shedder.RefusedError](err); ok {
						time.Sleep(pause(refused.RetryAfter, try, chance.Float64()))
						continue
					}
					time.Sleep(20 * time.Millisecond)
					p.Pass()
					passed.Add(1)
					return
				}
			})
		}
		clients.Wait()
	})
	return float64(passed.Load()-before) / calls
}
