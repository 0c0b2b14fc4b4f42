package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// keysDown is an ordered stage in which a tenth of the work is for keys whose destination is down.
type keysDown struct {
	down, handlers int
	call, gap      time.Duration
	later          bool // a quicker stage comes before it
	producer       bool
	lump           int  // how many come at once
	hang           bool // their calls do not return, instead of failing
	cold           bool // they are down from the start, and at first there is no other work
}

// The line behind a retry that pauses is not worked off, so it must be held short whatever the handlers do.
func TestKeysThatAreDownLeaveRoomForTheOthers(t *testing.T) {
	const ms, us = time.Millisecond, time.Microsecond
	for name, k := range map[string]keysDown{
		"more bursts than places": {down: 25, handlers: 8, call: 10 * ms, gap: 4 * ms},
		"one handler":             {down: 1, handlers: 1, call: ms, gap: 4 * ms},
		"all handlers busy":       {down: 1, handlers: 8, call: 30 * ms, gap: 4 * ms},
		"later and quick":         {down: 5, handlers: 8, call: 5 * us, gap: 4 * ms, later: true},
		"later with one handler":  {down: 1, handlers: 1, call: ms, gap: 4 * ms, later: true},
		"admitted in lots":        {down: 5, handlers: 8, call: 300 * time.Nanosecond, gap: us, producer: true},
		"nothing measured yet":    {down: 1, handlers: 8, call: 10 * ms, gap: 2 * ms, cold: true},
		"a quick handler hangs":   {down: 1, handlers: 8, call: 5 * us, gap: 4 * ms, hang: true},
		"two quick handlers hang": {down: 2, handlers: 8, call: 5 * us, gap: 4 * ms, hang: true},
		"hangs, admitted in lots": {down: 1, handlers: 8, call: 300 * time.Nanosecond, gap: 4 * ms, hang: true, producer: true, lump: 32},
	} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(name, ", ", shards, " shards"), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, k.run)
			})
		}
	}
}

func (k keysDown) run(t *testing.T, b *bus.Bus) {
	const envelopes, warm, healthyKeys = 5000, 500, 200
	var down atomic.Bool
	gate := bustest.NewGate()
	door := bustest.Stage(t, b, "deliver", bus.StageConfig{
		Capacity: 256, Concurrency: k.handlers, Order: bus.ByKey, Blocking: true, Full: bus.Reject,
		Retry: retry.Policy{MaxAttempts: 4, Kind: retry.Constant, Base: 5 * time.Second},
	}, func(ctx context.Context, e *bus.Envelope) error {
		time.Sleep(k.call)
		switch {
		case e.Key[0] != 'd' || !down.Load():
			return nil
		case k.hang:
			return gate.Wait(ctx)
		}
		return assert.AnError
	})
	var slip bus.Slip
	if k.later {
		c := bus.StageConfig{Concurrency: 4, Order: bus.ByKey, Blocking: true, Full: bus.Reject}
		door, slip = bustest.Stage(t, b, "check", c, pause(time.Millisecond)), bus.Via("deliver")
	}
	bustest.Start(t, b)
	publish := door.TryPublish
	if k.producer {
		p := door.Producer()
		defer p.Close()
		publish = p.TryPublish
	}

	var completed atomic.Int64
	count := func(r bus.Result) {
		if r.End == bus.Completed {
			completed.Add(1)
		}
	}
	rnd, healthy := rand.New(rand.NewPCG(1, 2)), 0
	for i := range envelopes {
		down.Store(i >= warm || k.cold)
		e := &bus.Envelope{Key: fmt.Sprint("d", rnd.IntN(k.down)), Slip: slip}
		if rnd.IntN(10) > 0 && (i >= warm || !k.cold) {
			e.Key, e.OnDone = fmt.Sprint("h", rnd.IntN(healthyKeys)), count
			healthy++
		}
		_ = publish(e) // a refusal is missing from those completed
		if k.lump == 0 {
			time.Sleep(time.Duration(rnd.ExpFloat64() * float64(k.gap)))
		} else if i%k.lump == 0 {
			time.Sleep(time.Duration(k.lump) * k.gap)
		}
	}
	gate.Open()
	bustest.Drain(t, b)
	require.Greater(t, float64(completed.Load())/float64(healthy), 0.99, "the part of the work of healthy keys that is done")
}
