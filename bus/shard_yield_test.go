package bus_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// rivals are producers that always have more for one stage.
type rivals struct {
	stage   *bus.Stage
	service time.Duration
	handled [4]atomic.Int64
	over    atomic.Bool
	wg      sync.WaitGroup
}

func newRivals(t *testing.T, b *bus.Bus, c bus.StageConfig, service time.Duration) *rivals {
	t.Helper()
	r := &rivals{service: service}
	r.stage = bustest.Stage(t, b, "s", c, nil)
	if !c.Pull {
		require.NoError(t, r.stage.Handle(r.handle))
	}
	return r
}

func (r *rivals) handle(_ context.Context, e *bus.Envelope) error {
	i, _ := e.Payload.(int)
	r.handled[i].Add(1)
	time.Sleep(r.service)
	return nil
}

// consume starts a pull consumer, which calls then after each delivery.
func (r *rivals) consume(then func()) {
	go func() {
		for l, err := r.stage.Receive(context.Background()); err == nil; l, err = r.stage.Receive(context.Background()) {
			_ = r.handle(l.Context(), l.Envelope())
			_ = l.Ack()
			then()
		}
	}()
}

// every calls f again and again, with a pause of so many service times.
func (r *rivals) every(services float64, f func(i int)) {
	r.wg.Go(func() {
		for i := 0; !r.over.Load(); i++ {
			f(i)
			time.Sleep(time.Duration(services * float64(r.service)))
		}
	})
}

// start lets one more publish e to a stage; the payload says who it is.
func (r *rivals) start(to *bus.Stage, e bus.Envelope) {
	p := to.Producer()
	r.wg.Go(func() {
		defer p.Close()
		for !r.over.Load() && p.Publish(context.Background(), &e) == nil {
			continue
		}
	})
}

// run returns how many of each were handled in so many service times.
func (r *rivals) run(services int) (handled [4]int64) {
	time.Sleep(time.Duration(services) * r.service)
	for i := range handled {
		handled[i] = r.handled[i].Swap(0)
	}
	return handled
}

func (r *rivals) end(t *testing.T, b *bus.Bus) {
	t.Helper()
	r.over.Store(true)
	r.wg.Wait()
	bustest.Drain(t, b)
}

func TestWhoHasAllPlacesStarvesNobodyOnOtherShards(t *testing.T) {
	for name, c := range map[string]bus.StageConfig{
		"block":        {Capacity: 64},
		"one place":    {Capacity: 1},
		"blocking":     {Capacity: 64, Concurrency: 4, Blocking: true},
		"by key":       {Capacity: 64, Order: bus.ByKey},
		"credit":       {Capacity: 64, Full: bus.Credit},
		"one credit":   {Capacity: 64, Full: bus.Credit, Credit: bus.CreditConfig{Window: 1}},
		"left to hops": {Capacity: 64, Full: bus.Credit, Credit: bus.CreditConfig{Window: 64, HopReserve: 32}},
	} {
		for _, shards := range []int{2, 16} {
			for _, service := range []time.Duration{time.Microsecond, 10 * time.Millisecond} {
				t.Run(fmt.Sprint(name, "/", shards, "/", service), func(t *testing.T) {
					bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
						r := newRivals(t, b, c, service)
						bustest.Start(t, b)
						defer r.end(t, b)
						for i := range r.handled {
							r.start(r.stage, bus.Envelope{Payload: i, Key: fmt.Sprint("key", 7*i)})
							r.run(100)
						}
						got := r.run(400)
						for _, n := range got {
							require.Greater(t, n, int64(5), "handled of each: %v", got)
						}
					})
				})
			}
		}
	}
}
