package bus

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/internal/layout"
)

// Local is state that the handlers of one stage use without a lock. There is one value per
// shard, or a single value on a bus without shards. Set its fields, then call Attach. While the
// stage's handlers can run, only they may use it, and only during their call.
//
// Every Tune of the bus and its stages waits, without a time limit, for a New or Move that is
// in progress.
type Local[T any] struct {
	// New creates the value of a shard. If it is nil, the zero value is used.
	New func() T
	// Move transfers state when keys change shards. If it is nil, such changes are refused with
	// ErrConflict. It is called once for each shard that may lose keys, before any envelope of
	// those keys is handled. No handler of the stage runs meanwhile. It must not call the bus.
	//
	// Move should move each entry of from to the value that to returns for the entry's key,
	// which may be from itself. to("") is the value for state that belongs to no key; with an
	// Order, it is that of the shard that handles envelopes without a key. State left in from
	// stays there even if that shard is removed: All still yields it, and handlers get it again
	// when the shard comes back.
	//
	// A panic in Move is recovered and reported to Hooks.Panic, and the change goes on with the
	// values as Move left them.
	Move func(from *T, to func(key string) *T)

	stage  *Stage
	values []*T // by shard; changed while no handler of the stage runs
}

// Attach gives s one value per shard. Call it before the stage starts handlers that use the
// Local. A Local belongs to one stage permanently: a second Attach returns ErrConflict.
//
// The stage's handlers must run one at a time on each shard. So Attach returns ErrConflict for
// the following stages, as does a later change that would turn s into one:
//
//   - a stage with Pull or PubSub;
//   - a Blocking stage on a bus with shards;
//   - a stage whose Concurrency is above the number of shards (above 1 without shards), unless
//     it is InOrder.
//
// A change that moves keys tries to stop the stage between calls, for about the HopTimeout.
// After that it is refused with an ErrConflict that names the shard that did not finish, and
// nothing is changed. The stage goes on between the tries, so under a backlog the HopTimeout
// should be well over twice the longest call. The last try may end 0.2 s late, and later by
// about one call for each further stage with a Local, since they stop one after the other.
//
// So a handler of s cannot make such a change, and should not wait for a handler that makes
// one. A bus also makes one change at a time: if a handler calls any Tune while such a change
// is waiting for that handler, it blocks until the change is refused. Let it call Tune on a
// goroutine that it does not wait for.
func (l *Local[T]) Attach(s *Stage) error {
	if s == nil {
		return fault("local", "stage", "nil", "must not be nil")
	}
	s.bus.tuning.Lock()
	defer s.bus.tuning.Unlock()
	if l.stage != nil {
		return fmt.Errorf("%w: this Local is attached to %s already", ErrConflict, l.stage.where())
	}
	now := s.Config()
	if err := s.serial(&now, s.bus.Shards()); err != nil {
		return err
	}
	l.stage = s
	l.grow(max(1, len(s.parts())))
	s.locals = append(s.locals, l)
	s.hasLocal.Store(true)
	return nil
}

// Get returns the value of the shard that the handler runs on. ctx must be the handler's
// context or derived from it. With any other context, such as that of another stage's handler,
// Get returns nil.
//
// It also returns nil after the handler has returned, unless the stage is in a later call by
// then, since calls share their contexts. So keep neither ctx nor the value for use after the
// call.
func (l *Local[T]) Get(ctx context.Context) *T {
	if ctx == nil {
		return nil
	}
	ex, ok := ctx.Value(executorKey{}).(*executor)
	switch {
	case !ok, l.stage == nil, !ex.inCall():
		return nil
	case ex.stage == l.stage:
		return l.values[0]
	case ex.stage.whole == l.stage:
		return l.values[ex.shard().index]
	default:
		return nil
	}
}

