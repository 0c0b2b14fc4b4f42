package bus_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// A stagePair is two stages in a row whose handlers do nothing, with one thing that is not plain.
type stagePair struct {
	name        string
	first, next bus.StageConfig
	producers   int  // 0 is 4
	keys        bool // 1,024 of them
	paused      int  // other keys whose retries wait throughout
	retuned     bool // both have had another Concurrency
	shedder     bool // at the first stage, with a slip made for each publish
}

var stagePairs = []stagePair{
	{name: "plain"},
	{name: "typed", first: bus.StageConfig{Accepts: bus.TypeOf[*string]()}, next: bus.StageConfig{Accepts: bus.TypeOf[*string]()}},
	{name: "retuned", retuned: true},
	{name: "wide", first: bus.StageConfig{Concurrency: 64}, next: bus.StageConfig{Concurrency: 64}},
	{name: "wide and small", first: bus.StageConfig{Concurrency: 64, Capacity: 64}, next: bus.StageConfig{Concurrency: 64, Capacity: 64}},
	{name: "wide with keys", first: bus.StageConfig{Concurrency: 64}, next: bus.StageConfig{Concurrency: 64}, keys: true},
	{name: "blocking", first: bus.StageConfig{Blocking: true}},
	{name: "blocking with keys", first: bus.StageConfig{Blocking: true}, keys: true},
	{name: "ordered", first: bus.StageConfig{Order: bus.ByKey}, keys: true},
	{name: "ordered beside retries", first: bus.StageConfig{Order: bus.ByKey}, keys: true, paused: 32},
	{name: "ordered and wide", first: bus.StageConfig{Order: bus.ByKey, Concurrency: 64}, keys: true},
	{name: "shedder and new slips", shedder: true},
	{name: "200 producers", producers: 200},
}

// BenchmarkPair shows what makes chunks fall apart into single envelopes: that costs several times as much as plain.
func BenchmarkPair(b *testing.B) {
	for _, p := range stagePairs {
		for _, shards := range []int{0, 2, 32} {
			b.Run(fmt.Sprintf("%s/%d", p.name, shards), func(b *testing.B) {
				on := bustest.New(b, bus.Config{Shards: shards})
				first, keys := p.build(b, on), make([]string, 1024)
				for i := 0; p.keys && i < len(keys); i++ {
					keys[i] = strconv.Itoa(i)
				}
				b.ResetTimer()
				var all sync.WaitGroup
				for i, n := 0, cmp.Or(p.producers, 4); i < n; i++ {
					all.Go(func() { p.publish(b, first.Producer(), keys, (b.N+i)/n) })
				}
				all.Wait()
				b.StopTimer()
				_ = on.Close() // what is left is abandoned
				bustest.RequireBalanced(b, on)
			})
		}
	}
}

func (p *stagePair) build(b *testing.B, on *bus.Bus) *bus.Stage {
	b.Helper()
	c := p.first
	if p.shedder {
		var err error
		c.Shedder, err = shedder.New(shedder.Config{Adaptive: shedder.AdaptiveConfig{MinTarget: time.Minute}})
		require.NoError(b, err)
	}
	first := bustest.Stage(b, on, "first", c, func(_ context.Context, e *bus.Envelope) error {
		if e.Payload == nil {
			return bus.RetryAfter(time.Hour)
		}
		return nil
	})
	next := bustest.Stage(b, on, "next", p.next, ack)
	bustest.Start(b, on)
	if p.retuned {
		for _, by := range []int{1, -1} {
			change := func(c *bus.StageConfig) { c.Concurrency += by }
			require.NoError(b, errors.Join(first.Tune(change), next.Tune(change)))
		}
	}
	for i := range p.paused {
		require.NoError(b, first.TryPublish(&bus.Envelope{Key: fmt.Sprint("paused", i)}))
	}
	return first
}

func (p *stagePair) publish(b *testing.B, to *bus.Producer, keys []string, n int) {
	b.Helper()
	defer to.Close()
	e := bus.Envelope{Payload: &p.name, Slip: bus.Via("next")}
	for range n {
		if e.Key = keys[rand.IntN(len(keys))]; p.shedder {
			e.Slip = bus.Via("next")
		}
		if err := to.Publish(context.Background(), &e); err != nil && !p.shedder {
			b.Error(err)
			return
		}
	}
}
