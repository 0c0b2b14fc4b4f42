// Package memtest measures memory for tests.
package memtest

import "runtime"

// Live is the number of bytes of the heap that survive a collection. It counts the whole process, so the test must
// not run in parallel with others.
func Live() int64 {
	runtime.GC()
	runtime.GC() // pools let go at the second
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
