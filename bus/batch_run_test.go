package bus_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// batchForm publishes es to s, fills in verdicts, and returns how many were accepted.
type batchForm func(ctx context.Context, s *bus.Stage, es []bus.Envelope, verdicts []error) int

var batchForms = map[string]batchForm{
	"PublishBatch": func(ctx context.Context, s *bus.Stage, es []bus.Envelope, verdicts []error) int {
		n, _ := s.PublishBatch(ctx, es, verdicts)
		return n
	},
	"Batch": func(ctx context.Context, s *bus.Stage, es []bus.Envelope, verdicts []error) (accepted int) {
		p := s.Producer()
		defer p.Close()
		clear(verdicts)
		for some := range slices.Chunk(es, 64) {
			b := p.Begin(len(some))
			for _, e := range some {
				*b.Next() = e
			}
			n, _ := b.Publish(ctx)
			copy(verdicts, b.Errs())
			accepted, verdicts = accepted+n, verdicts[len(some):]
		}
		return accepted
	},
}

// runRig has a stage s of quick handlers, and a stage next of slow ones. The shedders of both know them.
type runRig struct {
	t       *testing.T
	s, next *bus.Stage
	form    batchForm
}

const (
	rigWarmth = 200 // envelopes that have gone through both
	rigSlow   = 300 * time.Millisecond
)

// withRunRigs calls test for each form and mode while the handler of s has begun a call of a second.
func withRunRigs(t *testing.T, c bus.StageConfig, test func(*testing.T, runRig)) {
	t.Helper()
	for name, form := range batchForms {
		for _, shards := range []int{0, 2} {
			t.Run(fmt.Sprint(name, "/", shards), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
					c.Concurrency = 1
					r := runRig{t: t, form: form}
					r.s = bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
						d, _ := e.Payload.(time.Duration)
						time.Sleep(max(d, 2*time.Microsecond))
						return nil
					})
					patient := must(shedder.New(shedder.Config{Adaptive: shedder.AdaptiveConfig{MinTarget: time.Minute}})) // or it has no lots
					r.next = bustest.Stage(t, b, "next", bus.StageConfig{Concurrency: 100, Blocking: true, Shedder: patient}, pause(rigSlow))
					bustest.Start(t, b)
					for range rigWarmth {
						require.NoError(t, r.s.TryPublish(&bus.Envelope{Slip: bus.Via("next")}))
						time.Sleep(10 * time.Millisecond)
					}
					require.NoError(t, r.s.TryPublish(&bus.Envelope{Payload: time.Second}))
					time.Sleep(time.Microsecond)
					require.True(t, r.s.ShedderState().Warm && r.next.ShedderState().Warm)
					test(t, r)
					time.Sleep(2 * time.Second)
				})
			})
		}
	}
}

func (r runRig) publish(n int, fill func(i int, e *bus.Envelope)) (accepted int, verdicts []error) {
	es, verdicts := make([]bus.Envelope, n), make([]error, n)
	for i := range es {
		fill(i, &es[i])
	}
	return r.form(r.t.Context(), r.s, es, verdicts), verdicts
}

// requireAdmitted lets all work end, and compares what the two shedders have counted.
func (r runRig) requireAdmitted(here, next int) {
	r.t.Helper()
	time.Sleep(2 * time.Second)
	s, n := r.s.ShedderState(), r.next.ShedderState()
	require.EqualValues(r.t, rigWarmth+1+here, s.Admitted-s.Undone)
	require.EqualValues(r.t, rigWarmth+next, n.Admitted-n.Undone)
}

func TestBatchesAreShedAtTheBound(t *testing.T) {
	withRunRigs(t, bus.StageConfig{Capacity: 10_000}, func(t *testing.T, r runRig) {
		bound := r.s.ShedderState().Bound
		accepted, verdicts := r.publish(bound+200, func(int, *bus.Envelope) {})
		require.InDelta(t, bound, accepted, 1)
		require.ErrorIs(t, verdicts[accepted], bus.ErrShed)
		r.requireAdmitted(accepted, 0)
	})
}

