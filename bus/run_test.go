package bus_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

func TestRunEndsWhenAnotherShutsTheBusDown(t *testing.T) {
	for name, want := range map[string]error{"drained": nil, "cut": bus.ErrNotDrained} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Grace: time.Second}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
					time.Sleep(time.Minute) // the Grace is not for this shutdown
					return nil
				})
				ran := make(chan error, 1)
				go func() { ran <- b.Run(t.Context()) }()
				synctest.Wait()
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				if want == nil {
					bustest.Drain(t, b)
				} else {
					require.ErrorIs(t, b.Close(), want)
				}
				time.Sleep(time.Hour)
				require.Len(t, ran, 1, "Run has returned")
				require.ErrorIs(t, <-ran, want)
			})
		})
	}
}

func TestRunEndsWhileTheHookIsToldOfTheStart(t *testing.T) {
	for name, c := range map[string]struct {
		hook, takes time.Duration
		closed      bool // from elsewhere
	}{
		"slow":             {hook: 5 * time.Second, takes: 5 * time.Second},
		"hangs":            {hook: time.Hour, takes: 12 * time.Second}, // the context, the Grace, and a second for hooks
		"hangs and closed": {hook: time.Hour, takes: time.Second, closed: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				told := make(chan string, 3)
				b, err := bus.New(bus.Config{Grace: 10 * time.Second, Hooks: bus.Hooks{State: func(i bus.StateInfo) {
					if i.State == "started" {
						time.Sleep(c.hook)
					}
					told <- i.State
				}}})
				require.NoError(t, err)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				end := cancel
				if c.closed {
					end = func() { _ = b.Close() } // Run returns the same
				}
				time.AfterFunc(time.Second, end)
				began := time.Now()
				err = b.Run(ctx)
				took := time.Since(began)
				time.Sleep(2 * time.Hour)
				require.NoError(t, err)
				require.Equal(t, c.takes, took)
				require.Len(t, told, 3)
				if !c.closed {
					require.Equal(t, []string{"started", "draining", "closed"}, []string{<-told, <-told, <-told})
				}
			})
		})
	}
}
