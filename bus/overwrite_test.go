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

// overwritingInClaims returns a stage whose work comes to a suspended one: that takes it in claims of
// many when it is resumed, overwrites each, and calls after.
func overwritingInClaims(t *testing.T, b *bus.Bus, delivery bus.Delivery, c bus.StageConfig, after func()) (first, last *bus.Stage, way bus.Slip) {
	t.Helper()
	c.Batch, c.Concurrency = 64, 1
	last = bustest.Stage(t, b, "last", c, func(_ context.Context, e *bus.Envelope) error {
		*e = bus.Envelope{}
		after()
		return nil
	})
	last.Suspend(bus.Hold{})
	if delivery == bus.PubSub {
		first = bustest.Stage(t, b, "first", bus.StageConfig{Delivery: delivery}, nil)
		require.NoError(t, first.SubscribeStage(last, bus.LagWait))
		return first, last, bus.Slip{}
	}
	return bustest.Stage(t, b, "first", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil }), last, bus.Via("last")
}

func TestCallsThatAreOverwrittenInOneClaimGetTheirResults(t *testing.T) {
	const n = 20
	for _, delivery := range []bus.Delivery{bus.PointToPoint, bus.PubSub} {
		for _, c := range []bus.StageConfig{{}, {HandlerTimeout: time.Hour}} {
			inBothModes(t, func(t *testing.T, b *bus.Bus) {
				first, last, way := overwritingInClaims(t, b, delivery, c, func() {})
				ends := make(chan bus.End, n)
				for range n {
					go func() {
						r, _ := first.Call(t.Context(), &bus.Envelope{Slip: way})
						ends <- r.End
					}()
				}
				synctest.Wait()
				last.Resume("")
				synctest.Wait()
				require.Len(t, ends, n)
				for range n {
					require.Equal(t, bus.DeadLettered, <-ends)
				}
			})
		}
	}
}

func TestJournalHearsOfTheEndsOfThoseOverwrittenInOneClaim(t *testing.T) {
	const n = 20
	var book logbook
	bustest.Run(t, bus.Config{Journal: &book}, func(t *testing.T, b *bus.Bus) {
		first, last, way := overwritingInClaims(t, b, bus.PointToPoint, bus.StageConfig{}, func() {})
		bustest.Start(t, b)
		for range n {
			require.NoError(t, first.TryPublish(&bus.Envelope{Slip: way}))
		}
		synctest.Wait()
		last.Resume("")
		bustest.Drain(t, b)
		require.Len(t, book.byID, n)
		for _, ops := range book.byID {
			require.Equal(t, []bus.Op{bus.OpAccept, bus.OpAdvance, bus.OpDeadLetter}, ops)
		}
	})
}

func TestCopiesAndCallbacksOverwrittenInOneClaimEnd(t *testing.T) {
	const n = 300
	leaves := map[string]func(){"return": func() {}, "panic": func() { panic("gone") }, "Goexit": runtime.Goexit}
	for how, leave := range leaves {
		for _, delivery := range []bus.Delivery{bus.PointToPoint, bus.PubSub} {
			for _, c := range []bus.StageConfig{{}, {HandlerTimeout: time.Hour}} {
				t.Run(fmt.Sprint(how, "/", delivery, "/", c.HandlerTimeout), func(t *testing.T) {
					inBothModes(t, func(t *testing.T, b *bus.Bus) {
						first, last, way := overwritingInClaims(t, b, delivery, c, func() { time.Sleep(40); leave() })
						ends := make(chan bus.Result, n)
						for range n {
							require.NoError(t, first.TryPublish(&bus.Envelope{Payload: "old", Slip: way, OnDone: func(r bus.Result) { ends <- r }}))
						}
						synctest.Wait()
						last.Resume("")
						time.Sleep(time.Second)
						require.Len(t, ends, n)
						require.Zero(t, bustest.RequireBalanced(t, b).Pending)
						letters := b.Letters().List(bus.LetterFilter{})
						require.Len(t, letters, n)
						for _, l := range letters {
							require.Equal(t, "old", l.Envelope.Payload)
						}
					})
				})
			}
		}
	}
}
