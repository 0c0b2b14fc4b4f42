package credit

import (
	"errors"
	"fmt"
)

// Sentinels for errors.Is.
var (
	// ErrInvalid is matched by errors about settings and arguments.
	ErrInvalid = errors.New("credit: invalid")
	// ErrNoCredit is matched if no credit was available, either at once or before the context
	// ended. In the latter case the error also matches the context's cause.
	ErrNoCredit = errors.New("credit: no credit")
	// ErrClosed: the producer or the gate is closed.
	ErrClosed = errors.New("credit: closed")
)

// LimitError says that one call asked for more credits than there can be in total. It matches
// [ErrNoCredit].
type LimitError struct {
	Want  int // what was asked for
	Limit int // the window, or the capacity if the window is adaptive
}

// Error names what was asked for and the bound.
func (e *LimitError) Error() string {
	return fmt.Sprintf("credit: %d credits at once are more than there are in all: at most %d", e.Want, e.Limit)
}

// Is matches ErrNoCredit.
func (*LimitError) Is(target error) bool { return target == ErrNoCredit }
