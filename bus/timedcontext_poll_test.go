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

// Err answers without a timer at first, and has to agree with Done however the call ends.
func TestAPolledContextEndsLikeAnyOther(t *testing.T) {
	const limit = time.Second
	for _, end := range []string{"limit", "cancel", "return"} {
		for _, polls := range []int{1, 100} {
			onShards(t, fmt.Sprint(end, polls), 1, func(t *testing.T, b *bus.Bus) {
				calls, leave := make(chan context.Context, 2), make(chan struct{})
				defer close(leave)
				s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1, HandlerTimeout: limit}, func(ctx context.Context, _ *bus.Envelope) error {
					calls <- ctx
					<-leave
					return nil
				})
				for range cap(calls) {
					require.NoError(t, s.Publish(t.Context(), new(bus.Envelope)))
				}
				ctx, want := <-calls, context.Canceled
				time.Sleep(limit - 1)
				for range polls {
					require.NoError(t, ctx.Err())
				}
				switch end {
				case "limit":
					time.Sleep(1)
					want = context.DeadlineExceeded
				case "cancel":
					require.True(t, s.Cancel(s.InFlight()[0].ID))
				case "return":
					leave <- struct{}{}
					require.NoError(t, (<-calls).Err(), "of the next call")
				}
				synctest.Wait()
				require.ErrorIs(t, ctx.Err(), want)
				require.ErrorIs(t, context.Cause(ctx), want)
				<-ctx.Done()
			})
		}
	}
}
