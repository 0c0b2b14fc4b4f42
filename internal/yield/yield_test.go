package yield

import (
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestATurnIsGivenOnce(t *testing.T) {
	var p Pacer
	assert.True(t, p.Due(1))
	assert.False(t, p.Due(1))
	assert.False(t, p.Due(int64(turn)))
	assert.True(t, p.Due(1+int64(turn)))
}

func TestTurnsAreLeftOutForWhatAYieldGaveAway(t *testing.T) {
	for name, c := range map[string]struct {
		took    time.Duration
		arrived int64
		left    int
	}{
		"idle processors":               {time.Microsecond, 0, vainTurns},
		"a backlog":                     {5 * time.Millisecond, 100, 0},
		"a backlog, and other work":     {25 * time.Millisecond, 100, 20},
		"other work alone":              {10 * time.Millisecond, backlog - 1, 10 * vainFactor},
		"a process that was stopped":    {time.Hour, 100, mostTurns},
		"more arrivals than time tells": {0, 1000, 0},
	} {
		var p Pacer
		p.rest(0, c.took, c.arrived)
		assert.False(t, p.Due(int64(turn)-1), name)
		left := 0
		for left <= mostTurns && !p.Due(int64(left+1)*int64(time.Hour)) { // idle time makes up for nothing
			left++
		}
		assert.Equal(t, c.left, left, name)
	}
}

func TestFewFollowsTheProcessors(t *testing.T) {
	most := fewPlaces * runtime.GOMAXPROCS(0)
	assert.True(t, Few(most))
	assert.False(t, Few(most+1))
}
