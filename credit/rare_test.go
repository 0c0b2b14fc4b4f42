package credit_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/credit"
)

// cache tells a sizer of the work of four workers whose hits take a microsecond.
type cache struct {
	*credit.Sizer
	now   time.Duration
	apart bool
}

const (
	cacheWorkers = 4
	cacheRoom    = 1 << 20
	cacheMiss    = 100 * time.Millisecond
	hitsWindow   = cacheWorkers * 1000 // a millisecond of hits
)

func newCache(t *testing.T, apart bool) *cache {
	t.Helper()
	c := &cache{Sizer: newSizer(t, credit.SizerConfig{}), apart: apart}
	c.hits(100)
	return c
}

// end tells of n units that end one after the other, so far apart.
func (c *cache) end(n int, service, every time.Duration) {
	for range n {
		c.now += every
		d := sample(c.now, service, cacheWorkers)
		d.Apart, d.Waiting = c.apart, 0
		c.Ended(d)
	}
}

func (c *cache) hits(n int) { c.end(n, time.Microsecond, time.Microsecond/cacheWorkers) }

// mixed is one miss in two hundred.
func (c *cache) mixed() {
	for range 100 {
		c.end(1, cacheMiss, cacheMiss/cacheWorkers)
		c.hits(199)
	}
}

// window is found anew.
func (c *cache) window() int {
	c.end(1, time.Microsecond, time.Second)
	return c.Window(cacheWorkers, cacheRoom)
}

func TestSizerCountsRareSlowUnits(t *testing.T) {
	c := newCache(t, false)
	c.mixed()
	require.InEpsilon(t, cacheMiss/200, c.State().Service, 0.1)
	require.InDelta(t, 13, c.window(), 1, "as if each took the mean")
	c.hits(10_000)
	require.GreaterOrEqual(t, c.window(), hitsWindow, "they have stopped")
}

func TestSizerOfOneQueueAmongSeveralGoesByTheUsual(t *testing.T) {
	c := newCache(t, true)
	c.mixed()
	require.GreaterOrEqual(t, c.window(), hitsWindow)
}

func TestSizerForgivesAPauseOfAllWorkers(t *testing.T) {
	c := newCache(t, false)
	c.now += cacheMiss
	for range cacheWorkers {
		c.end(1, cacheMiss, 0)
		c.hits(100)
	}
	c.hits(200)
	require.GreaterOrEqual(t, c.window(), hitsWindow)
}

// In a real process the latest unit that has lost its processor for a moment is never long ago.
func TestSizerForgivesAStandstillAmongHiccups(t *testing.T) {
	const standstill = 30 * time.Second
	c := newCache(t, false)
	hiccups := func() {
		for range 3 {
			c.hits(1000)
			c.end(1, 100*time.Microsecond, 100*time.Microsecond)
		}
		c.hits(200)
	}
	hiccups()
	usual := c.window()
	c.now += standstill
	for range cacheWorkers {
		c.end(1, standstill, 0)
		c.hits(100)
	}
	hiccups()
	require.InEpsilon(t, usual, c.window(), 0.2)

	c.mixed()
	require.InEpsilon(t, cacheMiss/200, c.State().Service, 0.1, "slow units that keep coming still count")
}

func TestSizerTakesNoOutageForRareUnits(t *testing.T) {
	c := newCache(t, false)
	c.end(100, cacheMiss, cacheMiss/cacheWorkers)
	c.hits(1000)
	require.Equal(t, time.Microsecond, c.State().Service)
}
