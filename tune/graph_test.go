package tune_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func TestTheGraphSaysWhichSubscriberHasLeft(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			news, err := b.Stage("news", bus.StageConfig{Delivery: bus.PubSub})
			require.NoError(t, err)
			subscribe := func(name string) {
				_, err := news.Subscribe(name, bus.StageConfig{}, bus.LagWait, tenthOfASecond)
				require.NoError(t, err)
			}
			subscribe("mail")
			subscribe("audit")
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			left := func() map[string]bool {
				to := map[string]bool{}
				for _, e := range fetch[api.Graph](t, a, "/v1/graph").Edges {
					to[e.To] = e.Unsubscribed
				}
				return to
			}
			require.NoError(t, news.Publish(t.Context(), &bus.Envelope{}))
			time.Sleep(time.Second)

			require.NoError(t, news.Unsubscribe("audit"))
			require.Equal(t, map[string]bool{"news": false, "news.mail": false, "news.audit": true}, left())
			subscribe("audit")
			require.False(t, left()["news.audit"], "it is back")
			require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Completed)
		})
	}
}
