package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestHandlerThatOverwritesItsEnvelopeMakesADeadLetter(t *testing.T) {
	for how, overwrite := range map[string]func(*bus.Envelope){
		"new":   func(e *bus.Envelope) { *e = bus.Envelope{Payload: "new"} },
		"clone": func(e *bus.Envelope) { *e = e.Clone() },
	} {
		for i, c := range []bus.StageConfig{{}, {Order: bus.ByKey}, {HandlerTimeout: time.Hour}} {
			t.Run(fmt.Sprint(how, "/", i), func(t *testing.T) {
				inBothModes(t, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
						overwrite(e)
						return nil
					})
					ctx, cancel := context.WithCancel(t.Context())
					defer time.AfterFunc(time.Minute, cancel).Stop()
					done := make(chan bus.Result, 1)
					r, err := s.Call(ctx, &bus.Envelope{Key: "k", Payload: "old", OnDone: func(r bus.Result) { done <- r }})
					require.NoError(t, err)
					require.ErrorContains(t, r.Error(), "overwritten its envelope")
					synctest.Wait()
					require.Len(t, done, 1)
					require.EqualValues(t, 1, bustest.RequireBalanced(t, b).DeadLettered)
					require.Equal(t, "old", b.Letters().List(bus.LetterFilter{})[0].Envelope.Payload)
				})
			})
		}
	}
}

func TestHandlerThatOverwritesItsEnvelopeAndDoesNotReturnLosesNoResult(t *testing.T) {
	for _, leave := range []func(){func() { panic("gone") }, runtime.Goexit} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
				*e = bus.Envelope{}
				leave()
				return nil
			})
			done := make(chan bus.Result, 1)
			require.NoError(t, s.TryPublish(&bus.Envelope{Payload: "old", OnDone: func(r bus.Result) { done <- r }}))
			synctest.Wait()
			require.Len(t, done, 1)
			require.ErrorAs(t, (<-done).Err, new(*bus.PanicError))
			require.Equal(t, "old", b.Letters().List(bus.LetterFilter{})[0].Envelope.Payload)
		})
	}
}
