package shrink_test

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/shrink"
)

func live() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestAMapGivesItsMemoryBack(t *testing.T) {
	const n = 100_000 // some 2 MiB
	before, m := live(), map[int]int{}
	for i := range n {
		m[i] = -i
	}
	var peak shrink.Peak
	for i := 3; i < n; i++ {
		shrink.Delete(&m, i, &peak)
	}
	require.Less(t, live()-before, int64(200<<10))
	require.Equal(t, map[int]int{0: 0, 1: -1, 2: -2}, m)
}
