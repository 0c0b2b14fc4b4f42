package bus_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// The hook holds the worker where the end of a drain may find it by chance: its call is settled, its claim is not over.
func TestWhatWasSettledBeforeTheEndIsNotLate(t *testing.T) {
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint("shards: ", shards), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hook := make(chan struct{})
				b := newBus(t, bus.Config{Shards: shards, Hooks: bus.Hooks{DeadLetter: func(bus.LetterInfo) { <-hook }}})
				s := addStage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return bus.DeadLetter("no") })
				require.NoError(t, b.Start())
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				synctest.Wait()
				require.ErrorIs(t, b.Close(), bus.ErrNotDrained)
				close(hook)
				st := readStage(s)
				require.Equal(t, [3]uint64{1, 0, 0}, [3]uint64{st.DeadLettered, st.Abandoned, st.Late})
				bustest.RequireBalanced(t, b)
			})
		})
	}
}
