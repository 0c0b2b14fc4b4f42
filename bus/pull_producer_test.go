package bus_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// A consumer that waits gets what a producer handle publishes, at once.
func TestProducersWakeConsumers(t *testing.T) {
	for _, shards := range []int{0, 3} {
		for _, n := range []int{1, 3} {
			t.Run(fmt.Sprintf("%d shards/%d", shards, n), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
					bustest.Start(t, b)
					got := make(chan *bus.Lease, n)
					for range n {
						go func() {
							l, err := s.Receive(context.Background())
							if err != nil {
								t.Error(err)
							}
							got <- l
						}()
					}
					synctest.Wait()
					p := s.Producer()
					defer p.Close()
					for range n {
						require.NoError(t, p.TryPublish(&bus.Envelope{}))
					}
					synctest.Wait()
					require.Len(t, got, n)
					for range n {
						require.NoError(t, (<-got).Ack())
					}
				})
			})
		}
	}
}

// While consumers come briskly, deliveries take a short way. It keeps the order and the statistics.
func TestBriskConsumersGetAllInOrder(t *testing.T) {
	const backlog, n, step = 10, 300, time.Microsecond
	for _, handle := range []bool{false, true} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true, Capacity: backlog, Full: bus.Reject}, nil)
			bustest.Start(t, b)
			publish := s.TryPublish
			if handle {
				publish = s.Producer().TryPublish
			}
			for i := range n + backlog {
				if i >= backlog {
					require.ErrorIs(t, publish(&bus.Envelope{}), bus.ErrFull)
					l, err := s.TryReceive()
					require.NoError(t, err)
					require.Equal(t, i-backlog, l.Envelope().Payload)
					require.NoError(t, l.Ack())
				}
				require.NoError(t, publish(&bus.Envelope{Payload: i}))
				time.Sleep(step)
			}
			var st bus.StageStats
			s.ReadStats(&st)
			require.Equal(t, backlog, st.MaxDepth)
			require.EqualValues(t, n, st.Wait.Count())
			require.InDelta(t, backlog*step, st.Wait.Mean(), float64(5*step), "the coarse clock is renewed each 5 µs")
			bustest.RequireBalanced(t, b)
			require.ErrorContains(t, b.Close(), "10 abandoned")
		})
	}
}

// A producer's lane may be in line with nothing in it: here its envelopes have moved to the queue.
func TestAnEmptyLaneHidesNothingFromConsumers(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Pull: true}, nil)
		p := s.Producer()
		defer p.Close()
		require.NoError(t, p.TryPublish(&bus.Envelope{}))
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.DropOldest }))
		l, err := s.TryReceive()
		require.NoError(t, err)
		require.NoError(t, l.Ack())
	})
}