// All calls yield with the value of each shard, including removed shards, until yield returns
// false.
//
// Use it only while no handler of the stage can run, such as after a shutdown whose [Report]
// lists none of them as Stuck. Neither Shutdown nor Close waits for stuck handlers, and they
// may still write to their values. All waits for a change that is in progress, so New and Move
// must not call it.
func (l *Local[T]) All(yield func(shard int, v *T) bool) {
	if l.stage == nil || yield == nil {
		return
	}
	l.stage.bus.tuning.Lock()
	values := l.values
	l.stage.bus.tuning.Unlock()
	for i, v := range values {
		if !yield(i, v) {
			return
		}
	}
}

// Of returns the value that the handlers of a key get, like the function to of Move; it returns
// nil before Attach. Use it before Start to restore state that was saved with [Local.All], even
// with a different number of shards. It may be called whenever All may. A later change of
// shards calls Move for the restored state as usual.
func (l *Local[T]) Of(key string) *T {
	if l.stage == nil {
		return nil
	}
	l.stage.bus.tuning.Lock()
	defer l.stage.bus.tuning.Unlock()
	place := l.stage.place.Load()
	if place == nil {
		return l.values[0]
	}
	return l.ofKey(place, key, place.at(0))
}

// ofKey is the value of a key's shard, or that of the part rest for what belongs to no key.
func (l *Local[T]) ofKey(place *placement, key string, rest *Stage) *T {
	if key == "" && !place.empty {
		return l.values[rest.home.index]
	}
	return l.values[place.ofKey(key).home.index]
}

func (l *Local[T]) grow(n int) {
	for len(l.values) < n {
		v := new(T)
		if l.New != nil {
			l.call(func() { *v = l.New() })
		}
		l.values = append(l.values, v)
	}
}

// call calls what the user has made. A Goexit there must not end who holds the bus's
// locks or has stopped the stage. The caller holds bus.tuning, so that the hook is told afterwards.
func (l *Local[T]) call(f func()) {
	b := l.stage.bus
	aside(func() {
		b.catch(f, func(err *PanicError) {
			b.tuning.afterwards(func() { b.reportPanic(PanicInfo{Stage: l.stage.name, Where: "local", Err: err}) })
		})
	})
}

func (l *Local[T]) movable() bool { return l.Move != nil }

func (l *Local[T]) move(from, to *placement) {
	l.grow(len(to.parts))
	for _, p := range from.parts {
		if !from.hasHome(p) {
			continue
		}
		v, rest := l.values[p.home.index], p
		if !to.hasHome(p) {
			rest = to.at(p.home.index)
		}
		l.call(func() { l.Move(v, func(key string) *T { return l.ofKey(to, key, rest) }) })
	}
}

// localState is a Local of any type.
type localState interface {
	movable() bool
	move(from, to *placement)
}

// executorKey is the key under which a handler's context names its executor.
type executorKey struct{}

// serial says whether the handlers of s run one at a time on each of n shards with
// these settings.
func (s *Stage) serial(c *StageConfig, n int) error {
	unfit := func(setting string) error {
		return fmt.Errorf("%w: %s cannot have a Local, which is for handlers that run one at a time: it has %s", ErrConflict, s.where(), setting)
	}
	switch {
	case c.Pull:
		return unfit("Pull")
	case c.Delivery == PubSub:
		return unfit("PubSub; attach it to a subscriber")
	case c.Blocking && n > 0:
		return unfit("Blocking")
	case c.Concurrency > max(1, n) && c.Order != InOrder:
		return fmt.Errorf("%w: %s has state without locks, and Concurrency %d is above %s", ErrConflict, s.where(), c.Concurrency, oneEach(n))
	}
	return nil
}

func oneEach(n int) string {
	if n == 0 {
		return "1; more handlers need Config.Shards, or state with a lock in place of the Local"
	}
	return "the number of shards, " + strconv.Itoa(n) + "; give it no more, or 0 to follow the shards"
}

