package shard

import (
	"fmt"
	"slices"
)

// BindTo returns a function that binds the calling thread to a shard's processor. The shards
// are assigned to cpus round robin. It is meant for Config.Pin of package bus; any other caller
// must have locked its goroutine to the thread, and must leave it locked. The function is safe
// for concurrent use, and returns [ErrAffinity] if the process is no longer allowed to use the
// processor.
//
// BindTo returns [ErrInvalid] if cpus is empty or has a number outside 0 to 1023. It returns
// [ErrAffinity] on systems other than Linux, and if the process may not use one of the
// processors.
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
