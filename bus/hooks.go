package bus

import (
	"log/slog"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/clock"
	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/reason"
)

// Hooks are functions that the bus calls when something happens. Every field is optional. No
// lock is held during a call, and a panic or runtime.Goexit in a hook is recovered and counted.
// Each hook runs on its own goroutine, and the bus waits for it.
//
// If a hook publishes and has to wait, the other stages of its shard keep running, as they do
// when a handler waits (but not with Config.Pin). Unlike a handler's wait, this one is limited
// only by the context of the publish.
type Hooks struct {
	// Drop receives the envelopes that ended Dropped, in batches. One goroutine of the bus
	// makes all these calls in turn. The slice is valid only during the call. While a call is
	// in progress, up to 65,536 drops are kept for the next one; any more are not reported, see
	// Stats.DropsUntold. Their payloads stay in memory meanwhile, whatever the Capacity, so keep
	// the hook short. If a publish to a topic ends Dropped because copies were dropped, Drop
	// gets those copies.
	Drop func([]DropInfo)
	// DeadLetter is called for every dead letter, before its Result is delivered.
	//
	// The hook should not wait without a time limit for either of these stages:
	//
	//   - The stage in which the envelope's lease, hop or delay has run out; for a hop, the
	//     stage that it was leaving. Once the hook or the Journal holds up 1,024 such envelopes
	//     of a stage, each further one takes a place there until the call returns.
	//   - The stage that a failed hop comes from. A change of its shards or Concurrency stops
	//     it until the hook returns.
	DeadLetter func(LetterInfo)
	// Panic is called after a handler, callback or hook panicked, or other code that the bus
	// calls; see [PanicInfo]. For a shedder's policy nothing waits for the call, not even
	// Shutdown, and further panics of that policy during the call are only counted, in
	// [Stage.ShedderState].
	Panic func(PanicInfo)
	// State is called after the bus or a stage has changed state, before the call that made the
	// change returns. There are exceptions to that wait. Once its context and its other waits
	// have ended, Shutdown waits a second more for the hook, as Close does. A topic that has
	// detached a subscriber does not wait, nor does a shard that could not be pinned. Run can
	// shut the bus down while the call for "started" is still in progress. A Shutdown or Close
	// from elsewhere does not wait for that call either, so "started" may then arrive after
	// "draining" or "closed".
	//
	// If a pause or a suspension begins or ends, or the kill switch changes, while the hook is
	// told of an earlier such change, it may be told of the newer one several times, so that its
	// last call shows what holds. The call that made the earlier change waits for that too, and
	// for as long as others keep overtaking it.
	// "stalled" and "unstalled" wait for the previous such call about their stage and shard.
	//
	// Keep the hook short if changes are made through package tune: further changes of settings
	// wait for it, and so do further changes of holds. The kill switch does not wait, except
	// for a second for the call that reports its own last change. During the call for "tuned"
	// the setting is already in force, but package tune shows it, records it and starts its
	// lease only afterwards.
	State func(StateInfo)
}

// Join returns hooks that call those of h and then those of next, even if the first one panics.
// Both get the same slice of drops.
func (h Hooks) Join(next Hooks) Hooks {
	return Hooks{
		Drop: both(h.Drop, next.Drop), DeadLetter: both(h.DeadLetter, next.DeadLetter),
		Panic: both(h.Panic, next.Panic), State: both(h.State, next.State),
	}
}

// both is nil if both are: a hook that is set has its costs.
func both[T any](first, second func(T)) func(T) {
	switch {
	case first == nil:
		return second
	case second == nil:
		return first
	}
	return func(info T) {
		defer second(info)
		first(info)
	}
}

// DropInfo describes an envelope that was dropped.
type DropInfo struct {
	// Stage is the stage that the envelope's slip and key apply to. For a hop that was waiting
	// for room this is the next stage, unlike in the Result and the statistics.
	Stage    string
	Reason   reason.Reason
	Err      error    // the handler's last error, if it caused the drop, such as a Discard
	Envelope Envelope // as it was; the payload is shared
}

// LetterInfo describes a dead letter.
type LetterInfo struct {
	Stage  string // the stage at which to resume it
	Reason reason.Reason
	ID     uint64
	TextID string
	Err    error
	To     string // the dead-letter stage, or "" for the store
}

