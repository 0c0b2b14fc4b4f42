package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// looking counts how often it is asked whether it has ended: Receive does so each time that it is woken.
type looking struct {
	context.Context
	looks atomic.Int64
}

func (c *looking) Err() error {
	c.looks.Add(1)
	return c.Context.Err()
}

// A backlog wakes consumers for what they can have, not all of them for each envelope.
func TestBacklogWakesFewConsumers(t *testing.T) {
	for _, shards := range []int{0, 4} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				const n = 400
				s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, MaxOutstanding: 2, Capacity: n}, nil)
				bustest.Start(t, b)
				ctx := &looking{Context: t.Context()}
				for range n {
					go func() { // ends with the bus
						for l, err := s.Receive(ctx); err == nil; l, err = s.Receive(ctx) {
							time.Sleep(time.Millisecond)
							_ = l.Ack() // the account tells
						}
					}()
				}
				synctest.Wait()
				ctx.looks.Store(0)
				_, err := s.PublishBatch(t.Context(), make([]bus.Envelope, n), nil)
				require.NoError(t, err)
				time.Sleep(n/2*time.Millisecond + time.Microsecond)
				require.EqualValues(t, n, bustest.RequireBalanced(t, b).Completed, "two were at work all the time")
				require.Less(t, ctx.looks.Load(), int64(20*n))
			})
		})
	}
}
