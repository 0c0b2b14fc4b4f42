package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// freeze is a time in which nothing of the program runs, as in a paused machine.
type freeze struct {
	Shards       int
	Service, For time.Duration
}

// The calls that were under way look slow, and most workers were idle, so that it does not
// look as if all of them stood still.
func TestWorkWithDeadlinesIsAdmittedAtOnceAfterTheProcessHasStoodStill(t *testing.T) {
	for _, f := range []freeze{
		{Service: 5 * time.Millisecond, For: 300 * time.Millisecond},
		{Service: 5 * time.Millisecond, For: 3 * time.Second},
		{Service: 50 * time.Millisecond, For: 4 * time.Second, Shards: 2},
		{Service: 500 * time.Millisecond, For: 30 * time.Second},
	} {
		t.Run(fmt.Sprintf("%+v", f), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: f.Shards, NewShedder: shedder.Default}, f.run)
		})
	}
}

func (f freeze) run(t *testing.T, b *bus.Bus) {
	t.Helper()
	const before, after = 100, 100
	gap := f.Service / 3
	from := time.Now().Add(before*gap - gap/2)
	sleep := func(d time.Duration) { // what is left of it comes after the freeze
		if left := time.Until(from); left > 0 && left <= d {
			d += f.For
		}
		time.Sleep(d)
	}
	for i := range 3 {
		bustest.Stage(t, b, fmt.Sprint("s", i), bus.StageConfig{Concurrency: 8, Blocking: true}, func(context.Context, *bus.Envelope) error {
			sleep(f.Service)
			return nil
		})
	}
	bustest.Start(t, b)
	var done atomic.Int64
	for i := range before + after {
		e := bus.Envelope{Slip: bus.Via("s1", "s2"), OnDone: func(r bus.Result) {
			if i >= before && r.End == bus.Completed {
				done.Add(1)
			}
		}}
		e.SetDeadline(time.Now().Add(10 * f.Service))
		_ = b.Stages()[0].TryPublish(&e)
		sleep(gap)
	}
	bustest.Drain(t, b)
	require.EqualValues(t, after, done.Load())
}
