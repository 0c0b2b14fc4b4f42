package goroutine

import (
	"runtime"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
)

var forms = map[string]func() ID{"current": Current, "traced": traced}

// below calls f so many frames further down, for which the stack has to move.
func below(frames int, f func() ID) ID {
	if frames == 0 {
		return f()
	}
	return below(frames-1, f)
}

func TestAnIDStaysAndIsNobodyElses(t *testing.T) {
	const count = 200
	for name, id := range forms {
		var seen sync.Map
		var alive, all sync.WaitGroup
		alive.Add(count)
		for range count {
			all.Go(func() {
				own := id()
				_, twice := seen.LoadOrStore(own, true)
				assert.False(t, twice, name)
				alive.Done()
				alive.Wait()
				assert.Equal(t, own, below(2000, id), name)
			})
		}
		runtime.GC()
		all.Wait()
	}
}

func TestAnIDAllocatesNothing(t *testing.T) {
	for name, id := range forms {
		assert.Zero(t, testing.AllocsPerRun(100, func() { id() }), name)
	}
}

func BenchmarkID(b *testing.B) {
	for name, id := range forms {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				id()
			}
		})
	}
}
