package bus

import (
	"context"
	"runtime"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// In real time: the first is held up by a lock between making its stage and giving it the handler.
func TestSubscribersOfOneNameAreBothToldOfTheEndOfTheBus(t *testing.T) {
	b, err := New(Config{Shards: 2})
	require.NoError(t, err)
	topic, err := b.Stage("topic", StageConfig{Delivery: PubSub})
	require.NoError(t, err)
	var checked sync.WaitGroup // both have found the bus open
	checked.Add(2)
	errs := make(chan error)
	b.shape.Lock()
	for range 2 {
		go func() {
			_, err := topic.Subscribe("s", StageConfig{}, LagWait, func(context.Context, *Envelope) error { return nil },
				func(h Handler) Handler { checked.Done(); return h })
			errs <- err
		}()
	}
	checked.Wait()
	for b.lookup("topic.s") == nil {
		runtime.Gosched()
	}
	require.NoError(t, b.Close())
	b.shape.Unlock()
	require.ErrorIs(t, <-errs, ErrClosed)
	require.ErrorIs(t, <-errs, ErrClosed)
}
