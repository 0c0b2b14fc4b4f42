package bus

import (
	"context"
	"errors"
	"time"

	"github.com/sedabus/seda/reason"
)

// Journal records accepted work and its ends, for delivery after a crash. It
// is called in batches at the boundaries of chunks, without a lock, and
// concurrently. The calls for one envelope come one after the other, but for its end as
// Abandoned, which waits for no call that is under way.
//
// Up to 64 envelopes of a [Batch] or a [Stage.PublishBatch] are accepted in one call, as far as they find room at once. They
// come one by one in a bus with a tracer or a shedder, to a stage with DropOldest, and with an idempotency key to one with DedupWindow.
// With Reject or DropNewest what a batch has beyond the free places may be refused, as without a journal: the handlers get no time to make room.
// A publish takes its place before the journal is asked: what it has evicted or pushed out for that stays dropped if the journal refuses it.
//
// Give Append a time limit of its own: no context, pause or end of the bus ends the wait for it. A publish, also a TryPublish, waits
// for the record of its accept and of what it evicts, and a [Result], also that of a Call which is abandoned, for the record of its end.
//
// Append may call the bus, but must not wait there without a limit, for room or a Result: it holds up the work that it is told of, on shards
// the whole shard, and unlike a hook lets nobody go on meanwhile. What it publishes is recorded by another call, before that publish returns.
//
// The ends of a claim are one call, too. Under a backlog claims grow until their handlers take as long as the journal, or a millisecond;
// with keys only for up to 64 handlers. Shedders and adaptive windows of credits leave room for that backlog where deadlines allow it, at the price
// of a few calls of the journal in latency; on shards a shedder not always. docs/overload.md has figures.
// Work that is dropped at its start for its deadline is recorded in batches of its own, so that its end may be told after later ones.
// Where each entry takes a time of its own, set [StageConfig].Batch to 1, which turns both off.
// Whatever the Batch, publishes that wait to travel on from several subscribers are recorded in one call, and go on after it.
//
// On shards the wait for the journal holds up the other stages of the shard, unless the stage is Blocking. With Classes, keys do not share
// that wait if the stage is Blocking or has more handlers than there are shards. docs/sharding.md has figures.
//
// Shedders and adaptive windows allow for the time of an accept, up to twice what it takes as the only one. If accepts take longer
// for dozens of times their length while work is kept out, the bus holds them back for about two such times, six at most, to time one alone.
//
// Both bound the wait for a journal that is the bottleneck itself, and a shedder holds it against deadlines.
// A shedder leaves half of Capacity to that time at most.
//
// A publish to a pub/sub stage is recorded as one envelope. Of its copies only those that
// become dead letters are: OpAccept and OpDeadLetter in one call, before the end of the publish.
// That end is Abandoned if any copy was, also where another copy has made its [Result] DeadLettered.
//
// To restore, publish what has no end, or Abandoned, to the next bus in the order of the accepts, as the example does. Ids tell
// no order, and each bus gives the same ones again: keep its entries apart from those of the last. Besides:
//   - That is a publish like any other. It may be refused, or evict what was restored before it; its attempts begin anew.
//   - A DedupWindow begins empty, and then counts what is restored: take the idempotency key off what had come by a hop, as a letter or by a redrive.
//   - What was dropped or given up, and a publish that has ended at a pub/sub stage, may be recorded after later ones of its key, and so
//     come back without them. All subscribers get a restored publish, also those that have had it.
//   - An envelope that is abandoned because its handler has returned ErrClosed holds its key no longer: it comes back after later ones have ended.
//   - Publishes for later keep their order if they are restored for their Due. In the example what has fallen due takes its turn by its accept.
//     Write an accept and its OpDelay as one: without that it would start at once.
//   - Dead letters that leave the store are not recorded: no purge, no eviction, and a redrive only as an accept, of another id unless with KeepID.
type Journal interface {
	// Append records entries in order. An error refuses the publishes that asked
	// for it (OpAccept), and is counted in [Stats].JournalErrors for everything else.
	// Nothing is told twice or taken back: accepts that were written in spite of an error get no OpRefuse, and if the dead
	// letter of a copy could not be recorded, its publish ends all the same.
	// The slice is valid during the call only.
	Append(entries []Entry) error
}

// Op is what a journal entry records.
type Op uint8

// Ops.
const (
	OpAccept     Op = iota // the envelope is about to be accepted by Stage
	OpRefuse               // an accept that was recorded came to nothing
	OpAdvance              // Stage has acknowledged it; Next is where it goes, and still the first of its Slip
	OpSettle               // it ended with End, but not as a dead letter; End is DeadLettered if a copy did
	OpDelay                // it waits for Delay at Stage: for a retry, or, told with its accept, for its start
	OpDeadLetter           // it ended as a dead letter of Stage
)

// String returns the op's name.
func (o Op) String() string {
	return enumName(o, "accept", "refuse", "advance", "settle", "delay", "dead-letter")
}

// Entry is one journal record. Envelope may be read, and during the call only. It must not be written: it may be the
// bus's own, whose Result is lost then. Of one that is abandoned inside a handler it has no payload, headers and slip.
type Entry struct {
	Op       Op
	Stage    string
	Next     string
	NextKey  string // of OpAdvance: the key that it has at Next; of OpAccept: the one that it has so far for its next hop. See [Envelope.Rekey]
	Envelope *Envelope
	End      End
	Reason   reason.Reason
	Delay    time.Duration // of OpDelay: how long it waits, from a moment before the call
	Due      time.Time     // of OpDelay: the end of that by the wall clock; equal for publishes for one time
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
	entries := []Entry{acceptOf(c.stage, shown), {Op: OpDeadLetter, Stage: c.stage, Envelope: shown, Reason: c.why}}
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

// Tracer sees publishes and deliveries. They wait for it, also a Receive, whatever their contexts.
type Tracer interface {
	// Publish is called before e is admitted, with the publisher's context, or an
	// empty one if there is none; it may set headers, and must write nothing else.
	Publish(ctx context.Context, stage string, e *Envelope)
	// Handle is called before a handler call, and when a pull consumer gets a
	// delivery. e has waited since it entered the stage, or was due if it was
	// published for later; on a retry that includes the attempts before and the delays
	// between them. The context goes to the handler, or is what Lease.Context returns; nil is ctx.
	// It must be made of ctx: else no time limit or cancellation ends it, and [Local.Get] finds nothing with it.
	// done, which may be nil, is called with the handler's error, or with an error of
	// its own if the handler panics; for a lease with nil on Ack, and else with an error
	// that says how it ended. Both may set headers: they travel on, and stay for a retry
	// and in a dead letter. A runtime.Goexit in Handle keeps the handler from being called,
	// and counts as one of its own.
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
var errNotReturned = errors.New("bus: the handler did not return")