// PanicInfo describes a panic that the bus has recovered.
type PanicInfo struct {
	Stage string
	// Where is "handler", "callback", "hook", "admission", "journal", "tracer", "shedder",
	// "local", "pin", "clone", "size" or "error".
	Where string
	ID    uint64
	Err   *PanicError
}

// StateInfo describes a change of state.
type StateInfo struct {
	Stage string // "" is the bus
	// State is "started", "paused", "resumed", "suspended", "draining", "closed", "tuned",
	// "window clamped", "detached", "stalled", "unstalled", "shards fixed", "unpinned",
	// "shedding on" or "shedding off".
	State string
	// By is who caused it. For "resumed" it is the holder of the last hold, even if that ran out
	// or somebody else has lifted it.
	By  string
	Why string
}

// contain calls f and turns a panic into a report; a Goexit ends the goroutine
// as it should, after the report.
func (b *Bus) contain(where, stage string, id uint64, f func()) {
	b.catch(f, func(err *PanicError) { b.reportPanic(PanicInfo{Stage: stage, Where: where, ID: id, Err: err}) })
}

// catch calls f, and tell if that ends by a panic or a Goexit, which it counts.
func (b *Bus) catch(f func(), tell func(*PanicError)) {
	ended := false
	defer func() {
		if !ended {
			tell(b.caught(recover()))
		}
	}()
	f()
	ended = true
}

// caught counts a panic with that value; nil is a Goexit.
func (b *Bus) caught(value any) *PanicError {
	b.panics.Add(1)
	return &PanicError{Value: value, Stack: debug.Stack()}
}

// containLocked is contain for who holds b.mu, and calls reportKept when it has no lock any more.
func (b *Bus) containLocked(where, stage string, f func()) {
	b.catch(f, func(err *PanicError) { b.mu.kept = append(b.mu.kept, PanicInfo{Stage: stage, Where: where, Err: err}) })
}

func (b *Bus) reportKept() {
	b.mu.Lock()
	kept := b.mu.kept
	b.mu.kept = nil
	b.mu.Unlock()
	for _, info := range kept {
		b.reportPanic(info)
	}
}

// aside calls f on a goroutine of its own and waits for it, so that a Goexit
// in f ends nothing of the bus.
func aside(f func()) {
	if faults.On(faults.HookInline) {
		f()
		return
	}
	done := make(chan struct{})
	go func() { // ends with f
		defer close(done)
		f()
	}()
	<-done
}

// survive calls f aside and counts a panic or a Goexit without telling anybody: it is for what
// tells of panics.
func (b *Bus) survive(f func()) {
	b.hook(func() {
		ended := false
		defer func() {
			_ = recover()
			if !ended && (!faults.Enabled || !faults.On(faults.PanicUncounted)) {
				b.panics.Add(1)
			}
		}()
		f()
		ended = true
	})
}

// reportPanic tells the logger and the panic hook, and survives their panics.
func (b *Bus) reportPanic(info PanicInfo) {
	b.survive(func() { b.logPanic(info) })
	if f := b.cfg.Hooks.Panic; f != nil {
		b.survive(func() { f(info) })
	}
}

// policyPanicked returns what reports the panics of the policy of a stage's shedder. That has its lock held, and
// may be asked at each publish: so one goroutine reports, and what comes meanwhile is left out.
func (b *Bus) policyPanicked(stage string) func(value any) {
	var reporting atomic.Bool
	return func(value any) {
		if reporting.Swap(true) {
			return
		}
		info := PanicInfo{Stage: stage, Where: "shedder", Err: &PanicError{Value: value, Stack: debug.Stack()}}
		go func() { // ends with the report
			defer reporting.Store(false)
			b.reportPanic(info)
		}()
	}
}

// logLimit thins out log lines: one a second.
type logLimit struct {
	last    atomic.Int64 // bus clock of the last line
	leftOut atomic.Uint64
}

