package bus

import (
	"context"
	"time"

	"github.com/sedabus/seda/reason"
)

// Journal records accepted envelopes and how they end, so that unfinished work can be delivered
// again after a crash. The bus calls it concurrently, without holding a lock, with batches of
// entries at the boundaries of chunks. The calls for one envelope come one after the other,
// except that its end as Abandoned does not wait for a call in progress.
//
// # Waiting for Append
//
// Give Append its own time limit: no context, pause or shutdown ends the wait for it. A
// publish, even a TryPublish, waits until its accept and any evictions that it causes are
// recorded. A [Result] waits until the end is recorded, even for a Call that is abandoned.
//
// Append may call the bus, but must not wait there for room or a Result without a time limit.
// It holds up the work that it is recording, in sharded mode the whole shard, and unlike a hook
// it lets nothing else run meanwhile. What it publishes is recorded by another call of Append,
// before that publish returns.
//
// In sharded mode the wait for the journal holds up the other stages of the shard, unless the
// stage is Blocking. With Classes, different keys do not share that wait if the stage is
// Blocking or has more handlers than there are shards. docs/sharding.md has figures.
//
// # Batching
//
// Up to 64 envelopes of a [Batch] or a [Stage.PublishBatch] are accepted in one call, as far as
// they find room at once. They are recorded one by one if the bus has a tracer or a shedder, if
// the stage has DropOldest, or if they have an idempotency key and the stage has a DedupWindow.
// With Reject or DropNewest, the part of a batch that exceeds the free places may be refused,
// as without a journal, since the handlers get no time to make room. A publish takes its place
// before the journal is called, so an envelope that it evicted or pushed out stays dropped even
// if the journal refuses the publish.
//
// The ends of a claim are also recorded in one call. The bus saves further calls in two ways:
//
//   - Under a backlog, claims grow until their handlers take as long as the journal, or a
//     millisecond; with keys, only for up to 64 handlers. Shedders and adaptive credit windows
//     leave room for that backlog if deadlines allow it, which adds the time of a few journal
//     calls to the latency. In sharded mode a shedder does not always do so. docs/overload.md
//     has figures.
//   - Envelopes that are dropped at their start because of their deadline are recorded in
//     separate batches, so their ends may be recorded after those of later envelopes.
//
// If batching saves your journal no time, set [StageConfig].Batch to 1, which turns both off.
// Whatever the Batch, publishes that wait to travel on from a topic with several subscribers
// are recorded in one call, and travel on after it. The deliveries of a stage with Pull are
// recorded one by one, even those of one [Stage.ReceiveBatch]; see [Lease].
//
// # Overload
//
// Shedders and adaptive windows allow for the time that recording an accept takes, up to twice
// what it takes when it is the only call. A shedder sets aside at most half of the Capacity for
// that time. If accepts take longer than twice the time of a single call for dozens of times
// their duration while work is being kept out, the bus holds them back for about two such
// durations, six at most, to time a single one.
//
// Both also limit the wait for a journal that is itself the bottleneck, and a shedder counts
// that wait against deadlines.
//
// # Topics
//
// A publish to a topic is recorded as one envelope. Its copies are recorded only if they become
// dead letters: as OpAccept and OpDeadLetter in one call, before the end of the publish. That
// end is recorded as Abandoned if any copy was abandoned, even if another copy has made the
// [Result] DeadLettered.
//
// # Restoring
//
// To restore, publish every envelope that has no recorded end, or ended Abandoned, to the new
// bus in the order of the accepts, as the example does. Ids say nothing about order, and each
// bus assigns the same ids again, so keep its entries apart from those of the previous bus.
// Also note:
//
//   - A restored envelope is published like any other. It may be refused, or evict one that was
//     restored before it, and its attempts are counted from the start. Publishes for later need
//     a place each: with too small a Capacity, Block makes the restore wait until they are due.
//   - A shedder takes a backlog for overload. So restore with [Bus.SetShedding] off, and leave
//     it off until the backlog is worked off. Otherwise restored work may be denied its retries,
//     be pushed out by a higher class, or become dead letters at a stage with ShedInside.
//   - Finish the restore before you take new work, which would overtake it. A crash during the
//     restore leaves work in two journals: restore that of the newer bus first, then what had
//     not been published to it yet. An envelope may be in both; Meta.ID can identify it.
//   - A restored retry starts at once, even one that a handler put off with [RetryAfter]. If you
//     publish it for the Due of its OpDelay instead, later envelopes with its key overtake it.
//     To keep both the wait and the order, pass Due to the handler, for example in a header,
//     and let it return RetryAfter for the time that is left. Retries keep their credits, so
//     give a stage with Credit a fixed Window that holds them all. An adaptive one makes the
//     restore wait for them, and hops to the stage time out meanwhile.
//   - Dead letters are kept in memory only, and OpDeadLetter is an end. For them to outlast the
//     process, keep these entries. Healthy work whose hop has timed out is among them, even in
//     a shutdown that drains. A DeadLetterTo stage accepts them anew, before that end is
//     recorded, but those that it cannot take go to the store.
//   - Entries and slips name stages. If you rename one, translate the name in both, or an
//     envelope is refused with ErrNoStage, or becomes a dead letter that cannot be redriven.
//   - A DedupWindow starts empty and then remembers the restored keys. So remove the
//     idempotency key from envelopes that had arrived by a hop, as a dead letter or by a
//     redrive.
//   - The end of a dropped or dead-lettered envelope, or of a publish that ended at a topic,
//     may be recorded after those of later envelopes with its key. It may then be restored
//     without them. All subscribers get a restored publish, even those that already had it.
//   - An envelope that is abandoned because its handler returned ErrClosed releases its key, so
//     it is restored after later envelopes have ended.
//   - Publishes for later keep their order if they are restored for their Due time. In the
//     example, those that are already due are restored in the order of their accepts. Write an
//     accept and its OpDelay atomically: without the OpDelay the envelope would start at once.
//   - Dead letters that leave the store are not recorded. A purge or an eviction leaves no
//     entry, and a redrive appears only as an accept, with a new id unless it uses KeepID.
//     A shutdown can still refuse that accept, and the letter then stays in the store. So do not
//     forget a letter that you keep at the accept of its redrive: an OpRefuse would lose it.
//     An OpRefuse takes back only that accept. If Append had failed for the OpDeadLetter, the
//     earlier accept with the same id still has no recorded end, and is to be restored.
type Journal interface {
	// Append records entries in order. The slice is valid only during the call.
	//
	// An error refuses the publishes whose OpAccept entries were in the call. For all other
	// entries, even the accept of a letter by a DeadLetterTo stage, it is counted in
	// [Stats].JournalErrors, and goes to [Config].Logger. No entry is repeated or taken back:
	// accepts that were written despite an error get no OpRefuse, and a publish to a topic still
	// ends if the dead letter of a copy could not be recorded.
	Append(entries []Entry) error
}

