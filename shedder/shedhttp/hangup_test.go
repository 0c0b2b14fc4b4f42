package shedhttp_test

import (
	"context"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/shedhttp"
)

const (
	connections = 8
	usualQuery  = 80 * time.Millisecond // so 100 a second can be done
	patience    = 5 * usualQuery
)

// database is a server whose handlers share connections. Its clients hang up when their patience ends.
type database struct {
	*bed

	query atomic.Int64 // how long one takes
	rand  *rand.Rand
	calls sync.WaitGroup
}

func newDatabase(t *testing.T, m shedhttp.Config, c shedder.Config) *database {
	t.Helper()
	d, pool := &database{rand: rand.New(rand.NewPCG(1, 2))}, make(chan struct{}, connections)
	d.bed = newBed(t, m, c.Concurrency, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		select {
		case pool <- struct{}{}:
			defer func() { <-pool }()
		case <-r.Context().Done():
			return
		}
		select {
		case <-time.After(time.Duration(d.query.Load())):
		case <-r.Context().Done():
		}
	}))
	require.NoError(t, d.s.Tune(func(to *shedder.Config) { *to = c }))
	t.Cleanup(d.calls.Wait)
	return d
}

// offer sends 250 requests a second for so many, and returns how many a second were answered meanwhile.
func (d *database) offer(query time.Duration, seconds int) int {
	var good atomic.Int32
	d.query.Store(int64(query))
	for range 250 * seconds {
		time.Sleep(time.Duration(d.rand.ExpFloat64() * 4e6))
		d.calls.Go(func() {
			ctx, cancel := context.WithTimeout(d.t.Context(), patience)
			defer cancel()
			if d.get(ctx).status == http.StatusOK {
				good.Add(1)
			}
		})
	}
	return int(good.Load()) / seconds
}

// The queue that an outage leaves is as long as clients wait, and the law knows no service time, or far too short a one.
func TestGoodputIsBackAfterAnOutageInWhichClientsHungUp(t *testing.T) {
	law, err := shedder.NewAdaptive(shedder.AdaptiveConfig{})
	require.NoError(t, err)
	chain, err := shedder.NewChain(law)
	require.NoError(t, err)
	for name, c := range map[string]struct {
		noWait bool
		quick  int // seconds before the outage
		policy shedder.Policy
	}{"cold": {}, "NoWait": {noWait: true}, "quick before": {quick: 1}, "in a chain": {policy: chain}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDatabase(t, shedhttp.Config{NoWait: c.noWait}, shedder.Config{Concurrency: connections, Policy: c.policy})
				for range c.quick {
					d.offer(20*time.Microsecond, 1)
				}
				d.offer(time.Hour, 2)
				during := d.s.State(d.s.Now())
				d.offer(usualQuery, 1)
				require.Greater(t, d.offer(usualQuery, 2), 85)
				require.Equal(t, shedder.RuleDeserted, during.Last.Rule)
				require.Equal(t, shedder.RuleBound, d.s.State(d.s.Now()).Last.Rule, "the usual law is back")
			})
		})
	}
}

// A client's timer is a little ahead of the deadline that it has sent.
func TestAHangUpAtTheDeadlineCountsAsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		told := func(*http.Request) time.Duration { return patience + time.Millisecond }
		d := newDatabase(t, shedhttp.Config{Timeout: told}, shedder.Config{Concurrency: 256})
		d.offer(usualQuery, 4)
		require.Greater(t, d.offer(usualQuery, 4), 75)
	})
}
