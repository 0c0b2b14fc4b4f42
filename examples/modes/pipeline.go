package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"time"

	"github.com/sedabus/seda/bus"
)

// This file is what to replace with your own: the stages, what their handlers do, and
// the messages. The rest of the program asks for no more than buildStages and message.

// buildStages registers the stages that every message visits, in order, and returns
// the first one. done is to be called with each message by the last handler.
func buildStages(b *bus.Bus, o *options, done func(*message)) (entry *bus.Stage, route bus.Slip, err error) {
	var names []string
	for i := range o.stages {
		last := i == o.stages-1
		c := bus.StageConfig{
			Concurrency: o.concurrency,
			Blocking:    o.sleep > 0, // handlers that wait must not hold up a shard
		}
		if o.keys > 0 {
			c.Order = bus.ByKey
		}
		s, err := b.Stage("stage"+strconv.Itoa(i+1), c)
		if err != nil {
			return nil, bus.Slip{}, err
		}
		err = s.Handle(bus.Typed(func(_ context.Context, m *message, _ *bus.Envelope) error {
			if last {
				done(m) // the delay counts until its last handler begins
			}
			o.work()
			return nil
		}))
		if err != nil {
			return nil, bus.Slip{}, err
		}
		if names = append(names, s.Name()); i == 0 {
			entry = s
		}
	}
	return entry, bus.Via(names[1:]...), nil
}

// message is what travels.
type message struct {
	due time.Time // zero where no delay is measured
}

// key is that of a producer's i-th message, or "".
func (o *options) key(producer, i int) string {
	switch {
	case o.keys == 0:
		return ""
	case o.hot == 0:
		return o.names[(i+producer*11)%o.keys]
	}
	hotBefore := func(n int) int { return n/100*o.hot + (n%100*o.hot+producer*37%100)/100 }
	hot := hotBefore(i)
	if hotBefore(i+1) > hot {
		return o.names[0]
	}
	return o.names[1+(i-hot+producer*11)%(o.keys-1)] // the other keys take turns at the other messages
}

// work is what a handler does: it computes, and then waits.
func (o *options) work() {
	runtime.KeepAlive(spin(uint64(float64(o.compute) / float64(time.Microsecond) * o.perMicro)))
	if o.sleep > 0 {
		time.Sleep(o.sleep)
	}
}

// calibrate finds out how many turns of spin take a microsecond: a loop that looked at
// the clock instead would go on while another process has its processor.
func calibrate(now func() time.Time) (best float64) {
	const turns, least = 10_000, 100 * time.Microsecond
	for range 20 {
		began := now()
		for was := began; began.Equal(was); { // from one step of the clock to another: on Windows they are long
			began = now()
		}
		done, took := 0.0, time.Duration(0)
		for ; took < least; took = now().Sub(began) {
			runtime.KeepAlive(spin(turns))
			done += turns
		}
		best = max(best, done*float64(time.Microsecond)/float64(took))
	}
	return best
}

//go:noinline
func spin(turns uint64) uint64 {
	x := uint64(1)
	for range turns {
		x = x*6364136223846793005 + 1442695040888963407
	}
	return x
}

// balanced says what is wrong with the account of a bus that is over, if anything.
func balanced(r *bus.Report, sent uint64) error {
	err := r.Stats.Check()
	if r.Stats.Completed != sent {
		err = errors.Join(err, fmt.Errorf("%d messages sent, %s", sent, r.Stats.Account()))
	}
	return err
}