func TestEachOfABatchIsCountedOnItsOwnWay(t *testing.T) {
	withRunRigs(t, bus.StageConfig{Capacity: 150, Full: bus.Reject}, func(t *testing.T, r runRig) {
		onward := bus.Via("next")
		accepted, _ := r.publish(200, func(i int, e *bus.Envelope) {
			if i/25%2 == 1 {
				e.Slip = onward
			}
			e.Meta = &bus.Meta{Class: fmt.Sprint(i / 4)} // more than a lot tells apart
		})
		require.Equal(t, 150, accepted)
		r.requireAdmitted(150, 75)
	})
}

// The second batch begins with one class more than the lot of the first tells apart.
func TestABatchThatDoesNotFitTheLotIsCountedOnce(t *testing.T) {
	withRunRigs(t, bus.StageConfig{}, func(t *testing.T, r runRig) {
		first, _ := r.publish(4, func(i int, e *bus.Envelope) { e.Meta = &bus.Meta{Class: fmt.Sprint(i)} })
		second, _ := r.publish(4, func(int, *bus.Envelope) {})
		require.Equal(t, 8, first+second)
		r.requireAdmitted(8, 0)
	})
}

// With credits by class there is room, and a lot, for a run that may not enter.
func TestWhatABatchLeavesToPublishIsCountedOnce(t *testing.T) {
	c := bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: 150}, Classes: []bus.Class{{Name: "high"}, {Name: "low"}}}
	withRunRigs(t, c, func(_ *testing.T, r runRig) {
		r.publish(50, func(int, *bus.Envelope) {})
		r.requireAdmitted(50, 0)
	})
}

func TestABatchCarriesNothingInThatWouldBeLate(t *testing.T) {
	withRunRigs(t, bus.StageConfig{}, func(t *testing.T, r runRig) {
		const at = 5
		late := bus.Envelope{Slip: bus.Via("next")}
		late.SetDeadline(time.Now().Add(rigSlow / 2))
		for range 2 {
			_ = r.s.TryPublish(&late) // it may get in as a probe, or a trial
		}
		require.ErrorIs(t, r.s.TryPublish(&late), bus.ErrShed)
		accepted, verdicts := r.publish(20, func(i int, e *bus.Envelope) {
			if e.Slip = late.Slip; i == at {
				*e = late
			}
		})
		require.Equal(t, 19, accepted)
		require.ErrorIs(t, verdicts[at], bus.ErrShed)
	})
}

func TestADeadlinePassesWhileItsBatchWaits(t *testing.T) {
	withRunRigs(t, bus.StageConfig{Capacity: 40}, func(t *testing.T, r runRig) {
		began := time.Now()
		accepted, verdicts := r.publish(60, func(_ int, e *bus.Envelope) { e.SetDeadline(began.Add(time.Second / 2)) })
		require.Equal(t, 40, accepted)
		require.Equal(t, time.Second/2, time.Since(began))
		for _, err := range verdicts[accepted:] {
			require.ErrorIs(t, err, bus.ErrExpired)
		}
		r.requireAdmitted(40, 0)
	})
}

// All shards are at work with quick handlers, so that any would take a run.
func TestABatchWithoutKeysKeepsItsOrderInAStageByKey(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		order := newKeyOrder()
		s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 4, Capacity: 1 << 13}, func(_ context.Context, e *bus.Envelope) error {
			if n, ok := e.Payload.(int); ok {
				order.enter(e.Key, n)
				defer order.leave(e.Key, true)
			}
			time.Sleep(2 * time.Microsecond)
			return nil
		})
		for i := range 800 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}))
		}
		time.Sleep(300 * time.Microsecond)
		es := make([]bus.Envelope, 300)
		for i := range es {
			es[i].Payload = i
		}
		require.Equal(t, len(es), must(s.PublishBatch(t.Context(), es, nil)))
		bustest.Drain(t, b)
		require.Empty(t, order.bad)
	})
}

// The lot that the first publish leaves would let the second one in without a check.
func TestALotLetsNothingInWhoseContextIsOver(t *testing.T) {
	withRunRigs(t, bus.StageConfig{}, func(t *testing.T, r runRig) {
		require.NoError(t, r.s.Publish(t.Context(), &bus.Envelope{}))
		require.ErrorIs(t, r.s.Publish(canceledContext(t), &bus.Envelope{}), context.Canceled)
		r.requireAdmitted(1, 0)
	})
}
