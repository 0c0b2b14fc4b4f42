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

// Callers wait for five service times, and tell no deadline. A burst may wait for ten.
func TestCallersThatHangUpGetAShorterQueue(t *testing.T) {
	const handlers, service, load, calls = 8, 10 * time.Millisecond, 1.1, 3000
	for name, c := range map[string]struct {
		shards int
		pull   bool
	}{"handlers": {}, "shards": {shards: 4}, "consumers": {pull: true}} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: c.shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
				s, err := b.Stage("s", bus.StageConfig{Concurrency: handlers, Pull: c.pull})
				require.NoError(t, err)
				if !c.pull {
					require.NoError(t, s.Handle(pause(service)))
				}
				bustest.Start(t, b)
				for i := 0; c.pull && i < handlers; i++ {
					go func() {
						for l, err := s.Receive(t.Context()); err == nil; l, err = s.Receive(t.Context()) {
							time.Sleep(service)
							_ = l.Ack() // the account tells
						}
					}()
				}
				var all sync.WaitGroup
				var answered atomic.Int32
				r := rand.New(rand.NewPCG(1, 2))
				for range calls {
					time.Sleep(time.Duration(r.ExpFloat64() * float64(service) / handlers / load))
					all.Go(func() {
						ctx, hangUp := context.WithCancel(t.Context())
						defer time.AfterFunc(5*service, hangUp).Stop()
						if _, err := s.Call(ctx, &bus.Envelope{}); err == nil {
							answered.Add(1)
						}
					})
				}
				all.Wait()
				time.Sleep(time.Minute)
				require.Greater(t, float64(answered.Load())*load/calls, 0.8, "of the capacity")
				for range 6 * handlers {
					require.NoError(t, s.TryPublish(&bus.Envelope{}), "a burst when that is over")
				}
				bustest.Drain(t, b)
			})
		})
	}
}
