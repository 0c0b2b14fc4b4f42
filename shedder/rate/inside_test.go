package rate_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/rate"
)

// With ShedInside a policy is asked at the publish, and again when the hop or the copy arrives.
func TestWorkThatIsAskedAboutTwiceCountsOnce(t *testing.T) {
	const burst = 10
	limits := map[string]rate.Config{
		"stage":  {Rate: 1, Burst: burst},
		"key":    {By: rate.ByKey, EachRate: 1, EachBurst: burst},
		"sender": {By: rate.BySender, EachRate: 1, EachBurst: burst},
	}
	for name, c := range limits {
		for _, way := range []string{"hop", "topic", "delay"} {
			t.Run(name+"/"+way, func(t *testing.T) {
				bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
					shell, err := shedder.New(shedder.Config{Policy: policy(t, c)})
					require.NoError(t, err)
					var calls atomic.Int64
					limited := bustest.Stage(t, b, "limited", bus.StageConfig{Shedder: shell, ShedInside: true},
						func(context.Context, *bus.Envelope) error { calls.Add(1); return nil })
					publish := wayTo(t, b, limited, way)
					bustest.Start(t, b)
					for i := range 2 * burst {
						if err := publish(&bus.Envelope{Key: "k", Meta: &bus.Meta{Sender: "s"}}); i < burst {
							require.NoError(t, err)
						} else {
							require.ErrorIs(t, err, bus.ErrShed)
						}
						synctest.Wait()
					}
					bustest.Drain(t, b)
					require.EqualValues(t, burst, calls.Load())
				})
			})
		}
	}
}

func TestWorkThatNoPublishForeseesIsLimitedOnlyWithShedInside(t *testing.T) {
	const burst, offered = 10, 30
	for inside, want := range map[bool]int{false: offered, true: burst} {
		for _, way := range []string{"push", "copy that may be dropped"} {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				shell, err := shedder.New(shedder.Config{Policy: policy(t, rate.Config{Rate: 1, Burst: burst})})
				require.NoError(t, err)
				var calls atomic.Int64
				limited := bustest.Stage(t, b, "limited", bus.StageConfig{Shedder: shell, ShedInside: inside},
					func(context.Context, *bus.Envelope) error { calls.Add(1); return nil })
				publish := wayTo(t, b, limited, way)
				bustest.Start(t, b)
				for range offered {
					require.NoError(t, publish(&bus.Envelope{}))
				}
				bustest.Drain(t, b)
				require.EqualValues(t, want, calls.Load(), way)
			})
		}
	}
}

// wayTo returns a function that publishes so that the envelope comes to s in that way.
func wayTo(t *testing.T, b *bus.Bus, s *bus.Stage, way string) func(*bus.Envelope) error {
	t.Helper()
	switch way {
	case "hop":
		first := bustest.Stage(t, b, "first", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
		return func(e *bus.Envelope) error {
			e.Slip = bus.Via(s.Name())
			return first.TryPublish(e)
		}
	case "topic":
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		require.NoError(t, topic.SubscribeStage(s, bus.LagWait))
		return topic.TryPublish
	case "push":
		return bustest.Stage(t, b, "first", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			e.Push(s.Name())
			return nil
		}).TryPublish
	case "copy that may be dropped":
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		require.NoError(t, topic.SubscribeStage(s, bus.LagDrop))
		return topic.TryPublish
	default: // no hop follows, so that it has to count at once
		return func(e *bus.Envelope) error {
			_, err := s.PublishAfter(t.Context(), time.Millisecond, e)
			return err
		}
	}
}

func TestAProvisionalAdmissionIsUndoneAsFarAsItCounted(t *testing.T) {
	for name, c := range map[string]rate.Config{
		"stage":  {Rate: 1, Burst: 2},
		"key":    {By: rate.ByKey, EachRate: 1, EachBurst: 2},
		"sender": {By: rate.BySender, EachRate: 1, EachBurst: 2},
	} {
		p := policy(t, c)
		r := shedder.Request{Now: start, Key: "k", Sender: "s"}
		require.Equal(t, 1, admitted(p, 1, r), name)
		ahead := r
		ahead.Later, ahead.Provisional = true, true
		require.Equal(t, 1, admitted(p, 1, ahead), name)
		p.Undo(&ahead)
		require.Equal(t, 1, admitted(p, 5, r), name)
	}
}
