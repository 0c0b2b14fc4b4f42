package bus

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

// It can fail only where an int has 32 bits: GOARCH=386.
func TestAProductOfCountsStaysLarge(t *testing.T) {
	assert.Equal(t, 12, product(3, 4))
	for _, handlers := range []int{2, 4, maxConcurrency} {
		n := product(maxCapacity, handlers)
		assert.GreaterOrEqual(t, n+n+n, maxCapacity, "with %d handlers", handlers)
	}
}
