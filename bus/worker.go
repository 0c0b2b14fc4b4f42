package bus

import (
	"context"

	"github.com/sedabus/seda/internal/goroutine"
)

// A handler that waits in the bus keeps what others may need to end that wait. Its context tells who it is, but
// it often calls code that has none, or an own one. So the bus also knows the goroutines on which it runs handlers.
// Only waits ask: what is let in during a pause or a shutdown goes by the context alone.

// worker is such a goroutine. Nobody else reads or writes it.
type worker struct {
	id goroutine.ID
	ex *executor // whose handler it calls now; nil is none
	_  [48]byte  // the next one is another processor's
}

// enrol makes the caller a worker, until it calls discharge.
func (b *Bus) enrol() *worker {
	w := &worker{id: goroutine.Current()}
	b.workers.Store(w.id, w)
	return w
}

func (b *Bus) discharge(w *worker) { b.workers.Delete(w.id) }

// handlerOf returns the executor of the bus whose handler is the caller, or else has given it ctx; or nil.
func (b *Bus) handlerOf(ctx context.Context) *executor {
	known, _ := b.workers.Load(goroutine.Current())
	if w, ok := known.(*worker); ok && w.ex != nil {
		return w.ex
	}
	if ex, ok := ownValue(ctx, executorKey{}).(*executor); ok && ex.stage.bus == b {
		return ex
	}
	return nil
}

// waitsInside says whether the HopTimeout bounds a wait of the caller with ctx.
func (b *Bus) waitsInside(ctx context.Context) bool {
	return b.isInside(ctx) || b.handlerOf(ctx) != nil
}