// pass says whether a line may be written now, and how many were left out since
// the last one.
func (l *logLimit) pass(now int64) (leftOut uint64, ok bool) {
	last := l.last.Load()
	if last != 0 && now-last < int64(time.Second) || !l.last.CompareAndSwap(last, now) {
		l.leftOut.Add(1)
		return 0, false
	}
	return l.leftOut.Swap(0), true
}

// logPanic writes at most one line a second and stage, with the number of
// those left out since the last one. Exact numbers are in the statistics.
func (b *Bus) logPanic(info PanicInfo) {
	limit := &b.panicLog
	if s := b.lookup(info.Stage); s != nil {
		limit = &s.panicLog
	}
	leftOut, ok := limit.pass(b.clock.Now())
	if !ok {
		return
	}
	b.cfg.Logger.LogAttrs(b.root, slog.LevelError, "panic contained",
		slog.String(keyBus, b.cfg.Name), slog.String(keyStage, info.Stage),
		slog.String(keyWhere, info.Where), slog.Any(keyError, info.Err), slog.String(keyStack, string(info.Err.Stack)),
		slog.Uint64(keyLeftOut, leftOut))
}

// States that more than one place names.
const (
	stateTuned    = "tuned"
	stateClamped  = "window clamped"
	stateDetached = "detached"
)

func (b *Bus) firePanic(info PanicInfo) { b.reportPanic(info) }

func (b *Bus) fireState(info StateInfo) { b.fireChange(matterOf(&info), info) }

// fireChange is fireState for a change of that matter, see changeLog.
func (b *Bus) fireChange(what string, info StateInfo) {
	b.survive(func() { b.logState(what, info) })
	if f := b.cfg.Hooks.State; f != nil {
		b.hook(func() { b.contain("hook", info.Stage, 0, func() { f(info) }) })
	}
	if all := b.watchers.Load(); all != nil {
		for _, w := range *all {
			b.hook(func() { b.contain("hook", info.Stage, 0, func() { (*w)(info) }) })
		}
	}
}

// fireApart is fireChange for who must not wait for the hooks. A shutdown does.
func (b *Bus) fireApart(what string, info StateInfo) {
	b.untold.Add(1)
	go func() { // ends with the hooks
		defer b.told()
		b.fireChange(what, info)
	}()
}

// changeByTimer calls f, in which a timer tells of changes of state, unless the bus has ended. No call of the
// program waits for these, so the report of "closed" does, unless a hook or handler ends the bus.
func (b *Bus) changeByTimer(f func()) {
	b.mu.Lock()
	if b.mu.report != nil {
		b.mu.Unlock()
		return
	}
	b.byTimers.Add(1)
	b.mu.Unlock()
	defer b.byTimers.Done()
	f()
}

// awaitChangesByTimers waits for those that are under way, but only for settleTime: their hooks may be
// waiting for the end of the bus.
func (b *Bus) awaitChangesByTimers() {
	done := make(chan struct{})
	go func() { // ends with the hooks
		defer close(done)
		b.byTimers.Wait()
	}()
	limit := clock.NewTimer(settleTime)
	defer limit.Stop()
	select {
	case <-done:
	case <-limit.C:
	}
}

// WatchStates calls f after every change of state, like [Hooks].State, until stop is called. A
// call that is in progress may end after stop has returned. Use it in code that attaches to an
// existing bus, such as an API that displays it.
func (b *Bus) WatchStates(f func(StateInfo)) (stop func()) {
	if f == nil {
		return func() {}
	}
	w := &f
	b.changeWatchers(func(all []*func(StateInfo)) []*func(StateInfo) { return append(all, w) })
	return func() {
		b.changeWatchers(func(all []*func(StateInfo)) []*func(StateInfo) {
			return slices.DeleteFunc(all, func(o *func(StateInfo)) bool { return o == w })
		})
	}
}

// changeWatchers replaces the list, which is never changed in place.
func (b *Bus) changeWatchers(change func([]*func(StateInfo)) []*func(StateInfo)) {
	for {
		old := b.watchers.Load()
		var next []*func(StateInfo)
		if old != nil {
			next = slices.Clone(*old)
		}
		next = change(next)
		if b.watchers.CompareAndSwap(old, &next) {
			return
		}
	}
}

