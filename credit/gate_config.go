package credit

import (
	"errors"
	"fmt"
	"runtime"
	"time"
)

const (
	defaultCapacity = 1 << 16
	maxWorkers      = 1 << 20
)

// GateConfig holds the settings of a [Gate]. The zero value is valid: its window adapts to the
// throughput of GOMAXPROCS workers.
type GateConfig struct {
	// Config configures the ledger. Here a Window of 0 is adaptive; use [Gate.SetWindow] for a
	// window of no credits.
	Config
	// Size says how the window adapts.
	Size Sizing
	// Now returns the time since an arbitrary fixed instant; nil is the monotonic clock. It is
	// called with the gate locked and must not call the gate.
	Now func() time.Duration
}

// Sizing is how a window adapts, and its bound.
type Sizing struct {
	SizerConfig
	// Workers is how many units of work are in service at once: up to 1048576;
	// 0 is GOMAXPROCS.
	Workers int
	// Capacity is the largest window, fixed or adaptive: up to 1073741824; 0 is 65536. A larger
	// window is reduced to it, which [GateState.Note] reports. Set it to the size of the queue
	// that the credits stand for; otherwise a credit does not guarantee room there.
	Capacity int
}

// Validate returns an error that lists every invalid field of c, with its value and bound. It
// matches [ErrInvalid].
func (c *GateConfig) Validate() error {
	var faults []error
	if c.Size.Workers < 0 || c.Size.Workers > maxWorkers {
		faults = append(faults, fmt.Errorf("%w: Sizing.Workers is %d: 0 to %d", ErrInvalid, c.Size.Workers, maxWorkers))
	}
	if c.Size.Capacity < 0 || c.Size.Capacity > maxWindow {
		faults = append(faults, fmt.Errorf("%w: Sizing.Capacity is %d: 0 to %d", ErrInvalid, c.Size.Capacity, maxWindow))
	}
	return errors.Join(append(faults, c.Config.Validate(), c.Size.validate())...)
}

// withDefaults returns s with its defaults filled in.
func (s *Sizing) withDefaults() Sizing {
	d := *s
	if d.Workers == 0 {
		d.Workers = runtime.GOMAXPROCS(0)
	}
	if d.Capacity == 0 {
		d.Capacity = defaultCapacity
	}
	return d
}
