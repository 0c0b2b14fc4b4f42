//go:build !linux

package shard

import (
	"fmt"
	"runtime"
)

// canBind returns why shards cannot be bound to processors.
func canBind([]int) error {
	return fmt.Errorf("%w: threads can be bound to processors on linux, this is %s", ErrAffinity, runtime.GOOS)
}

// bind is never reached: canBind is asked first.
func bind(int) error { return ErrAffinity }
