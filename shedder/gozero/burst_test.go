package gozero_test

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/memtest"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/gozero"
)

func TestABurstLeavesNoMemoryBehind(t *testing.T) {
	const n = 200_000 // of 16 bytes
	for name, end := range map[string]func(p *gozero.Policy, left int){
		"done":   func(p *gozero.Policy, left int) { p.Done(&shedder.Done{N: 1, Waiting: left}) },
		"undone": func(p *gozero.Policy, _ int) { p.Undo(&shedder.Request{}) },
	} {
		p := policy(t, gozero.Config{})
		before := memtest.Live()
		for i := range n {
			require.Equal(t, shedder.Admit, p.Admit(&shedder.Request{Waiting: i}).Action)
		}
		for i := range n {
			end(p, n-1-i)
		}
		require.Less(t, memtest.Live()-before, int64(n*4), name)
		runtime.KeepAlive(p)
	}
}
