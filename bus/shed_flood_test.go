package bus_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// swamped is a stage whose handlers wait at a gate, and which has just shed many publishes in a row.
type swamped struct {
	b    *bus.Bus
	s    *bus.Stage
	gate *bustest.Gate
	try  func(*bus.Envelope) error
}

const (
	floodSize = 200
	apart     = 100 * time.Nanosecond // its publishes
)

func inFlood(t *testing.T, f func(t *testing.T, f swamped)) {
	t.Helper()
	for _, shards := range []int{0, 2} {
		for _, handle := range []bool{false, true} {
			t.Run(fmt.Sprintf("shards=%d,handle=%v", shards, handle), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
					fl := swamp(t, b, bus.Unordered, "", handle)
					f(t, fl)
					fl.gate.Open()
				})
			})
		}
	}
}

func swamp(t *testing.T, b *bus.Bus, order bus.Order, key string, handle bool) swamped {
	t.Helper()
	gate := bustest.NewGate()
	c := bus.StageConfig{Concurrency: 2, Order: order, Capacity: 4096, Blocking: true, Accepts: bus.TypeOf[string](), DedupWindow: 1}
	s := bustest.Stage(t, b, "s", c, func(ctx context.Context, e *bus.Envelope) error {
		if e.Payload == "learn" {
			time.Sleep(time.Millisecond)
			return nil
		}
		return gate.Wait(ctx)
	})
	bustest.Start(t, b)
	for i := range 200 {
		_, err := s.Call(t.Context(), &bus.Envelope{Payload: "learn", Meta: &bus.Meta{Idempotency: fmt.Sprint(i % 2)}})
		require.NoError(t, err)
	}
	f := swamped{b: b, s: s, gate: gate, try: s.TryPublish}
	if handle {
		p := s.Producer()
		t.Cleanup(p.Close)
		f.try = p.TryPublish
	}
	for shed := 0; shed < floodSize; time.Sleep(apart) {
		if err := f.try(&bus.Envelope{Payload: "", Key: key}); err != nil {
			require.ErrorIs(t, err, bus.ErrShed)
			shed++
		}
	}
	return f
}

func TestEachRefusalOfAFloodIsCounted(t *testing.T) {
	inFlood(t, func(t *testing.T, f swamped) {
		require.EqualValues(t, floodSize, readStage(f.s).Refused[reason.Shed])
		require.EqualValues(t, floodSize, f.s.ShedderState().Shed)
	})
}

// No time passes in these, so that only the change can have ended the refusal.
func TestARefusalOfAFloodStandsOnlyUntilSomethingChanges(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*testing.T, swamped)
		want   error
	}{
		"work ends":    {change: func(_ *testing.T, f swamped) { f.gate.Open() }},
		"shedding off": {change: func(_ *testing.T, f swamped) { f.b.SetShedding(false) }},
		"killed":       {change: func(_ *testing.T, f swamped) { f.s.Shedder().Kill(true) }},
		"paused":       {change: func(_ *testing.T, f swamped) { f.b.Pause(bus.Hold{}) }, want: bus.ErrPaused},
		"suspended":    {change: func(_ *testing.T, f swamped) { f.s.Suspend(bus.Hold{For: time.Second}) }},
		"more handlers": {change: func(t *testing.T, f swamped) {
			require.NoError(t, f.s.Tune(func(c *bus.StageConfig) { c.Concurrency = 256 }))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inFlood(t, func(t *testing.T, f swamped) {
				c.change(t, f)
				synctest.Wait()
				require.ErrorIs(t, f.try(&bus.Envelope{Payload: ""}), c.want)
			})
		})
	}
}

func TestInAFloodOtherReasonsComeFirstAsEver(t *testing.T) {
	inFlood(t, func(t *testing.T, f swamped) {
		over, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, f.s.Publish(over, &bus.Envelope{Payload: ""}), context.Canceled)
		late := bus.Envelope{Payload: ""}
		late.SetDeadline(time.Now().Add(-time.Second))
		require.ErrorIs(t, f.try(&late), bus.ErrExpired)
		require.ErrorIs(t, f.try(&bus.Envelope{Payload: 1}), bus.ErrType)
		require.ErrorIs(t, f.try(&bus.Envelope{Payload: "", Meta: &bus.Meta{Idempotency: "1"}}), bus.ErrDuplicate)
		require.ErrorIs(t, f.try(&bus.Envelope{Payload: "", Slip: bus.Via("")}), bus.ErrInvalid)
		require.EqualValues(t, floodSize, readStage(f.s).Refused[reason.Shed])
	})
}

