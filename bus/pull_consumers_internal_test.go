package bus

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

// What a trial has added is no wobble, although it may be as small as one.
func TestWhatConsumersHoldIsSetBackAfterATrialThatHasFailed(t *testing.T) {
	const before, during = 32, 40
	var c consumers
	c.size.Store(100)
	c.see(during, true)
	c.mu.batches.held = before
	c.mu.batches.backOff(0)
	c.see(during, true)
	assert.EqualValues(t, before, c.n.Load())
}
