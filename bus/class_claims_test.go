package bus_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// classCall is so brief that claims grow as far as they can.
const classCall = 40 * time.Nanosecond

// classBacklog is a stage in which each class has as many envelopes as calls are counted, and each of another age.
type classBacklog struct {
	config bus.StageConfig
	shares []int
	calls  int
	slip   bus.Slip
	takes  func(class int) time.Duration
}

// serve checks that each class gets its share of the calls, and returns in how many claims these were made.
func (l classBacklog) serve(t *testing.T, b *bus.Bus) (claims int) {
	t.Helper()
	c, served := l.config, make([]int, len(l.shares))
	c.Capacity = l.calls * len(l.shares)
	for i, share := range l.shares {
		c.Classes = append(c.Classes, bus.Class{Name: "c" + strconv.Itoa(i), MinShare: share})
	}
	var s *bus.Stage
	var mu sync.Mutex
	calls := 0
	s = bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, class int, _ *bus.Envelope) error {
		var d time.Duration
		mu.Lock()
		if calls++; calls <= l.calls {
			served[class]++
			claims, d = s.Claims(), l.takes(class)
		}
		mu.Unlock()
		time.Sleep(d)
		return nil
	}))
	bustest.Start(t, b)
	s.Suspend(bus.Hold{})
	for i, class := range c.Classes {
		meta := &bus.Meta{Class: class.Name}
		for range l.calls {
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: i, Meta: meta, Slip: l.slip}))
		}
		time.Sleep(10 * time.Millisecond)
	}
	s.Resume("")
	require.EqualValues(t, c.Capacity, bustest.Drain(t, b).Stats.Completed)
	for i, share := range l.shares {
		assert.GreaterOrEqual(t, served[i], l.calls*share/100*8/10, "class %d: %v calls for shares of %v", i, served, l.shares)
	}
	return claims
}

// The quick class makes claims grow, and the watchdog takes most of those of the slow one back.
func TestAClassWithSlowCallsKeepsItsShare(t *testing.T) {
	for _, tc := range []struct {
		shares            []int
		slow, concurrency int
		slip              bus.Slip
	}{
		{shares: []int{50, 50}, slow: 0, concurrency: 1},
		{shares: []int{50, 50}, slow: 1, concurrency: 1},
		{shares: []int{10, 90}, slow: 0, concurrency: 4},
		{shares: []int{34, 33, 33}, slow: 2, concurrency: 4},
		{shares: []int{34, 33, 33}, slow: 0, concurrency: 4, slip: bus.Via("full")},
	} {
		t.Run(fmt.Sprint(tc.shares, tc.slow, tc.concurrency), func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				const lot = 100
				ended := 0
				bustest.Stage(t, b, "full", bus.StageConfig{Capacity: lot}, func(context.Context, *bus.Envelope) error {
					if ended++; ended%lot == 0 {
						time.Sleep(200 * time.Millisecond)
					}
					return nil
				})
				classBacklog{
					config: bus.StageConfig{Batch: 64, Concurrency: tc.concurrency}, shares: tc.shares, calls: 2000, slip: tc.slip,
					takes: func(class int) time.Duration {
						if class == tc.slow {
							return 5 * time.Millisecond
						}
						return classCall
					},
				}.serve(t, b)
			})
		})
	}
}

// Long turns of the highest class would earn the slow one a claim on each executor, and all are given back together.
func TestAClassWithSlowCallsKeepsItsShareOfManyHandlers(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		takes := []time.Duration{classCall, classCall, 5 * time.Millisecond}
		classBacklog{
			config: bus.StageConfig{Concurrency: 32}, shares: []int{60, 30, 10}, calls: 10_000,
			takes: func(class int) time.Duration { return takes[class] },
		}.serve(t, b)
	})
}

// Before any call has ended, each executor would claim a whole Batch, and those of the slow class give it back together.
func TestAClassWithSlowCallsKeepsItsShareOfTheFirstBatches(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		takes := []time.Duration{classCall, 5 * time.Millisecond}
		classBacklog{
			config: bus.StageConfig{Batch: 64, Concurrency: 64}, shares: []int{70, 25}, calls: 2000,
			takes: func(class int) time.Duration { return takes[class] },
		}.serve(t, b)
	})
}

// In a backlog the classes have waited for different times, so that they cannot share a claim.
func TestClassesOfDifferentAgesMakeLargeClaims(t *testing.T) {
	const calls = 4000
	for _, shares := range [][]int{{50, 20, 10}, {70, 25}, {50, 50}, {10, 90}, {60, 30, 10}, {34, 33, 33}} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			claims := classBacklog{shares: shares, calls: calls, takes: func(int) time.Duration { return classCall }}.serve(t, b)
			assert.Less(t, claims, calls/12, "shares of %v", shares)
		})
	}
}

// What a class gets while no other has work is neither owed to it when it is taken back, nor held against it.
func TestAClassThatWasAloneStartsEven(t *testing.T) {
	for _, concurrency := range []int{1, 4} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			const counted, slow = 600, 50 * time.Millisecond
			var mu sync.Mutex
			var calls []byte
			c := bus.StageConfig{Batch: 64, Concurrency: concurrency, Capacity: 4000, Classes: []bus.Class{{Name: "h"}, {Name: "l", MinShare: 20}}}
			s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, d time.Duration, e *bus.Envelope) error {
				mu.Lock()
				calls = append(calls, e.Meta.Class...)
				mu.Unlock()
				time.Sleep(d)
				return nil
			}))
			publish := func(class string, n int, d time.Duration) {
				s.Suspend(bus.Hold{})
				for range n {
					require.NoError(t, s.TryPublish(&bus.Envelope{Payload: d, Meta: &bus.Meta{Class: class}}))
				}
				s.Resume("")
			}
			bustest.Start(t, b)
			const quick = 1000
			publish("l", quick, 5*time.Microsecond)
			time.Sleep(time.Second)
			publish("l", 400, slow)
			time.Sleep(slow / 2)
			publish("h", counted, classCall)
			bustest.Drain(t, b)
			since := string(calls[quick+concurrency:][:counted])
			assert.Less(t, strings.Index(since, "h"), 2*concurrency, "calls that the higher class has waited for")
			assert.InDelta(t, counted/5, strings.Count(since, "l"), 20, "calls of the lower class")
		})
	}
}
