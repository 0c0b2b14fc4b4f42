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