func (b *Bus) fireLetter(info LetterInfo) {
	b.hook(func() { b.contain("hook", info.Stage, info.ID, func() { b.cfg.Hooks.DeadLetter(info) }) })
}

// Keys of log attributes.
const (
	keyBus   = "bus"
	keyStage = "stage"
	keyWhere = "where"
	keyError = "error"
	keyStack = "stack"
	keyState = "state"
	keyBy    = "by"
	keyWhy   = "why"

	keyEntries = "entries"
	keyLeftOut = "left_out"
)

// dropQueue hands dropped envelopes to the drop hook, in batches, off the
// locks and off the publisher that caused the drop.
type dropQueue struct {
	bus     *Bus
	loop    func()      // run, bound once: go would allocate for that each time
	calling atomic.Bool // the hook has not returned; set with mu held
	mu      struct {
		sync.Mutex
		todo    []DropInfo
		box     *[]DropInfo // in which todo came from dropsPool, and goes back
		telling int         // drops that the hook is being told of
		running bool
		untold  uint64
	}
}

// dropsAtMost bounds the drops that wait for the hook, and what they hold on to.
const dropsAtMost = 1 << 16

// dropsYield is after how many that wait the processor is given away: the hook may wait for this one.
const dropsYield = dropsAtMost / 4

// dropsSpare is for how many a batch is kept however little of it was used.
const dropsSpare = 4096

// dropsPool has batches that were told: to grow one costs more than the drops in it.
var dropsPool = sync.Pool{New: func() any { return new([]DropInfo) }} //nolint:gochecknoglobals // they are empty

// add takes e if there is a hook.
func (q *dropQueue) add(s *Stage, e *Envelope, why reason.Reason, err error) {
	if q.bus.cfg.Hooks.Drop == nil {
		return
	}
	q.mu.Lock()
	for len(q.mu.todo) == dropsAtMost && !q.calling.Load() { // run is about to take them, and waits for nobody
		q.mu.Unlock()
		runtime.Gosched()
		q.mu.Lock()
	}
	if len(q.mu.todo) == dropsAtMost { // running, then
		q.mu.untold++
		q.mu.Unlock()
		return
	}
	if q.mu.todo == nil {
		q.mu.box, _ = dropsPool.Get().(*[]DropInfo)
		q.mu.todo = *q.mu.box
	}
	q.mu.todo = append(q.mu.todo, DropInfo{Stage: s.name, Reason: why, Err: err, Envelope: *e})
	shown := &q.mu.todo[len(q.mu.todo)-1].Envelope
	shown.OnDone, shown.par = nil, nil // they are told by others, and once
	start, yield := !q.mu.running, len(q.mu.todo)%dropsYield == 0
	q.mu.running = true
	q.mu.Unlock()
	if start {
		go q.loop() // ends when there is nothing left to tell
	}
	if yield {
		runtime.Gosched()
	}
}

func (q *dropQueue) run() {
	ended := false
	defer func() {
		if !ended && !faults.On(faults.HookDies) { // the hook called Goexit
			q.calling.Store(false)
			go q.run() // ends as this one would have
		}
	}()
	for {
		q.mu.Lock()
		batch, box := q.mu.todo, q.mu.box
		q.mu.todo, q.mu.box, q.mu.telling = nil, nil, len(batch)
		if len(batch) == 0 {
			q.mu.running = false
			q.mu.Unlock()
			ended = true
			q.bus.settled()
			return
		}
		q.calling.Store(true)
		q.mu.Unlock()
		q.bus.contain("hook", batch[0].Stage, 0, func() { q.bus.cfg.Hooks.Drop(batch) })
		q.calling.Store(false)
		if invariant.Enabled {
			endDropLoans(batch)
		} else if cap(batch) <= max(dropsSpare, 8*len(batch)) { // a trickle does not keep the memory of a burst
			clear(batch)
			*box = batch[:0]
			dropsPool.Put(box)
		}
	}
}

// untold is how many drops the hook was not told of.
func (q *dropQueue) untold() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.untold
}

// left is how many drops the hook has not been told of yet, or is being told of.
func (q *dropQueue) left() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.telling + len(q.mu.todo)
}

// idle says whether the hook has been told everything.
func (q *dropQueue) idle() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !q.mu.running
}