func TestInAFloodADeadlineIsTheReasonOnlyIfItWouldBeMissed(t *testing.T) {
	inFlood(t, func(t *testing.T, f swamped) {
		asked := f.s.ShedderState().At
		time.Sleep(apart)
		e := bus.Envelope{Payload: ""}
		e.SetDeadline(time.Now().Add(time.Minute))
		require.Equal(t, reason.Shed, refusedFor(f.try(&e)))
		require.Equal(t, asked, f.s.ShedderState().At, "the law was asked")
		e.SetDeadline(time.Now().Add(time.Millisecond))
		require.Equal(t, reason.ShedDeadline, refusedFor(f.try(&e)))
	})
}

// Nobody looks at the clock while all handlers hang.
func TestAfterAFloodTheShedderIsAskedAgain(t *testing.T) {
	inFlood(t, func(t *testing.T, f swamped) {
		for range 3 {
			time.Sleep(time.Minute)
			before := f.s.ShedderState()
			for f.try(&bus.Envelope{Payload: ""}) == nil {
			}
			require.GreaterOrEqual(t, f.s.ShedderState().At-before.At, time.Minute)
			for range floodSize {
				time.Sleep(apart)
				require.ErrorIs(t, f.try(&bus.Envelope{Payload: ""}), bus.ErrShed)
			}
		}
	})
}

func TestAllocs_shedAgain(t *testing.T) {
	inFlood(t, func(t *testing.T, f swamped) {
		e := bus.Envelope{Payload: ""}
		require.Zero(t, testing.AllocsPerRun(1000, func() {
			if f.try(&e) == nil {
				t.Error("accepted")
			}
		}))
	})
}

func TestAFloodOfOneKeyShedsNoOtherForWhichAHandlerIsFree(t *testing.T) {
	for _, hot := range []string{"", "hot"} {
		bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			f := swamp(t, b, bus.ByKey, hot, false)
			require.NoError(t, f.try(&bus.Envelope{Payload: "", Key: "other"}))
			f.gate.Open()
		})
	}
}

func TestInAFloodTheLawIsAskedAboutWorkWithASender(t *testing.T) {
	inFlood(t, func(t *testing.T, f swamped) {
		asked := f.s.ShedderState().At
		time.Sleep(apart)
		require.ErrorIs(t, f.try(&bus.Envelope{Payload: "", Meta: &bus.Meta{}}), bus.ErrShed)
		require.Equal(t, asked, f.s.ShedderState().At)
		require.ErrorIs(t, f.try(&bus.Envelope{Payload: "", Meta: &bus.Meta{Sender: "some"}}), bus.ErrShed)
		require.Greater(t, f.s.ShedderState().At, asked)
	})
}

// A pause does not keep handlers from publishing, so that the flood goes on.
func TestAFloodFromInsideDoesNotHideAPause(t *testing.T) {
	inFlood(t, func(t *testing.T, f swamped) {
		var outside error
		inside := bustest.Stage(t, f.b, "inside", bus.StageConfig{Blocking: true}, func(ctx context.Context, _ *bus.Envelope) error {
			f.b.Pause(bus.Hold{})
			for range floodSize {
				time.Sleep(apart)
				assert.ErrorIs(t, f.s.Publish(ctx, &bus.Envelope{Payload: ""}), bus.ErrShed)
			}
			outside = f.try(&bus.Envelope{Payload: ""})
			return nil
		})
		must(inside.Call(t.Context(), &bus.Envelope{}))
		require.ErrorIs(t, outside, bus.ErrPaused)
	})
}

func TestAFloodForAStuckBranchShedsNothingForAnother(t *testing.T) {
	for _, shards := range []int{0, 2} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			bustest.Stage(t, b, "stuck", bus.StageConfig{Capacity: 2, Concurrency: 1, Blocking: true, HopTimeout: time.Hour}, gate.Handler(nil))
			c := bus.StageConfig{Concurrency: 2, Blocking: true, HopTimeout: time.Hour, Shedder: must(shedder.New(shedder.Config{}))}
			s := bustest.Stage(t, b, "s", c, pause(time.Millisecond))
			for range 100 {
				must(s.Call(t.Context(), &bus.Envelope{}))
			}
			e := bus.Envelope{Slip: bus.Via("stuck")}
			for s.TryPublish(&e) == nil {
				time.Sleep(time.Millisecond)
			}
			for range floodSize {
				time.Sleep(apart)
				require.ErrorIs(t, s.TryPublish(&e), bus.ErrShed)
			}
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			gate.Open()
			require.Zero(t, bustest.Drain(t, b).Stats.DeadLettered)
		})
	}
}
