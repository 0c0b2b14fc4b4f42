package bus_test

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// coldStart is so many times the load that a serial journal can take, for a new stage whose handlers make so many Calls.
type coldStart struct {
	load, calls      int
	within, from, to time.Duration // the deadline, and when goodput is counted
}

// goodput is in parts of what the journal can do.
func (c coldStart) goodput(t *testing.T) float64 {
	t.Helper()
	const flush, service = 4 * time.Millisecond, 32 * time.Millisecond
	var turn chan struct{}
	var met atomic.Int32
	disk := journalFunc(func([]bus.Entry) error {
		turn <- struct{}{}
		time.Sleep(flush)
		<-turn
		return nil
	})
	each := 2 * flush * time.Duration(1+c.calls)
	bustest.Run(t, bus.Config{Journal: &disk, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		turn = make(chan struct{}, 1)
		start, wide, work := time.Now(), bus.StageConfig{Concurrency: 32}, pause(service/time.Duration(1+c.calls)+1)
		inner := bustest.Stage(t, b, "inner", wide, work)
		s := bustest.Stage(t, b, "outer", wide, func(ctx context.Context, e *bus.Envelope) error {
			var nested bus.Envelope
			deadline, _ := e.Deadline()
			nested.SetDeadline(deadline)
			err := work(ctx, e)
			for i := 0; i < c.calls && err == nil; i++ {
				_, err = inner.Call(ctx, &nested)
			}
			if at := time.Since(start); err == nil && ctx.Err() == nil && at > c.from && at <= c.to {
				met.Add(1)
			}
			return err
		})
		bustest.Start(t, b)
		var all sync.WaitGroup
		for r := rand.New(rand.NewPCG(1, 2)); time.Since(start) < c.to; {
			all.Go(func() { _ = s.TryPublish(due(c.within, nil, nil)) }) // a refusal is no deadline met
			time.Sleep(time.Duration(r.ExpFloat64() * float64(each) / float64(c.load)))
		}
		all.Wait()
		bustest.Drain(t, b)
	})
	return float64(met.Load()) / float64((c.to-c.from)/each)
}

func TestAStartUnderOverloadBehindASerialJournalIsSoonOver(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]coldStart{
		"a flood":                   {16, 0, 400 * ms, 2000 * ms, 3000 * ms},
		"a flood that makes a Call": {16, 1, 480 * ms, 3000 * ms, 5000 * ms},
		"two Calls":                 {2, 2, 560 * ms, 4000 * ms, 10000 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			got := c.goodput(t)
			t.Logf("goodput %.2f", got)
			require.Greater(t, got, 0.8)
		})
	}
}
