package shedgrpc

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// A client cannot see this exactly, for the jitter.
func TestAPushbackBeginsAtTheHintRoundedUp(t *testing.T) {
	const ms = time.Millisecond
	for hint, want := range map[time.Duration]int64{100*ms - 1: 0, 100 * ms: 100, 100*ms + 1: 101, 1200 * ms: 1200} {
		assert.Equal(t, want, newRefusal(&shedder.RefusedError{Reason: reason.Shed, RetryAfter: hint}).pushback, "%v", hint)
	}
}