// Op is what a journal entry records.
type Op uint8

// Ops.
const (
	OpAccept     Op = iota // the envelope is about to be accepted by Stage
	OpRefuse               // it was refused after its accept had been recorded
	OpAdvance              // Stage has acknowledged it; it goes to Next, which is still first in its Slip
	OpSettle               // it ended with End, not as a dead letter; End is DeadLettered if a copy was
	OpDelay                // it waits for Delay at Stage: for a retry or, with its accept, for its start
	OpDeadLetter           // it ended as a dead letter of Stage
)

// String returns the op's name.
func (o Op) String() string {
	return enumName(o, "accept", "refuse", "advance", "settle", "delay", "dead-letter")
}

// Entry is one journal record. Envelope may be read only during the call, and must not be
// written: it may be the bus's own copy, and its Result would then be lost. For an envelope
// that is abandoned while inside a handler, it has no payload, headers or slip.
type Entry struct {
	Op    Op
	Stage string
	Next  string
	// NextKey is, for OpAdvance, the key that the envelope has at Next. For OpAccept and
	// OpDeadLetter it is the key set so far for the next hop. See [Envelope.Rekey].
	NextKey  string
	Envelope *Envelope
	// End and Reason say, for OpSettle and OpDeadLetter, how and why the envelope ended. In
	// other entries they are zero, so End reads Completed there: look at Op first.
	End    End
	Reason reason.Reason
	// Delay is, for OpDelay, how long the envelope waits, counted from shortly before the call.
	Delay time.Duration
	// Due is, for OpDelay, the wall-clock time at which that wait ends. Envelopes that were
	// published for the same time have equal values.
	Due time.Time
}

