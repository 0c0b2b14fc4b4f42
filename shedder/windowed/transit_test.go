package windowed_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/windowed"
)

func takes(d time.Duration) bus.Handler {
	return func(context.Context, *bus.Envelope) error {
		time.Sleep(d)
		return nil
	}
}

// At half of the capacity 200 are under way, far more than may wait, and none of them will have to.
func TestALongWayHereIsNoQueue(t *testing.T) {
	for _, way := range []string{"a slow stage before", "a publish for later"} {
		t.Run(way, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				shed, err := shedder.New(shedder.Config{Policy: policy(t, windowed.Config{})})
				require.NoError(t, err)
				s := bustest.Stage(t, b, "work", bus.StageConfig{Concurrency: 4, Shedder: shed}, takes(10*time.Millisecond))
				slow := bustest.Stage(t, b, "slow", bus.StageConfig{Concurrency: 400}, takes(time.Second))
				bustest.Start(t, b)
				for range 1000 {
					if way == "a slow stage before" {
						err = slow.TryPublish(&bus.Envelope{Slip: bus.Via("work")})
					} else {
						_, err = s.PublishAfter(t.Context(), time.Second, &bus.Envelope{})
					}
					require.NoError(t, err)
					time.Sleep(5 * time.Millisecond)
				}
				require.True(t, s.ShedderState().Warm)
				bustest.Drain(t, b)
			})
		})
	}
}

func TestWhatCannotEndInTransitCounts(t *testing.T) {
	in(t, windowed.Config{}, 4, func(r *rig) {
		r.saturate()
		ask := func(waiting, inbound int) shedder.Action {
			q := shedder.Request{Now: r.now(), Later: true, Transit: time.Second, Load: r.load}
			q.Busy, q.Waiting, q.Ahead, q.Inbound = 4, waiting, waiting, inbound
			return r.p.Admit(&q).Action
		}
		require.Equal(t, shedder.Admit, ask(0, 447), "400 end in a second")
		require.Equal(t, shedder.Refuse, ask(0, 448))
		require.Equal(t, shedder.Refuse, ask(48, 1), "what waits now counts in full")
	})
}
