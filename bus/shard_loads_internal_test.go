package bus

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/layout"
)

func TestTheLoadBoardAddsUpTheSiblingsAsItGrows(t *testing.T) {
	var b loadBoard
	allWaiting, allBusy := 0, 0
	for i := range layout.MaxShards {
		b.provideFor(i)
		b.note(i, maxCapacity, 1)
		waiting, busy := i*(maxCapacity/layout.MaxShards/layout.MaxShards), i%3
		b.note(i, waiting, busy)
		gotWaiting, gotBusy := b.beside(i)
		require.Equal(t, [2]int{allWaiting, allBusy}, [2]int{gotWaiting, gotBusy}, "beside part %d", i)
		allWaiting, allBusy = allWaiting+waiting, allBusy+busy
	}
}