// acceptOf is the record of e's accept. A Rekey that e brings along is in no Clone, so only this can tell of it.
func acceptOf(stage string, e *Envelope) Entry {
	return Entry{Op: OpAccept, Stage: stage, NextKey: e.nextKey(), Envelope: e}
}

// delayOf is the record that e waits for d from now, a reading of the clock.
func (s *Stage) delayOf(e *Envelope, now int64, d time.Duration) Entry {
	return Entry{Op: OpDelay, Stage: s.name, Envelope: e, Delay: d, Due: s.bus.clock.Calendar(now + int64(d))}
}

// journalAccept asks the journal for e, which is to wait until due first if that is to come.
func (s *Stage) journalAccept(e *Envelope, due int64) error {
	entries := []Entry{acceptOf(s.name, e)}
	if due > 0 {
		if now := s.bus.clock.Now(); due > now {
			entries = append(entries, s.delayOf(e, now, time.Duration(due-now)))
		}
	}
	return s.recordAccepts(entries)
}

// enterJournaled records e before it is accepted: it takes a place, asks the
// journal, and enters.
func (s *Stage) enterJournaled(ctx context.Context, v Envelope, par *parent, asked *asking) error {
	e := &v
	if err := s.reserve(ctx, e, par, asked); err != nil {
		return err
	}
	defer s.bus.settled() // a shutdown waits for it, and perhaps for nothing else
	s.mu.Lock()
	e.id = s.mu.ids.id(s.bus)
	s.mu.Unlock()
	e.forgetDeliveries(0)
	var due int64
	if par != nil && par.later != nil {
		due = par.later.when
	}
	return s.enterRecorded(e, par, s.journalAccept(e, due))
}

// enterRecorded enters e, which has a place and an id, unless err, the journal's answer, or the end of the bus is against it.
func (s *Stage) enterRecorded(e *Envelope, par *parent, err error) error {
	s.mu.Lock()
	if late := s.leaveJournalLocked(e, err); late || err != nil {
		s.releaseAsideLocked(1)
		s.unlockAndStart()
		if late {
			return s.refuse(reason.Closed, nil)
		}
		return s.refuse(reason.Store, err)
	}
	s.mu.forced = e.id
	s.admitLocked(e, par, s.bus.clock.Tick())
	s.mu.forced = 0
	s.unlockAndStart()
	return nil
}

// recordAcceptLocked records an envelope of the bus itself, which holds a
// place, before it is entered with the id that it gets here. s.mu is released
// meanwhile; an error gives the place back.
func (s *Stage) recordAcceptLocked(e *Envelope, due int64) error {
	err := s.askJournalLocked(e, due)
	if err != nil {
		s.releaseLocked(1)
	}
	return err
}

// askJournalLocked is recordAcceptLocked for an envelope without a place.
func (s *Stage) askJournalLocked(e *Envelope, due int64) error {
	if s.bus.cfg.Journal == nil {
		return nil
	}
	if e.id == 0 {
		e.id = s.mu.ids.id(s.bus)
	}
	s.mu.journaled++
	s.mu.Unlock()
	err := s.journalAccept(e, due)
	s.mu.Lock()
	if s.leaveJournalLocked(e, err) {
		return ErrClosed
	}
	return err
}

// leaveJournalLocked ends e's wait for the journal, which has answered err. An accept that is too late for the bus
// is taken back first, with s.mu released: until then the report of the end has to tell of it.
func (s *Stage) leaveJournalLocked(e *Envelope, err error) (late bool) {
	if late = err == nil && s.mu.closed; late {
		s.mu.Unlock()
		s.record([]Entry{{Op: OpRefuse, Stage: s.name, Envelope: e}})
		s.mu.Lock()
	}
	s.mu.journaled--
	return late
}

