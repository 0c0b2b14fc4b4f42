// Package goroutine tells goroutines apart. It relies on no structure of the runtime: where it
// can, it takes the address of the goroutine's descriptor, at which it never looks.
package goroutine

import (
	"bytes"
	"runtime"
	"sync"
)

// An ID is the same all through a goroutine's life, and differs from those of all others
// that are alive. It may be used again afterwards.
type ID uint64

// Current returns that of the caller. It does not allocate. On other processors
// than amd64 and arm64 it takes as long as a stack trace.
func Current() ID { return current() }

var heads = sync.Pool{New: func() any { return new([32]byte) }} //nolint:gochecknoglobals // they carry no state between uses

// traced reads the number with which the caller's stack trace begins.
func traced() (id ID) {
	head, _ := heads.Get().(*[32]byte)
	defer heads.Put(head)
	for _, c := range bytes.TrimPrefix(head[:runtime.Stack(head[:], false)], []byte("goroutine ")) {
		if c < '0' || c > '9' {
			break
		}
		id = 10*id + ID(c-'0')
	}
	return id
}
