package shard

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Sentinels for errors.Is.
var (
	// ErrInvalid: a setting or an argument is out of its bounds.
	ErrInvalid = errors.New("shard: invalid")
	// ErrClosed: the runtime or the producer was closed.
	ErrClosed = errors.New("shard: closed")
	// ErrFull: there is no room, or a call that never waits came while the number of shards was
	// being changed.
	ErrFull = errors.New("shard: full")
	// ErrInside: a handler made a call that cannot finish until that handler has returned.
	ErrInside = errors.New("shard: called from inside a handler")
	// ErrStalled: a shard did not finish an item in time.
	ErrStalled = errors.New("shard: stalled")
	// ErrAffinity: a shard cannot be bound to the processors asked for.
	ErrAffinity = errors.New("shard: no affinity")
	// ErrCut: Close ended before all work was done.
	ErrCut = errors.New("shard: cut")
)

var (
	errNoContext  = fmt.Errorf("%w: ctx is nil: a context, such as context.Background()", ErrInvalid)
	errPushInside = fmt.Errorf("%w: a push found no room and must not wait there; use Shard.Send", ErrInside)

	errResizeInside = fmt.Errorf("%w: Resize waits for all handlers; call it on another goroutine", ErrInside)
	errCloseInside  = fmt.Errorf("%w: closing has begun; call Close on another goroutine to wait for it", ErrInside)
)

// refusedBy says why ctx lets nothing begin; nil is that it does.
func refusedBy(ctx context.Context) error {
	if ctx == nil {
		return errNoContext
	}
	return context.Cause(ctx)
}

// StalledError says which shard prevented a [Runtime.Resize]. It matches [ErrStalled] and the
// cause of the caller's context.
type StalledError struct {
	Shard int           // the shard
	For   time.Duration // how long its handler had been running
	Cause error         // why the caller's context ended
}

// Error implements error.
func (e *StalledError) Error() string {
	return fmt.Sprintf("shard: shard %d has been in a handler for %v, so the number of shards stays: %v", e.Shard, e.For, e.Cause)
}

// Unwrap makes e match ErrStalled and its cause.
func (e *StalledError) Unwrap() []error { return []error{ErrStalled, e.Cause} }
