package tune_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

// ackUntil is a consumer that takes a millisecond for each delivery, and for as long as ctx lasts for one that says so.
func ackUntil(ctx context.Context, t *testing.T, s *bus.Stage, polls bool) {
	t.Helper()
	receive := func() (*bus.Lease, error) { return s.Receive(t.Context()) }
	if polls {
		receive = s.TryReceive
	}
	for {
		l, err := receive()
		if errors.Is(err, bus.ErrEmpty) {
			select {
			case <-time.After(70 * time.Millisecond):
				continue
			case <-t.Context().Done():
			}
		}
		if err != nil {
			return
		}
		if l.Envelope().Payload == "hangs" {
			<-ctx.Done()
		}
		time.Sleep(time.Millisecond)
		assert.NoError(t, l.Ack())
	}
}

// Who is told that consumers are lacking starts more, and they idle like the others.
func TestConsumersAreNotBlamedForAKeyThatOneOfThemKeeps(t *testing.T) {
	for _, c := range []struct {
		shards int
		polls  bool
	}{{0, false}, {2, false}, {0, true}, {2, true}} {
		bustest.Run(t, bus.Config{Shards: c.shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "out", bus.StageConfig{Pull: true, Order: bus.ByKey}, nil)
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			ctx, letGo := context.WithCancel(t.Context())
			defer letGo()
			go ackUntil(ctx, t, s, c.polls)
			require.NoError(t, s.Publish(ctx, &bus.Envelope{Key: "0", Payload: "hangs"}))
			for i := range 40 {
				require.NoError(t, s.Publish(ctx, &bus.Envelope{Key: strconv.Itoa(i % 4)}))
			}
			read := func() api.Stage {
				time.Sleep(time.Second)
				return fetch[api.StageDetail](t, a, "/v1/stages/out").Stage
			}
			assert.Equal(t, api.WaitsForConsumers, read().WaitsFor, "the only one hangs")

			go ackUntil(ctx, t, s, c.polls)
			if c.polls {
				assert.Equal(t, api.WaitsForConsumers, read().WaitsFor, "it may be a batch that has the key")
				time.Sleep(10 * time.Second)
			}
			got := read()
			assert.Equal(t, api.WaitsForKeys, got.WaitsFor)
			assert.Equal(t, 10, got.BehindKeys)
			assert.Contains(t, fetch[api.Advice](t, a, "/v1/stages/out/advice").Why, "more consumers do not help")

			for i := range 30 {
				require.NoError(t, s.Publish(ctx, &bus.Envelope{Key: fmt.Sprint("new", i), Payload: "hangs"}))
			}
			assert.Equal(t, api.WaitsForConsumers, read().WaitsFor, "both hang")
			letGo()
			bustest.Drain(t, b)
		})
	}
}

func TestACallThatTakesFarLongerThanOthersIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		usual, longest time.Duration // of 199 calls before it, and of one more
		after          time.Duration
	}{
		"quick calls":           {time.Millisecond, time.Millisecond, 10 * time.Second},
		"slow calls":            {time.Minute, time.Minute, 10 * time.Minute},
		"rare long calls":       {time.Millisecond, 30 * time.Second, time.Minute},
		"a hang that has ended": {time.Millisecond, time.Hour, 5 * time.Minute},
	} {
		for _, shards := range []int{0, 2} {
			t.Run(fmt.Sprintf("%s, %d shards", name, shards), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "pay", bus.StageConfig{Blocking: true}, sleepAsTold)
					bustest.Start(t, b)
					a := newAPI(t, b, tune.Options{})
					defer a.Close()
					straggles := func(after time.Duration) bool {
						time.Sleep(after)
						return fetch[api.StageDetail](t, a, "/v1/stages/pay").Stage.Straggler
					}
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: c.longest}))
					assert.False(t, straggles(c.longest-1), "nothing is known of calls before one has ended")
					for range 199 {
						_, err := s.Call(t.Context(), &bus.Envelope{Payload: c.usual})
						require.NoError(t, err)
					}
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: 2 * c.after}))
					assert.False(t, straggles(c.after*8/10))
					assert.True(t, straggles(c.after*4/10))
					assert.Contains(t, fetch[api.Advice](t, a, "/v1/stages/pay/advice").Why, "far longer than others")
					assert.False(t, straggles(c.after), "it has ended")
					bustest.Drain(t, b)
				})
			})
		}
	}
}

func sleepAsTold(_ context.Context, e *bus.Envelope) error {
	d, _ := e.Payload.(time.Duration)
	time.Sleep(d)
	return nil
}

// It passes over the whole queue to fill its batch, in which the keys then wait for nothing but itself.
func TestKeysAreNotBlamedWhileOneConsumerHasThemAll(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			const keys, n = 10, 100
			s := bustest.Stage(t, b, "out", bus.StageConfig{Pull: true, Order: bus.ByKey}, nil)
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			for i := range n {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i % keys)}))
			}
			for left, dst := n, make([]*bus.Lease, 2*keys); left > 0; {
				got, err := s.ReceiveBatch(t.Context(), dst)
				require.NoError(t, err)
				time.Sleep(time.Second)
				assert.NotEqual(t, api.WaitsForKeys, fetch[api.StageDetail](t, a, "/v1/stages/out").Stage.WaitsFor)
				for _, l := range dst[:got] {
					require.NoError(t, l.Ack())
				}
				left -= got
			}
			bustest.Drain(t, b)
		})
	}
}
