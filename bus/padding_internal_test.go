package bus

import (
	"strconv"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"
)

func TestSizesThatSpeedDependsOn(t *testing.T) {
	if strconv.IntSize != 64 {
		t.Skip("laid out for 64 bits")
	}
	const line = 64
	require.EqualValues(t, 2*line, unsafe.Sizeof(Envelope{}))
	require.EqualValues(t, line, unsafe.Sizeof(spreadState{}))
	require.EqualValues(t, line, unsafe.Sizeof(doneMask{}))
	require.EqualValues(t, 40, (unsafe.Offsetof(Stage{}.free)+unsafe.Offsetof(freePlaces{}.word))%line, "measure W1 publish before this is changed")
	require.GreaterOrEqual(t, unsafe.Sizeof(crew{})-unsafe.Sizeof(crew{}.mu), uintptr(line))
}
