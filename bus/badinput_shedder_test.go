package bus_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/shedder"
)

// It would end the process with the first call that ends, on a goroutine of the bus.
func TestZeroShedderIsRefused(t *testing.T) {
	b := newBus(t, bus.Config{NewShedder: func(string) *shedder.Shedder { return &shedder.Shedder{} }})
	for _, c := range []bus.StageConfig{{}, {Shedder: &shedder.Shedder{}}} {
		_, err := b.Stage("s", c)
		require.ErrorIs(t, err, bus.ErrInvalid)
		require.ErrorContains(t, err, "shedder.New")
	}
	require.Empty(t, b.Stages())
	finish(t, b)
}
