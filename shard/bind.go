package shard

import (
	"fmt"
	"slices"
)

// BindTo returns a function that binds the calling thread to the processor of a shard:
// shard after shard gets one of cpus, over and over. It is for Config.Pin of package bus;
// any other caller must have locked its goroutine to the thread, and leave it so. The
// function is safe for concurrent use, and returns [ErrAffinity] if the processor has been
// taken from the process since.
//
// No processor at all, or one outside 0 to 1023, is [ErrInvalid]. It is [ErrAffinity] on
// other systems than Linux, and where the process may not use one of them.
func BindTo(cpus ...int) (func(shard int) error, error) {
	if len(cpus) == 0 || slices.Min(cpus) < 0 || slices.Max(cpus) > maxCPU {
		return nil, fmt.Errorf("%w: the processors to bind to are %v: one or more, each 0 to %d", ErrInvalid, cpus, maxCPU)
	}
	if err := canBind(cpus); err != nil {
		return nil, err
	}
	cpus = slices.Clone(cpus)
	return func(shard int) error {
		if shard < 0 {
			return fmt.Errorf("%w: shard is %d: 0 or more", ErrInvalid, shard)
		}
		cpu := cpus[shard%len(cpus)]
		if err := bind(cpu); err != nil {
			return fmt.Errorf("%w: processor %d: %w", ErrAffinity, cpu, err)
		}
		return nil
	}, nil
}
