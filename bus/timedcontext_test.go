package bus_test

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/reason"
)

// The context of a call with a time limit is one like those of package context,
// whenever and however it is asked first.
func TestTheContextOfATimedCall(t *testing.T) {
	const limit = time.Second
	late := func(ask func(ctx context.Context)) bus.Handler {
		return func(ctx context.Context, _ *bus.Envelope) error {
			time.Sleep(limit + time.Nanosecond)
			ask(ctx)
			return nil
		}
	}
	var kept context.Context
	for name, h := range map[string]bus.Handler{
		"cause asked late": late(func(ctx context.Context) {
			require.ErrorIs(t, context.Cause(ctx), context.DeadlineExceeded)
			require.ErrorContains(t, context.Cause(ctx), "handler timeout")
		}),
		"error asked late": late(func(ctx context.Context) { require.ErrorIs(t, ctx.Err(), context.DeadlineExceeded) }),
		"derived": func(ctx context.Context, _ *bus.Envelope) error {
			begun := time.Now()
			own, cancel := context.WithCancel(ctx)
			defer cancel()
			until, ok := own.Deadline()
			require.True(t, ok)
			require.Equal(t, limit, until.Sub(begun))
			require.NoError(t, own.Err())
			<-own.Done()
			require.Equal(t, limit, time.Since(begun))
			return nil
		},
		"kept": func(ctx context.Context, _ *bus.Envelope) error { kept = ctx; return nil }, //nolint:fatcontext // looked at after the call
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBus(t, bus.Config{})
				s := addStage(t, b, "s", bus.StageConfig{HandlerTimeout: limit}, h)
				require.NoError(t, b.Start())
				_, err := s.Call(t.Context(), &bus.Envelope{})
				require.NoError(t, err)
				if kept != nil {
					require.ErrorIs(t, kept.Err(), context.Canceled)
					<-kept.Done()
					kept = nil //nolint:fatcontext // not a context that grows
				}
				finish(t, b)
			})
		})
	}
}

// A context that somebody has asked belongs to its call for good; what nobody asks
// serves the next one. Each call has its own limit.
func TestEachTimedCallHasItsOwnContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{})
		var kept []context.Context
		begun, calls := time.Now(), 0
		s := addStage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, e *bus.Envelope) error {
			calls++
			for _, old := range kept {
				require.ErrorIs(t, old.Err(), context.Canceled)
			}
			until, ok := ctx.Deadline()
			require.True(t, ok)
			require.Equal(t, e.Payload, int(until.Sub(begun)/time.Second))
			if calls%3 == 0 {
				require.NoError(t, ctx.Err())
				own, cancel := context.WithCancel(ctx)
				defer cancel()
				kept = append(kept, ctx, own)
			}
			return nil
		})
		require.NoError(t, b.Start())
		s.Suspend(bus.Hold{})
		for i := 1; i <= 100; i++ {
			e := bus.Envelope{Payload: i}
			e.SetDeadline(begun.Add(time.Duration(i) * time.Second))
			require.NoError(t, s.Publish(t.Context(), &e))
		}
		s.Resume("")
		finish(t, b)
		require.Equal(t, 100, calls)
		require.Len(t, kept, 66)
		for _, old := range kept {
			require.ErrorIs(t, old.Err(), context.Canceled)
		}
	})
}

// Work whose deadline passes while what was claimed with it is handled is not
// started any more, near or far as it was.
func TestNoneStartsAfterItsDeadlineInTheMidstOfAClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t, bus.Config{})
		var late int
		s := addStage(t, b, "s", bus.StageConfig{Batch: 64}, func(_ context.Context, e *bus.Envelope) error {
			if at, _ := e.Deadline(); !time.Now().Before(at) {
				late++
			}
			if e.ID()%10 == 0 {
				time.Sleep(time.Second)
			}
			return nil
		})
		require.NoError(t, b.Start())
		s.Suspend(bus.Hold{})
		for i := range 200 {
			var e bus.Envelope
			e.SetDeadline(time.Now().Add(time.Duration(50+i) * 50 * time.Millisecond))
			require.NoError(t, s.Publish(t.Context(), &e))
		}
		s.Resume("")
		finish(t, b)
		require.Zero(t, late)
		var st bus.StageStats
		s.ReadStats(&st)
		require.Positive(t, st.Dropped[reason.Expired])
	})
}

// Calls of one claim share a context while nobody asks it. However a call ends, that of one who has
// asked ends with it, and the next call has a living one with its own limit.
func TestTheContextEndsWithItsCallInTheMidstOfAClaim(t *testing.T) {
	for name, end := range map[string]func() error{
		"ack":    func() error { return nil },
		"nack":   func() error { return errors.New("no") },
		"panic":  func() error { panic("no") },
		"goexit": func() error { runtime.Goexit(); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBus(t, bus.Config{})
				begun, calls := time.Now(), 0
				var kept []context.Context
				s := addStage(t, b, "s", bus.StageConfig{Batch: 64}, func(ctx context.Context, e *bus.Envelope) error {
					for _, old := range kept {
						assert.ErrorIs(t, old.Err(), context.Canceled)
					}
					until, _ := ctx.Deadline()
					assert.Equal(t, e.Payload, until.Sub(begun))
					if calls++; calls%5 != 0 {
						return nil
					}
					assert.NoError(t, ctx.Err())
					kept = append(kept, ctx)
					return end()
				})
				require.NoError(t, b.Start())
				s.Suspend(bus.Hold{})
				for i := range 200 {
					limit := time.Duration(1+i/3) * time.Second
					e := bus.Envelope{Payload: limit}
					e.SetDeadline(begun.Add(limit))
					require.NoError(t, s.Publish(t.Context(), &e))
				}
				s.Resume("")
				finish(t, b)
				require.Equal(t, 200, calls)
			})
		})
	}
}
