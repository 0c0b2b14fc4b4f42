package bus

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/dedup"
	"github.com/sedabus/seda/internal/shrink"
	"github.com/sedabus/seda/internal/spin"
	"github.com/sedabus/seda/reason"
)

// keyWindow is what a stage knows of idempotency keys.
//
// A key is remembered when its envelope has been accepted, and not before: who is
// told of a duplicate relies on the other one, which may still give up while it waits
// for room. So a second publish of the key waits until that is known.
type keyWindow struct {
	mu       spin.Mutex // a leaf
	entering atomic.Int32
	accepted *dedup.Window
	busy     map[string]chan struct{} // being published; closed at the end or by wake, nil while nobody waits
	peak     shrink.Peak              // of busy
	refusal  variant                  // for a busy key
}

func newKeyWindow(n int) *keyWindow {
	return &keyWindow{accepted: dedup.New(n), busy: map[string]chan struct{}{}}
}

func nothing() {}

// takeKey looks the idempotency key of e up. Without an error the publish has it to
// itself until keyWindow.end, and goes on with rest, which knows how long it has waited.
// at is where it is to enter: s, or a part of it.
func (s *Stage) takeKey(ctx context.Context, e *Envelope, at *Stage) (rest context.Context, err error) {
	for rest = ctx; ; {
		other, duplicate := s.mu.keys.take(e.Meta.Idempotency) // keys is immutable
		if duplicate {
			return nil, s.refuse(reason.Duplicate, nil)
		}
		if other == nil {
			return rest, nil
		}
		if err := at.checkBus(ctx, e); err != nil { // after take: who shuts the bus later wakes it
			return nil, err
		}
		at.mu.Lock()
		full, limit := at.fullLocked(), at.mu.cfg.HopTimeout
		at.mu.Unlock()
		if ctx == nil {
			return nil, s.refuseBusyKey(full, nil)
		}
		if limit = insideLimit(rest, limit); !s.bus.waitsInside(ctx) {
			limit = 0
		}
		began := s.bus.clock.Now()
		if why, cause := s.awaitOther(ctx, e, other, limit, full); why != reason.None {
			return nil, s.refuseBusyKey(why, cause)
		}
		rest = s.bus.waitedSince(rest, began) //nolint:fatcontext // once for each publish that was before it
	}
}

// checkBus refuses e if the bus has been paused or shut since e was checked.
func (s *Stage) checkBus(ctx context.Context, e *Envelope) error {
	if g := gates(s.gates.Load()) & gatesOfBus; g != 0 {
		if why, cause := s.check(ctx, e, g, ctx != nil && s.bus.isInside(ctx)); why != reason.None {
			return s.refuse(why, cause)
		}
	}
	return nil
}

// wakeKeyWaiters lets all who wait for the other publish of their key see that the bus is paused
// or shut: that one may be from inside, or with the journal, and go on.
func (b *Bus) wakeKeyWaiters() {
	for _, s := range b.named() {
		if w := s.mu.keys; w != nil { // immutable
			w.wake()
		}
	}
}

// refuseBusyKey is refuse for a publish that cannot wait, or wait longer, for the other one of its key.
func (s *Stage) refuseBusyKey(why reason.Reason, cause error) error {
	err := s.refuse(why, cause)
	if why == reason.Expired {
		return err
	}
	return s.mu.keys.refusal.of(err, func(e RejectedError) RejectedError {
		e.keyBusy = true
		return e
	})
}

// awaitOther waits for the outcome of the other publish of e's key.
func (s *Stage) awaitOther(ctx context.Context, e *Envelope, other <-chan struct{}, limit time.Duration, full reason.Reason) (reason.Reason, error) {
	stop, timeout := s.waitLimits(ctx, e, limit)
	defer stop()
	defer s.bus.heldBy(ctx).lendLoop().resume()
	select {
	case <-other:
		return reason.None, nil
	case <-ctx.Done():
		return full, overBecause(ctx)
	case <-timeout:
		if e.deadline != 0 && s.bus.expired(e.deadline, s.bus.clock.Now()) {
			return reason.Expired, nil
		}
		return full, nil
	}
}

// take gives the key to the caller, unless it is a duplicate or another publish has it.
func (w *keyWindow) take(key string) (other chan struct{}, duplicate bool) {
	w.mu.LockAmong(&w.entering)
	defer w.mu.Unlock()
	if w.accepted.Has(key) {
		return nil, true
	}
	other, busy := w.busy[key]
	if busy && other == nil {
		other = make(chan struct{})
	}
	w.busy[key] = other
	return other, false
}

// wake lets all who wait look again.
func (w *keyWindow) wake() {
	w.mu.LockAmong(&w.entering)
	defer w.mu.Unlock()
	for key := range w.busy {
		w.wakeLocked(key)
	}
}

// acceptKey lets others know that e, whose publish goes on, has been accepted. That may wait for a hook next.
func (s *Stage) acceptKey(e *Envelope) {
	w := cmp.Or(s.whole, s).mu.keys // immutable
	if w == nil || e.Meta == nil || e.Meta.Idempotency == "" {
		return
	}
	w.mu.LockAmong(&w.entering)
	defer w.mu.Unlock()
	w.accepted.Add(e.Meta.Idempotency)
	w.wakeLocked(e.Meta.Idempotency)
}

func (w *keyWindow) wakeLocked(key string) {
	if others := w.busy[key]; others != nil {
		close(others)
		w.busy[key] = nil
	}
}

// end ends the publish that has the key.
func (w *keyWindow) end(key string, accepted bool) {
	w.mu.LockAmong(&w.entering)
	defer w.mu.Unlock()
	if accepted {
		w.accepted.Add(key)
	}
	w.wakeLocked(key)
	shrink.Delete(&w.busy, key, &w.peak)
}
