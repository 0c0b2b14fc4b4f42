package bus

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"time"

	"github.com/sedabus/seda/internal/clock"
	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// Start makes the bus accept publishes and run handlers. It is an error to start a bus twice,
// or after it was shut down.
func (b *Bus) Start() error {
	if err := b.start(); err != nil {
		return err
	}
	b.fireState(StateInfo{State: "started"})
	return nil
}

// start is Start without telling the hooks.
func (b *Bus) start() error {
	b.mu.Lock()
	if !b.phase.CompareAndSwap(stateNew, stateRunning) {
		b.mu.Unlock()
		if b.state() == stateRunning {
			return fmt.Errorf("%w: bus %q was started before", ErrConflict, b.cfg.Name)
		}
		return fmt.Errorf("%w: bus %q cannot be started any more", ErrClosed, b.cfg.Name)
	}
	b.setGates(gateNotStarted, false)
	b.mu.Unlock()
	for _, s := range b.stagesNow() {
		s.mu.Lock()
		s.wakeAllReceiversLocked()
		s.unlockAndStart()
	}
	return nil
}

// Run starts the bus, waits until ctx ends, and shuts the bus down within Config.Grace. It
// returns nil if everything was drained. If a Shutdown or Close from elsewhere ends the bus,
// Run returns too, with the same error.
//
// A publish right after "go b.Run(ctx)" may come before the start and get ErrNotStarted, and
// calling Run after Start is an error. So a program that publishes right away should use Start
// and Shutdown.
func (b *Bus) Run(ctx context.Context) error {
	if ctx == nil {
		return fault("run", "ctx", "nil", "must not be nil")
	}
	if err := b.start(); err != nil {
		return err
	}
	started := make(chan struct{})
	go func() { // ends with the hooks, which must not keep ctx from ending the bus
		defer close(started)
		b.fireState(StateInfo{State: "started"})
	}()
	select {
	case <-ctx.Done():
	case <-b.ended:
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), b.cfg.Grace)
	defer cancel()
	_, err := b.shutdown(grace, started)
	return err
}

// Shutdown stops publishes from outside, wakes every waiter, and lets accepted work finish
// until ctx ends. Hops, retries and publishes from inside the bus continue. Shutdown does not
// wait for a retry, or a publish for later, that is due after ctx's deadline. Unfinished
// envelopes are then abandoned and get that Result. After ctx has ended, Shutdown still waits
// for such last ends to be reported, as [Bus.Close] does: up to a second each for the journal
// and hooks, the callbacks, and the State hook. So it may return three seconds late.
//
// With a ctx that has already ended, Shutdown drains nothing, like Close. So do not pass the
// context that a signal has just cancelled: make a new one with a timeout.
//
// It returns a report. The error matches ErrNotDrained if work was abandoned, or if an
// envelope's end could not be reported in time. Later and concurrent calls return the same
// report. Among concurrent calls the earliest deadline applies to all, and the first ctx that
// ends, or a Close, ends the drain for all. Only the first call waits until the State hook has
// been told "closed".
//
// When called from a handler, hook or callback, Shutdown also waits for its own caller. So if
// ctx has no deadline, Config.Grace is used as one; that applies inside any function called by
// this or another bus. To drain without that wait, call Shutdown on a new goroutine with a new
// context, and return.
func (b *Bus) Shutdown(ctx context.Context) (Report, error) {
	if ctx == nil {
		return Report{}, fault("shutdown", "ctx", "nil", "must not be nil")
	}
	if b.wouldAwaitItself(ctx) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, b.cfg.Grace)
		defer cancel()
	}
	return b.shutdown(ctx, nil)
}

