package bus

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

// What a trial has added is no wobble, although it may be as small as one.
func TestWhatConsumersHoldIsSetBackAfterATrialThatHasFailed(t *testing.T) {
	const before, during = 32, 40
	var c consumers
	c.asked(100)
	c.see(during, true)
	c.mu.batches.held = before
	c.mu.batches.backOff(0)
	c.see(during, true)
	assert.EqualValues(t, before, c.n.Load())
}

func TestOneConsumerInFourIsMissedOnceBatchesAreOver(t *testing.T) {
	var c consumers
	c.see(4, true)
	for range 100 {
		c.asked(2)
		c.see(3, true)
	}
	assert.EqualValues(t, 4, c.n.Load(), "with batches that may be chance")
	for range 100 {
		c.see(3, true)
	}
	assert.EqualValues(t, 3, c.n.Load())
}
