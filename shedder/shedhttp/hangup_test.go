package shedhttp_test

import (
	"context"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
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

// Clients without keep-alive close their connection when they have the answer, however long its handler goes on.
func TestAClientThatHasItsWholeAnswerHasNotHungUp(t *testing.T) {
	const large = 64 << 10
	write := func(w http.ResponseWriter, n int) { _, _ = w.Write(make([]byte, n)) }
	copies := func(w http.ResponseWriter, n int) {
		_, _ = io.CopyN(w, strings.NewReader(strings.Repeat("x", n)), int64(n))
	}
	flush := func(w http.ResponseWriter, n int) {
		write(w, n)
		_ = http.NewResponseController(w).Flush()
	}
	for name, c := range map[string]struct {
		method             string
		before             time.Duration
		status, told, size int
		send               func(http.ResponseWriter, int)
		learnt, failed     int
	}{
		"flushed":          {status: 200, told: 2, size: 2, send: flush, learnt: 1},
		"large":            {status: 200, told: large, size: large, send: write, learnt: 1},
		"copied":           {status: 200, told: large, size: large, send: copies, learnt: 1},
		"empty":            {status: 202, send: flush, learnt: 1},
		"no content":       {status: 204, told: -1, send: flush, learnt: 1},
		"not modified":     {status: 304, told: -1, send: flush, learnt: 1},
		"head":             {method: http.MethodHead, status: 200, told: 2, send: flush, learnt: 1},
		"an error":         {status: 500, told: 2, size: 2, send: flush, learnt: 1, failed: 1},
		"a part":           {status: 200, told: 3, size: 2, send: flush},
		"a stream":         {status: 200, told: -1, size: 2, send: flush},
		"left in a buffer": {status: 200, told: 2, size: 2, send: write},
		"after it left":    {before: 2 * patience, status: 200, told: 2, size: 2, send: flush},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBed(t, shedhttp.Config{}, 1, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					time.Sleep(c.before)
					if c.told >= 0 {
						w.Header().Set("Content-Length", strconv.Itoa(c.told))
					}
					w.WriteHeader(c.status)
					c.send(w, c.size)
					<-r.Context().Done()
				}))
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				r, err := http.NewRequestWithContext(ctx, c.method, "http://pipe/", http.NoBody)
				require.NoError(t, err)
				if res, err := b.client.Do(r); err == nil {
					_, _ = io.Copy(io.Discard, res.Body)
					_ = res.Body.Close()
				}
				synctest.Wait()
				b.client.CloseIdleConnections()
				synctest.Sleep(2 * patience)
				b.settled()
				learnt, failed := b.policy.learnt()
				require.Equal(t, [2]int{c.learnt, c.failed}, [2]int{learnt, failed})
			})
		})
	}
}