// mayMove says whether the stage's state lets it have its work on other shards.
func (s *Stage) mayMove(c *StageConfig, l *layout.Layout) error {
	if len(s.locals) == 0 {
		return nil
	}
	if err := s.serial(c, l.Shards()); err != nil {
		return err
	}
	if !slices.ContainsFunc(s.locals, func(l localState) bool { return !l.movable() }) {
		return nil
	}
	return fmt.Errorf("%w: %s has state for each shard that cannot move: Local.Move is nil", ErrConflict, s.where())
}

// How long a stage with state stands for a handler that does not return: at first,
// and at most. In between it runs for as long. For those that do return it stands
// as long as they take.
const (
	firstStand = time.Millisecond
	longStand  = 100 * time.Millisecond
	standLook  = 100 * time.Microsecond
)

// standStill stops all handlers of stages with state, which their gates keep stopped
// until the caller opens them. On an error none is stopped.
func standStill(stages ...*Stage) error {
	if len(stages) == 0 {
		return nil
	}
	b := stages[0].bus
	defer b.heldByCaller().lendLoop().resume() // their handlers may wait for it
	began := b.clock.Now()
	var last *executor // who was waited for before, in a call that began at since
	var since int64
	for patience := firstStand; ; {
		busy := standAll(stages, patience)
		if busy == nil {
			return nil
		}
		if b.state() >= stateClosed {
			return fmt.Errorf("%w: bus %q cannot be changed any more", ErrClosed, b.cfg.Name)
		}
		s, now := busy.stage.whole, b.clock.Now()
		d, limit := time.Duration(now-began), s.hopTimeout()
		if d >= limit {
			return fmt.Errorf("%w: %s: a handler on shard %d has not returned, and its state cannot move before; the change has waited %v",
				ErrConflict, s.where(), busy.stage.home.index, d.Round(time.Millisecond))
		}
		pause := min(patience, longStand)
		patience = min(2*patience, longStand)
		if since != 0 && last.busySince() != since { // it has returned: others may take as long
			patience = max(patience, min(time.Duration(now-since), limit-d))
		}
		last, since = busy, busy.busySince()
		<-clock.NewTimer(pause).C
	}
}

// busySince is when ex began what it is at; 0 is nothing.
func (ex *executor) busySince() int64 {
	_, _, start := ex.look()
	return start
}

// standAll stops one stage after the other, or none: then it returns who was still at work, and
// puts that one's stage first, since its handlers may wait for those of the others.
func standAll(stages []*Stage, patience time.Duration) *executor {
	for i, s := range stages {
		if busy := s.stand(patience); busy != nil {
			for _, o := range stages[:i+1] {
				o.openGate()
			}
			copy(stages[1:], stages[:i])
			stages[0] = s
			return busy
		}
	}
	return nil
}

// stand closes the gate, and returns who is still at work when the patience is over, or nil.
func (s *Stage) stand(patience time.Duration) *executor {
	s.gate.Add(1)
	for _, p := range s.parts() {
		p.mu.Lock()
		jobs := p.stopLocked()
		p.unlockAndStart()
		p.runJobsApart(jobs)
	}
	for since := s.bus.clock.Now(); ; {
		busy, waited := s.anyAtWork(), time.Duration(s.bus.clock.Now()-since)
		if busy == nil || waited >= patience {
			return busy
		}
		// A look takes the lock of every part. Fewer of them make a long wait 3 % longer.
		<-clock.NewTimer(max(standLook, min(waited/32, patience-waited))).C
	}
}

// anyAtWork returns somebody who is at work in a part, or nil.
func (s *Stage) anyAtWork() (busy *executor) {
	for _, p := range s.parts() {
		p.mu.Lock()
		if i := slices.IndexFunc(p.mu.execs, func(ex *executor) bool { return ex.working }); i >= 0 {
			busy = p.mu.execs[i]
		}
		p.mu.Unlock()
		if busy != nil {
			break
		}
	}
	return busy
}