// shutdown tells the hooks of the draining only when started, if there is one, is closed.
func (b *Bus) shutdown(ctx context.Context, started <-chan struct{}) (Report, error) {
	first := b.beginShutdown()
	if ctx.Err() == nil {
		defer b.heldBy(ctx).lendLoop().resume() // what is to be drained may need the caller's shard
	} else {
		b.noTime.Store(true)
	}
	if !first && faults.On(faults.ReportAgain) {
		return Report{}, nil
	}
	b.noteDeadline(ctx)
	if !first {
		select {
		case <-b.ended:
		case <-ctx.Done():
			b.cut() // whoever has the shorter deadline ends it
			<-b.ended
		}
		return b.lastReport()
	}
	began, cuts := b.clock.Now(), ctx.Err() != nil
	b.refuseWaiters()
	told := b.tellDraining(ctx, started)
	why := b.drain(ctx)
	if cuts && !errors.Is(context.Cause(ctx), errClosing) {
		why = whyNoTime
	}
	r := b.conclude(ctx, began, cuts, why)
	b.tellClosed(ctx, told, r.left())
	return b.lastReport()
}

// noteDeadline lets the drain know by when a caller of Shutdown will end it.
func (b *Bus) noteDeadline(ctx context.Context) {
	t, ok := ctx.Deadline()
	if !ok {
		return
	}
	by := b.clock.FromWall(t)
	b.mu.Lock()
	if was := b.cutBy.Load(); was == 0 || by < was {
		b.cutBy.Store(by)
	}
	b.mu.Unlock()
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// tellDraining tells the hooks, and waits for them until ctx ends or the bus is cut: one of
// them may have done that, and waits for the report. told is closed when they have returned.
func (b *Bus) tellDraining(ctx context.Context, started <-chan struct{}) (told chan struct{}) {
	told = make(chan struct{})
	go func() { // ends with the hooks
		defer close(told)
		if started != nil {
			<-started
		}
		b.fireState(StateInfo{State: "draining"})
	}()
	select {
	case <-told:
	case <-ctx.Done():
	case <-b.cutNow:
	}
	return told
}

// tellClosed tells the hooks once they are told of the draining, and waits for them until
// settleTime after ctx has ended.
func (b *Bus) tellClosed(ctx context.Context, draining <-chan struct{}, left string) {
	outside := !calledBack() // else a timer may be waiting for the caller
	told := make(chan struct{})
	go func() { // ends with the hooks
		defer close(told)
		<-draining
		if outside {
			b.awaitChangesByTimers()
		}
		b.journalUse.awaitLine()
		b.changes.flush()
		b.fireState(StateInfo{State: "closed", Why: left})
	}()
	select {
	case <-told:
		return
	case <-ctx.Done():
	}
	limit := clock.NewTimer(settleTime)
	defer limit.Stop()
	select {
	case <-told:
	case <-limit.C:
	}
}

// Close stops the bus at once: accepted work that has not finished is abandoned, and the
// handlers' contexts are cancelled. It returns an error if work was abandoned, or if an
// envelope's end could not be reported in time.
//
// Close does not wait for handlers. It waits up to a second for the journal and the hooks that
// report ends, then up to a second for the callbacks, and then up to a second for the State
// hook. So one that hangs takes no time from the others.
func (b *Bus) Close() error {
	over, cancel := context.WithCancelCause(context.Background())
	cancel(errClosing)
	_, err := b.Shutdown(over)
	return err
}

// errClosing tells the context of Close from one that a caller of Shutdown has let end.
var errClosing = errors.New("bus: Close was called")

// beginShutdown moves to draining; first is true for the caller that does it.
func (b *Bus) beginShutdown() (first bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.state() >= stateDraining {
		return false
	}
	if b.phase.Swap(stateDraining) == stateNew {
		b.setGates(gateNotStarted, false)
	}
	b.setGates(gateClosed, true)
	return true
}

func (b *Bus) lastReport() (Report, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := *b.mu.report
	if !r.Drained {
		return r, fmt.Errorf("%w: bus %q: %s%s", errNotDrained, b.cfg.Name, r.sum(), r.early())
	}
	return r, nil
}

// refuseWaiters answers everyone outside who waits to publish.
func (b *Bus) refuseWaiters() {
	b.wakeKeyWaiters()
	for _, s := range b.stagesNow() {
		s.mu.Lock()
		s.mu.draining = true
		s.revokeLanesLocked()
		s.handBackLocked()
		s.answerOutsideLocked(reason.Closed)
		s.answerPathsLocked(reason.Closed, true)
		s.wakeForRoomLocked()
		s.unlockAndStart()
	}
}

// cut makes a running drain end at once.
func (b *Bus) cut() {
	b.cutOnce.Do(func() { close(b.cutNow) })
}

// drain waits until nothing is pending, or until ctx or hope ends. In the last case it says why it gave up.
func (b *Bus) drain(ctx context.Context) (why string) {
	for !faults.On(faults.DrainGivesUp) {
		pending, hopeless := b.pendingNow()
		if (hopeless || pending == 0) && b.toldAll() {
			if hopeless {
				return whyDueLater
			}
			return ""
		}
		select {
		case <-b.wake:
		case <-ctx.Done():
			return ""
		case <-b.cutNow:
			return ""
		}
	}
	return ""
}

// toldAll says whether the journal, the hooks and the callbacks have been told
// everything and have returned.
func (b *Bus) toldAll() bool {
	return b.untold.Load() <= 0 && b.callbacks.idle() && b.drops.idle()
}

// pendingEverywhere adds up the stages. What hops to a stage that was looked at
// before it was may be missed, so that nothing is believed only if no envelope
// has entered a stage meanwhile. behind is how many only wait for others: publishes
// for their copies, followers for a retry.
func (b *Bus) pendingEverywhere() (pending, behind int, entered uint64) {
	for before, again := uint64(0), false; ; again = true {
		pending, behind, entered = 0, 0, 0
		for _, s := range b.stagesNow() {
			n, out, in := s.pending()
			pending += n
			behind += out
			entered += in
		}
		if pending > 0 || (again && entered == before) {
			return pending, behind, entered
		}
		before = entered
	}
}

// pendingNow counts what is not finished; hopeless says that all of it is due
// after the earliest deadline.
func (b *Bus) pendingNow() (pending int, hopeless bool) {
	pending, behind, entered := b.pendingEverywhere()
	deadline := b.cutBy.Load()
	if pending == 0 || deadline == 0 {
		return pending, false
	}
	late := pending - behind
	if late == 0 || !b.timers.allAfter(deadline, late) || faults.On(faults.WaitsForLate) {
		return pending, false
	}
	still, stillBehind, since := b.pendingEverywhere()
	return pending, still-stillBehind == late && since == entered // else something was missed, whose end is told
}

// conclude abandons what is left and writes the report. cuts says that there was no time to drain.
func (b *Bus) conclude(ctx context.Context, began int64, cuts bool, why string) *Report {
	r := &Report{why: why}
	b.phase.Store(stateClosed)
	b.wakeKeyWaiters()
	for _, s := range b.stagesNow() {
		s.close()
	}
	endedLate := b.abandonAll(r)
	b.dismissCrews()
	b.timers.close()
	b.over.Store(true)
	b.abandonLate()
	b.cancel(errBusClosed)
	b.mu.Lock()
	abandons := len(r.Abandoned)+len(b.mu.givenUp) > 0
	b.mu.Unlock()
	toldAll := b.callbacks.wait(ctx, b.cutNow) || ((cuts || b.noTime.Load() || abandons || endedLate) && b.callbacks.waitBriefly(ctx))
	r.Callbacks, r.calling = b.callbacks.pending(), !toldAll
	if r.calling {
		r.StuckCallback = b.callbacks.current()
	}
	r.Untold = max(0, int(b.untold.Load())) + b.drops.left()
	r.writing = b.inJournal()
	r.Took = time.Duration(b.clock.Now() - began)
	b.ReadStats(&r.Stats)
	r.Drained = r.sum() == "" // also if the last work has ended only after ctx
	b.mu.Lock()
	r.Abandoned = append(r.Abandoned, b.mu.givenUp[:min(len(b.mu.givenUp), maxListed-len(r.Abandoned))]...)
	b.mu.report = r
	close(b.ended)
	b.mu.Unlock()
	return r
}

// inJournal counts the publishes that wait for the journal.
func (b *Bus) inJournal() (n int) {
	if b.cfg.Journal == nil {
		return 0
	}
	for _, s := range b.stagesNow() {
		s.mu.Lock()
		n += s.mu.journaled
		s.mu.Unlock()
	}
	return n
}

// settleTime bounds how long the end waits for what moves at that moment; only
// a hook or a journal that does not return takes so long.
const settleTime = time.Second

// abandonAll gives up everything that is left. What moves at that moment, such
// as an envelope between two stages, is waited for and given up as well, so
// that the account balances. So is a publish in the journal, until its refusal is recorded.
// endedLate says that it has waited with success: the callbacks of what has ended meanwhile have had no time yet.
func (b *Bus) abandonAll(r *Report) (endedLate bool) {
	var limit *time.Timer
	for {
		for _, s := range b.stagesNow() {
			s.abandon(r)
		}
		b.ReadStats(&r.Stats)
		balanced := r.Stats.Pending == 0 && r.Stats.Copies.Pending == 0 && r.Stats.Check() == nil
		if balanced && b.untold.Load() <= 0 && b.drops.idle() && b.inJournal() == 0 {
			return limit != nil
		}
		if limit == nil {
			b.cancel(errBusClosed) // calls need not last through this wait: each is abandoned, so its failure is no nack
			limit = clock.NewTimer(settleTime)
			defer limit.Stop()
		}
		select {
		case <-b.wake:
		case <-limit.C:
			return false
		}
	}
}

// abandonLate gives up what has come to a stage after the end of the bus, because a
// journal or a hook has returned only then: it has a Result as well.
func (b *Bus) abandonLate() {
	if b.late.Add(1) > 1 {
		return // who is at it looks again
	}
	if b.lookForLate() {
		return
	}
	// Each journal write or hook that returns asks for another look. Where there are thousands one does
	// during every look, and the caller, who may be Close, would stay for as long as they take.
	go func() { // ends with a look during which nothing has come
		for done := false; !done; {
			done = b.lookForLate()
		}
	}()
}

// lookForLate is one look at all stages. It reports whether nothing has come meanwhile.
func (b *Bus) lookForLate() (done bool) {
	n := b.late.Load()
	var r Report
	for _, s := range b.stagesNow() {
		s.abandon(&r)
	}
	if len(r.Abandoned) > 0 { // the report may yet be written: it waits for the callbacks
		b.listGivenUp(r.Abandoned...)
	}
	return b.late.CompareAndSwap(n, 0)
}

// close keeps everything from starting and takes unstarted work back.
func (s *Stage) close() {
	s.mu.Lock()
	s.mu.closed = true
	s.revokeLanesLocked()
	s.handBackLocked()
	s.answerWaitersLocked(reason.Closed)
	s.answerPathsLocked(reason.Closed, false)
	s.wakeAllReceiversLocked()
	jobs := s.stopLocked()
	s.unlockAndStart()
	s.runJobsApart(jobs)
}

// abandon gives up everything that the stage still has.
func (s *Stage) abandon(r *Report) {
	var gone []leftover
	take := func(e *Envelope, in bool) {
		if !faults.On(faults.AbandonUncounted) {
			s.endLocked(e, Abandoned, reason.Shutdown)
		}
		gone = append(gone, leftover{at: s, env: *e, inside: in})
		if !in {
			gone[len(gone)-1].env.notDelivered()
		}
	}
	now := s.bus.clock.Now()
	s.mu.Lock()
	m := &s.mu
	s.takeDelayedLocked(take)
	s.drainLocked(func(e *Envelope) { take(e, false) })
	leases := s.abandonInFlightLocked(r, now, take)
	var parked []arrival
	for m.arrivals.Len() > 0 {
		var a arrival
		m.arrivals.Pop(&m.arrPool, &a)
		parked = append(parked, a)
	}
	idle := m.idle
	m.idle = nil
	s.unlockAndStart()
	for _, ex := range idle {
		ex.cancel(nil)
	}
	for i := range parked {
		gone = append(gone, parked[i].abandon(s))
	}
	for i := range min(len(gone), maxListed-len(r.Abandoned)) {
		g := &gone[i]
		r.Abandoned = append(r.Abandoned, AbandonedInfo{Stage: g.at.name, ID: g.env.id, TextID: g.env.TextID(), InFlight: g.inside})
	}
	for _, l := range leases {
		l.cutOff()
	}
	if c := &s.bus.cfg; (c.Journal != nil && len(gone) > 0) || (c.Tracer != nil && len(leases) > 0) {
		go s.tellAbandoned(gone, leases) // ends when these have returned, which abandonAll awaits for a while
		return
	}
	s.tellAbandoned(gone, nil)
}

// takeDelayedLocked takes what waits for its time. What has just fallen due is
// out of the timers and not yet here: it is waited for, and comes to the queue.
func (s *Stage) takeDelayedLocked(take func(*Envelope, bool)) {
	m := &s.mu
	for {
		for _, d := range s.bus.timers.takeOf(s) {
			m.addDelayed(-1)
			if !d.retry {
				m.postponed--
			}
			take(&d.env, false)
		}
		if m.delayed == 0 {
			return
		}
		s.mu.Unlock()
		runtime.Gosched()
		s.mu.Lock()
	}
}

// abandonInFlightLocked gives up what handlers and pull consumers have. It returns the
// consumers' leases.
func (s *Stage) abandonInFlightLocked(r *Report, now int64, take func(*Envelope, bool)) (leases []*Lease) {
	m := &s.mu
	for _, ex := range m.execs {
		if !ex.working || m.topic != nil {
			continue
		}
		w, ok := ex.pinLocked()
		if !ok {
			continue
		}
		if e := ex.handledLocked(w); e != nil {
			r.Stuck = append(r.Stuck, StuckInfo{Stage: s.name, InFlight: ex.describe(e, now)})
			end := e.outline()
			take(&end, true)
		}
		ex.claim.Store(w | claimLost)
	}
	if m.pull == nil {
		return nil
	}
	for id, l := range m.pull.out {
		l.state = leaseLost
		r.Stuck = append(r.Stuck, StuckInfo{Stage: s.name, InFlight: l.describe(now)})
		l.endLocked(now)
		take(&l.given, true)
		delete(m.pull.out, id)
		s.heldLessLocked()
		leases = append(leases, l)
	}
	return leases
}

// abandon gives up a hop, or a copy, that waited for room at s.
func (a *arrival) abandon(s *Stage) leftover {
	at, copied := a.from, a.env.flags&flagCopy != 0
	if copied {
		at = s
		a.env.notDelivered()
	}
	at.mu.Lock()
	if copied {
		at.cameLocked(a.from, EdgeCopy, 1)
	} else {
		at.leaveParkedLocked(s, 1)
	}
	if !faults.On(faults.AbandonUncounted) {
		at.endLocked(&a.env, Abandoned, reason.Shutdown)
	}
	at.unlockAndStart()
	if copied {
		a.from.addLagging(s, -1)
	}
	return leftover{at: at, next: s, env: a.env}
}

// ErrNotDrained is matched by the error of a Shutdown, Close or Run that had
// to abandon something.
var ErrNotDrained = errNotDrained