// reserve takes a place for an envelope that is entered later.
func (s *Stage) reserve(ctx context.Context, e *Envelope, par *parent, asked *asking) error {
	s.mu.Lock()
	if s.shutToLocked(ctx) {
		s.unlockAndStart()
		return s.refuse(reason.Closed, nil)
	}
	if s.mu.emptied {
		s.unlockAndStart()
		s.awaitMove()
		return s.reserve(ctx, e, par, asked)
	}
	s.helpLocked()
	took, open := s.seekLocked(ctx, e, par)
	if !open {
		s.unlockAndStart()
		return s.refuse(reason.Closed, nil)
	}
	if took {
		s.mu.journaled++
		s.unlockAndStart()
		return nil
	}
	switch {
	case (s.mu.cfg.Full == Block || s.mu.desk != nil) && ctx != nil:
		asked.stepAside()
		return s.wait(ctx, e, par, true, nil)
	case s.mu.cfg.Full == DropOldest:
		return s.displaceLocked(ctx, e, func() { s.mu.journaled++ }) // unlocks
	case s.mu.cfg.Full == DropNewest:
		s.unlockAndStart()
		return s.refuse(reason.Newest, nil)
	}
	why := s.fullLocked()
	s.unlockAndStart()
	return s.refuse(why, nil)
}

// journalAcks records what a settled range did.
func (s *Stage) journalAcks(c *chunk, a, b int) {
	j := s.bus.newJournalCall(s.name, nil)
	for i := a; i < b; i++ {
		j.addAck(s, &c.Items[i])
	}
	j.record()
}

// addAck adds what becomes of e, which s has acknowledged, unless it is gone or a copy.
func (j *journalCall) addAck(s *Stage, e *Envelope) {
	switch {
	case e.disp == dispGone || e.flags&flagCopy != 0:
	case e.Slip.route == nil:
		j.entries = append(j.entries, Entry{Op: OpSettle, Stage: s.name, Envelope: e, End: Completed})
	default:
		j.entries = append(j.entries, Entry{Op: OpAdvance, Stage: s.name, Next: e.Slip.next(), NextKey: e.nextKey(), Envelope: e})
	}
}

// telling notes that code of a user, which may take its time, is about to be told of
// envelopes that have left their handlers, with 1, or that it has been, with -1.
func (s *Stage) telling(n int) {
	s.mu.Lock()
	s.mu.telling += n
	s.mu.Unlock()
}

// tellsOfEnds says whether who ends an envelope may have to wait for a user: for the journal or the DeadLetter hook.
func (b *Bus) tellsOfEnds() bool { return b.cfg.Journal != nil || b.cfg.Hooks.DeadLetter != nil }

// forJournal returns a copy of e, which would else be on the heap also where there is no journal.
func forJournal(e *Envelope) *Envelope { return new(*e) }

// journalEnd records an end other than completion and dead letter.
func (s *Stage) journalEnd(e *Envelope, end End, why reason.Reason) {
	if e.flags&flagCopy == 0 {
		s.record([]Entry{{Op: OpSettle, Stage: s.name, Envelope: forJournal(e), End: end, Reason: why}})
	}
}

// journalLetter records that e has become a dead letter. The journal has not heard of a copy before.
func (s *Stage) journalLetter(e *Envelope, c letterCause) {
	shown := forJournal(e)
	entries := []Entry{
		acceptOf(c.stage, shown),
		{Op: OpDeadLetter, Stage: c.stage, NextKey: shown.nextKey(), Envelope: shown, End: DeadLettered, Reason: c.why},
	}
	if e.flags&flagCopy == 0 {
		entries = entries[1:]
	}
	s.record(entries)
}

// journalDelayLocked records that e is to wait d for a retry, and returns what is left of that. It
// comes before e is in the timers, or later records could overtake it. s.mu is released meanwhile.
func (s *Stage) journalDelayLocked(e *Envelope, d time.Duration) (left time.Duration) {
	if e.flags&flagCopy != 0 {
		return d
	}
	began := s.bus.clock.Now()
	s.mu.telling++
	s.unlockAndStart()
	s.record([]Entry{s.delayOf(forJournal(e), began, d)})
	s.mu.Lock()
	s.mu.telling--
	return d - time.Duration(s.bus.clock.Now()-began)
}

