package bus

import (
	"context"
	"reflect"
	"runtime"
	"strings"
)

// wouldAwaitItself says whether the caller of Shutdown is something that a drain waits for, and has
// given it no end. Callbacks and hooks have no context by which to tell, and a handler's first thought
// is context.Background: so the stack is asked, too, which costs nothing that matters once in a bus's life.
func (b *Bus) wouldAwaitItself(ctx context.Context) bool {
	if _, limited := ctx.Deadline(); limited || ctx.Err() != nil {
		return false
	}
	return b.isInside(ctx) || calledBack()
}

// calledBack says whether this package has called the code that has called into it again.
func calledBack() bool {
	pcs := make([]uintptr, 64)
	n := runtime.Callers(1, pcs)
	for ; n == len(pcs); n = runtime.Callers(1, pcs) {
		pcs = make([]uintptr, 4*n)
	}
	prefix, left := reflect.TypeFor[Bus]().PkgPath()+".", false
	for frames, more := runtime.CallersFrames(pcs[:n]), n > 0; more; {
		var f runtime.Frame
		f, more = frames.Next()
		ours := strings.HasPrefix(f.Function, prefix)
		if ours && left {
			return true
		}
		left = left || !ours
	}
	return false
}
