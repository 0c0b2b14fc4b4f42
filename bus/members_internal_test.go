package bus

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/queue"
)

func TestEverySpanOfMembers(t *testing.T) {
	for b := range queue.Len + 1 {
		for a := range b + 1 {
			m := span(a, b)
			var shared sharedMembers
			shared.add(span(0, a))
			require.Equal(t, m, shared.add(span(0, b)))
			require.Equal(t, b-a, m.count())
			for want := a; want < b; want++ {
				first, rest := m.cut()
				if first != want || !m.has(first) || rest.has(first) {
					t.Fatalf("from %d to %d: %x is cut into %d and %x", a, b, m, first, rest)
				}
				m = rest
			}
		}
	}
}