// Tracer observes publishes and deliveries. They wait for its methods whatever their contexts,
// and so does Receive.
type Tracer interface {
	// Publish is called before e is admitted, with the publisher's context, or an empty one if
	// there is none. It may set headers, and must not change anything else.
	Publish(ctx context.Context, stage string, e *Envelope)
	// Handle is called before each handler call, and when a pull consumer gets a delivery.
	// waited is the time since e entered the stage, or since it became due if it was published
	// for later. For a retry it includes the earlier attempts and the delays between them.
	//
	// The returned context goes to the handler, or is returned by Lease.Context; nil means ctx.
	// It must be derived from ctx. Otherwise no time limit or cancellation ends it, and
	// [Local.Get] finds nothing with it.
	//
	// done may be nil. It is called with the handler's error, or with an error from the bus if
	// the handler panics. For a lease it gets nil on Ack, and otherwise an error that says how
	// the lease ended.
	//
	// Handle and done may set headers, which travel on and are kept for a retry and in a dead
	// letter. If Handle calls runtime.Goexit, the handler is not called, and the Goexit counts
	// as the handler's own.
	Handle(ctx context.Context, stage string, e *Envelope, waited time.Duration) (_ context.Context, done func(error))
}

func (s *Stage) tracePublish(ctx context.Context, e Envelope, asked *asking) Envelope {
	if ctx == nil {
		ctx = s.bus.root //nolint:contextcheck // TryPublish has none
	}
	returned := false
	defer func() {
		if !returned { // the tracer has called runtime.Goexit
			asked.settle(s.bus, false)
		}
	}()
	s.bus.contain("tracer", s.name, 0, func() { s.bus.cfg.Tracer.Publish(ctx, s.name, &e) })
	returned = true
	return e
}

// traced wraps h for the bus's tracer.
func (s *Stage) traced(h Handler) Handler {
	if s.bus.cfg.Tracer == nil {
		return h
	}
	return func(ctx context.Context, e *Envelope) (err error) {
		inner, done := s.beginSpan(ctx, e, time.Duration(max(0, s.bus.clock.Tick()-e.entered)))
		err = errNotReturned
		defer func() { s.endCallSpan(ctx, done, err) }()
		err = h(inner, e)
		return err
	}
}

// endCallSpan is endSpan for a handler call with ctx. If done ends the goroutine err cannot
// be returned, and is left with the executor: a goroutine for each call would cost too much.
func (s *Stage) endCallSpan(ctx context.Context, done func(error), err error) {
	returned := false
	defer func() {
		if returned || err == errNotReturned { //nolint:errorlint // the bus's own, never wrapped
			return
		}
		if ex := s.bus.executorOf(ctx); ex != nil {
			ex.answer = new(err)
		}
	}()
	s.endSpan(done, err)
	returned = true
}

// beginSpan tells the tracer of a delivery. inner is never nil; done is for endSpan.
func (s *Stage) beginSpan(ctx context.Context, e *Envelope, waited time.Duration) (inner context.Context, done func(error)) {
	s.bus.contain("tracer", s.name, 0, func() { inner, done = s.bus.cfg.Tracer.Handle(ctx, s.name, e, waited) }) //nolint:fatcontext // once a delivery
	if inner == nil {
		inner = ctx
	}
	return inner, done
}

func (s *Stage) endSpan(done func(error), err error) {
	if done != nil {
		s.bus.contain("tracer", s.name, 0, func() { done(err) })
	}
}

// errNotReturned is what a tracer is told of a handler that panicked or called
// Goexit.
var errNotReturned error = notReturnedError{}

type notReturnedError struct{}

func (notReturnedError) Error() string { return "bus: the handler panicked or called runtime.Goexit" }

// ErrorType is for tracers, like that of outcome.
func (notReturnedError) ErrorType() string { return "panic" }
