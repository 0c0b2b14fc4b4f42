package bus

import (
	"context"
	"sync"
	"sync/atomic"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/goroutine"
)

// A handler that waits in the bus keeps what others may need to end that wait. Its context tells who it is, but
// it often calls code that has none, or an own one. So the bus also knows the goroutines on which it runs handlers.
// Only waits ask: what is let in during a pause or a shutdown goes by the context alone.

// worker is such a goroutine, or that of a hook for which one waits. Others only tell it that they run.
type worker struct {
	id        goroutine.ID
	ex        *executor      // that stands while it does; nil is none
	woken     sync.WaitGroup // who was woken by it and has not run yet, see handOffLocked and unlockAndHandOff
	overdueAt int64          // bus clock at which it waits for the executors among them
	unrun     atomic.Int32   // how many these are
	inBus     atomic.Int32   // how many others are at work outside their handlers, see yieldToPreempted
	steps     atomic.Uint32  // counts the changes of that
	stepsSeen uint32         // when it last looked
	yieldAt   int64          // bus clock from which they stand still
	starter   *worker        // that is told so of this one
	woke      bool           // it has added publishers since it last waited for them
	handles   bool           // it calls the handler of ex
	wasSlow   bool           // it has called a slow one in this turn, see letArrive
	_         [53]byte       // the next one is another processor's
}

// enrol makes the caller a worker, until it calls discharge.
func (b *Bus) enrol() *worker {
	w := &worker{id: goroutine.Current()}
	b.workers.Store(w.id, w)
	return w
}

func (b *Bus) discharge(w *worker) { b.workers.Delete(w.id) }

// worker returns the caller's, or nil.
func (b *Bus) worker() *worker {
	known, _ := b.workers.Load(goroutine.Current())
	w, _ := known.(*worker)
	return w
}

// hook is aside for what may publish: if that has to wait, it is known which executor waits with it.
func (b *Bus) hook(f func()) {
	by := b.worker()
	if by == nil || faults.On(faults.HookInline) {
		aside(f)
		return
	}
	ex := by.ex
	aside(func() {
		w := b.enrol()
		defer b.discharge(w)
		w.ex = ex
		f()
	})
}

// heldBy returns the executor that stands while the caller waits with ctx, or nil.
func (b *Bus) heldBy(ctx context.Context) *executor {
	held, _ := b.whoWaits(ctx)
	return held
}

// heldByCaller is heldBy for a wait that has no context.
func (b *Bus) heldByCaller() *executor {
	if w := b.worker(); w != nil {
		return w.ex
	}
	return nil
}

// whoWaits is heldBy, and the executor whose handler the caller is, or nil.
func (b *Bus) whoWaits(ctx context.Context) (held, handler *executor) {
	w := b.worker()
	if w != nil && w.handles {
		return w.ex, w.ex
	}
	if handler = b.executorOf(ctx); w != nil {
		return w.ex, handler
	}
	return handler, handler
}

// executorOf returns the one of the bus from whose context ctx is derived, or nil.
func (b *Bus) executorOf(ctx context.Context) *executor {
	if ex, ok := ownValue(ctx, executorKey{}).(*executor); ok && ex.stage.bus == b {
		return ex
	}
	return nil
}

// waitsInside says whether the HopTimeout bounds a wait of the caller with ctx.
func (b *Bus) waitsInside(ctx context.Context) bool {
	_, handler := b.whoWaits(ctx)
	return handler != nil || b.isInside(ctx)
}
