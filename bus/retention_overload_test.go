package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// keeping is a row of the table on memory in docs/overload.md.
type keeping struct {
	name      string
	config    bus.Config
	deadline  time.Duration
	discards  bool // the handler, what has missed its deadline
	suspended bool
	slowHook  bool
	slowDone  bool
	least     int // payloads that are in memory at the end
	most      int
}

func TestPayloadsInMemoryUnderOverload(t *testing.T) {
	const (
		stage    = 100 + 4
		deadline = 100 * time.Millisecond
	)
	for _, row := range []keeping{
		{name: "plain", least: 100, most: stage},
		{name: "suspended", suspended: true, deadline: deadline, least: 100, most: 100},
		{name: "deadlines", deadline: deadline, least: 10_000, most: 10_000 + stage},
		{name: "deadlines, few letters", deadline: deadline, config: bus.Config{DeadLetters: bus.LetterBounds{MaxCount: 100}}, most: 100 + stage},
		{name: "deadlines, Discard", deadline: deadline, discards: true, most: stage},
		{name: "deadlines, shedder", deadline: deadline, config: bus.Config{NewShedder: shedder.Default}, most: 20},
		{name: "slow drop hook", slowHook: true, least: 3000, most: 8000 + stage},
		{name: "slow callbacks", slowDone: true, least: 3000, most: 8192 + stage},
	} {
		for _, shards := range []int{0, 4} {
			if row.config.Shards = shards; shards == 0 || !underRace {
				t.Run(fmt.Sprint(row.name, " ", shards), row.run)
			}
		}
	}
}

// run offers twice the capacity for 20 s.
func (k keeping) run(t *testing.T) {
	var over atomic.Bool
	dawdle := func(n int) {
		if !over.Load() {
			time.Sleep(time.Duration(n) * 5 * time.Millisecond)
		}
	}
	c := bus.StageConfig{Capacity: 100, Concurrency: 4, Full: bus.Reject, Blocking: true}
	if k.slowHook {
		c.Full, k.config.Hooks.Drop = bus.DropOldest, func(drops []bus.DropInfo) { dawdle(len(drops)) }
	}
	bustest.Run(t, k.config, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", c, bus.Typed(k.handle))
		bustest.Start(t, b)
		if k.suspended {
			s.Suspend(bus.Hold{})
		}
		var all parcels
		for range 20 * 800 {
			p := all.next()
			e := &bus.Envelope{Payload: p}
			if k.deadline > 0 {
				e.SetDeadline(time.Now().Add(k.deadline))
			}
			if k.slowDone {
				e.OnDone = func(bus.Result) { dawdle(1); p.n++ }
			}
			_ = s.TryPublish(e) // half is refused
			time.Sleep(time.Second / 800)
		}
		synctest.Wait()
		alive := all.alive()
		t.Logf("%d payloads; dead letters count as %d bytes", alive, b.Letters().Stats().Bytes)
		require.GreaterOrEqual(t, alive, k.least)
		require.LessOrEqual(t, alive, k.most)
		over.Store(true)
		s.Resume("")
		time.Sleep(time.Minute)
		b.Letters().Purge(bus.LetterFilter{})
		require.Zero(t, all.alive())
		bustest.Drain(t, b)
	})
}

// handle takes 5 to 15 ms.
func (k keeping) handle(ctx context.Context, p *parcel, _ *bus.Envelope) error {
	select {
	case <-time.After(time.Duration(5e6 + rand.New(rand.NewPCG(uint64(p.n), 1)).Int64N(10e6))):
		return nil
	case <-ctx.Done():
	}
	if k.discards {
		return bus.Discard("too late")
	}
	return ctx.Err()
}

func TestAClaimKeepsItsPayloadsUntilItEnds(t *testing.T) {
	for _, batch := range []int{0, 1} {
		for _, shards := range []int{0, 4} {
			onShards(t, fmt.Sprint("batch ", batch, " shards ", shards), shards, func(t *testing.T, b *bus.Bus) {
				const capacity, concurrency, call = 1024, 4, 500 * time.Nanosecond
				s := newSleeper(t, b, "s", bus.StageConfig{Capacity: capacity, Concurrency: concurrency, Full: bus.Reject, Batch: batch}, call)
				var all parcels
				most := 0
				for i := range 1000 {
					for range 2 * concurrency {
						_ = s.TryPublish(&bus.Envelope{Payload: all.next()}) // half is refused
					}
					time.Sleep(call)
					if i > 700 && i%23 == 0 {
						synctest.Wait()
						most = max(most, all.alive())
					}
				}
				t.Logf("%d payloads", most)
				claim := 128
				if batch > 0 {
					claim = batch
				}
				require.LessOrEqual(t, most, capacity+concurrency*claim)
				bustest.Drain(t, b)
			})
		}
	}
}
