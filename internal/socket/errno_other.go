//go:build !windows

package socket

import "syscall"

const (
	// ErrInUse is matched by the error of Listen at an address that is taken.
	ErrInUse   = syscall.EADDRINUSE
	errRefused = syscall.ECONNREFUSED
)
