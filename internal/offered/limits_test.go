package offered

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// These tests hold the figures of docs/metrics.md, "Scaling".

func below(sorted []float64, bound float64) float64 {
	n, _ := slices.BinarySearch(sorted, bound)
	return float64(n) / float64(len(sorted))
}

func TestHowFarItLooksBack(t *testing.T) {
	for _, c := range []struct {
		service, every float64
		least, most    time.Duration
	}{
		{1, .125, Least, 2 * Least},
		{1, 60, time.Minute, time.Minute},
		{120, 1, 2 * time.Minute, 4 * time.Minute},
	} {
		p := plant{workers: 8, room: 8, gap: always(c.service / 4), service: always(c.service)}
		var w Window
		for now := 0.0; now < 120+10*c.service; now += c.every {
			if l := w.Since(p.readAt(now)); now > 20+3*c.service {
				require.True(t, c.least <= l.Span && l.Span <= c.most, "%v: %v", c, l.Span)
				require.InEpsilon(t, 4, l.Offered, .25, "%v", c) // one arrival more or less
			}
		}
	}
}

func TestHowFarChanceTakesTheLoad(t *testing.T) {
	const mean = 60.0
	for _, c := range []struct {
		fewLong   bool
		load      float64
		workers   int
		low, high float64 // shares of the readings: below half and above twice the load
	}{
		{false, 40, 128, 0, 0},
		{false, 40, 8, 0, .01},
		{false, 4, 128, .07, .02},
		{true, 40, 128, 0, 0},
		{true, 40, 8, .09, .03},
		{true, 4, 128, .11, .01},
	} {
		t.Run(fmt.Sprint(c.fewLong, c.load, c.workers), func(t *testing.T) {
			r := rand.New(rand.NewPCG(1, 2))
			p := plant{workers: c.workers, room: 8, gap: byChance(r, mean/c.load), service: byChance(r, mean)}
			if c.fewLong {
				p.service = func(float64) float64 {
					if r.IntN(20) == 0 {
						return 19.81 * mean
					}
					return mean / 100
				}
			}
			loads := p.follow(15, 60*mean, 1000*mean)
			require.InDelta(t, c.low, below(loads, c.load/2), .005)
			require.InDelta(t, c.high, 1-below(loads, 2*c.load), .005)
		})
	}
}

// hanging is work for 8 of 16 workers, of which so many hang from the time from until back.
func hanging(service float64, hung int, from, back float64) *plant {
	return &plant{workers: 16, room: 8, gap: always(service / 8), service: func(at float64) float64 {
		if at > from && hung > 0 {
			hung--
			return back - at
		}
		return service
	}}
}

func TestCallsThatComeBackAreOneWorkerEach(t *testing.T) {
	for _, service := range []float64{2, 20} {
		for _, every := range []float64{3, 15, 60} {
			for _, c := range []struct {
				hung  int
				limit float64
			}{{1, 0}, {4, 0}, {1, 3 * service}, {16, 3 * service}} {
				const from, back = 1200, 4803.3
				p := hanging(service, c.hung, from, back)
				p.limit = c.limit
				loads := p.follow(every, back, back+300)
				require.Greater(t, loads[0], 4.0, "%v %v %v", service, every, c)
				require.Less(t, slices.Max(loads), 1.25*8+float64(c.hung), "%v %v %v", service, every, c)
			}
		}
	}
}

// Nothing tells them from calls that all take an hour now.
func TestAllThatComeBackWithoutALimitMakeEachArrivalAWorkerUntilAnotherEnds(t *testing.T) {
	const from, back = 1200, 4799.5
	loads := hanging(1, 16, from, back).follow(1, back, back+60)
	require.Less(t, loads[len(loads)-1], 16+8*2*Least.Seconds())
	require.Less(t, loads[len(loads)-3], 16+8.5)
}

func TestCallsThatHaveAllBecomeLongAreTheWorkersThatTheyKeep(t *testing.T) {
	const from, long = 1200, 600
	p := plant{workers: 16, room: 8}
	p.service = func(at float64) float64 {
		if at < from {
			return .1
		}
		return long
	}
	p.gap = func(at float64) float64 { return p.service(at) / 8 }
	loads := p.follow(15, from+long, from+10*long)
	require.InDelta(t, 8, slices.Min(loads), 1)
	require.InDelta(t, 8, slices.Max(loads), 1)
}

// Who gives a stage a fifth more workers than its load would else go on raising them for as long as the backlog lasts.
func TestWorkersThatABacklogKeepsBusyAreNoLoad(t *testing.T) {
	for _, service := range []float64{5, 10, 60} {
		p := plant{workers: 1, room: 100_000, gap: always(service / 40), service: always(service)}
		var w Window
		for now := 0.0; now < 200*service; now += 5 {
			if now >= 100*service {
				p.workers = 64
			}
			if l := w.Since(p.readAt(now)); now > 50*service {
				require.InEpsilon(t, 40, l.Offered, .1, "calls of %v s, at %v s", service, now)
			}
		}
	}
}

// The age of one call that hangs is not that of all who work a backlog off beside it.
func TestOneThatHangsDoesNotMakeLoadOfABacklog(t *testing.T) {
	for _, service := range []float64{.5, 10} {
		for _, limit := range []float64{0, 3 * service} {
			const from, raised = 100, 2000
			hung := false
			p := plant{workers: 4, room: 1_000_000, limit: limit, gap: always(service / 8), service: func(at float64) float64 {
				if at > from && !hung {
					hung = true
					return 1e6
				}
				return service
			}}
			var w Window
			for now := 0.0; now < raised+200; now += 5 {
				if now >= raised {
					p.workers = 32
				}
				if l := w.Since(p.readAt(now)); now > raised+80 {
					require.Positive(t, p.mark.Waiting)
					require.InDelta(t, 8+1, l.Offered, 1, "calls of %v s, limit %v, at %v s", service, limit, now)
				}
			}
		}
	}
}
