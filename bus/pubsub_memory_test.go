package bus_test

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The handler of a subscriber often refers to all that a server has for one client.
func TestASubscriberThatHasLeftKeepsItsHandlerUntilThatIsRemoved(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		topic := bustest.Stage(t, b, "news", bus.StageConfig{Delivery: bus.PubSub}, nil)
		client := new([1024]byte)
		had := weak.Make(client)
		kept := func() bool {
			synctest.Wait()
			runtime.GC()
			return had.Value() != nil
		}
		s, err := topic.Subscribe("client", bus.StageConfig{}, bus.LagWait, func(context.Context, *bus.Envelope) error {
			runtime.KeepAlive(client)
			return nil
		})
		require.NoError(t, err)
		for range 100 {
			_, err := topic.Call(t.Context(), &bus.Envelope{})
			require.NoError(t, err)
		}
		require.NoError(t, topic.Unsubscribe("client"))
		require.True(t, kept())
		require.NoError(t, s.RemoveHandler())
		require.False(t, kept())
		bustest.Drain(t, b)
	})
}
