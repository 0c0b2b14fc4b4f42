package socket

import "syscall"

// Windows has numbers of its own for sockets. Those that package syscall gives the usual names never occur.
const (
	// ErrInUse is matched by the error of Listen at an address that is taken.
	ErrInUse   = syscall.Errno(10048) // WSAEADDRINUSE
	errRefused = syscall.Errno(10061) // WSAECONNREFUSED
)
