package bus

import (
	"log/slog"
	"sync/atomic"

	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/internal/queue"
)

// journalUse counts the calls of the journal. Nothing else shows one that hangs on an accept: its
// publisher is not accepted, not refused, and has found room.
type journalUse struct {
	running  atomic.Int64
	returned atomic.Uint64
	log      logLimit
	logging  chan struct{} // has a value while a line on an error is being written
}

// journalCall is one call of the journal. It is what aside does, but pooled: there is one for each
// publish and each claim.
type journalCall struct {
	bus     *Bus
	stage   string
	entries []Entry
	answer  chan error
	start   func() // run, bound once: go would allocate for that each time
}

// newJournalCall returns a call with a copy of entries, to which more may be appended.
func (b *Bus) newJournalCall(stage string, entries []Entry) *journalCall {
	j, ok := b.journalCalls.Get().(*journalCall)
	if !ok {
		j = &journalCall{answer: make(chan error, 1)}
		j.start = j.run
	}
	j.bus, j.stage, j.entries = b, stage, append(j.entries, entries...)
	return j
}

// ask makes the call, unless there are no entries, and gives j up. A panic in the journal counts as ErrStore,
// and so does a Goexit, which would else take along what is to be told next.
func (j *journalCall) ask() (err error) {
	if len(j.entries) > 0 {
		use := &j.bus.journalUse
		use.running.Add(1)
		go j.start() // ends with the call
		err = <-j.answer
		use.running.Add(-1) // first: a reading that has it as returned must not have it as running
		use.returned.Add(1)
	}
	if len(j.entries) <= queue.Len { // a trickle does not keep the memory of a burst
		clear(j.entries)
		pool := j.bus.journalCalls
		j.bus, j.entries = nil, j.entries[:0]
		pool.Put(j)
	}
	return err
}

func (j *journalCall) run() {
	entries, err := j.entries, ErrStore
	defer func() { j.answer <- err }()
	if invariant.Enabled {
		var end func()
		entries, end = lendEntries(entries)
		defer end()
	}
	j.bus.contain("journal", j.stage, 0, func() { err = j.bus.cfg.Journal.Append(entries) })
}

// record is ask for what cannot be refused any more.
func (j *journalCall) record() {
	if p := &j.bus.accepting.probe; len(j.entries) > 0 { // never held up, but an accept behind it is not alone
		p.inside.Add(1)
		defer p.leave()
	}
	b, stage, n := j.bus, j.stage, len(j.entries)
	if err := j.ask(); err != nil {
		b.journalFailed(stage, n, err)
	}
}

// journalFailed counts entries that were not recorded, and writes at most one line a second on them: nobody else
// gets that error. No work waits for the line, since what fills the journal's disk may stall the log as well.
func (b *Bus) journalFailed(stage string, entries int, err error) {
	b.journalErrors.Add(uint64(entries))
	use := &b.journalUse
	if silent(b.cfg.Logger) {
		return
	}
	select {
	case use.logging <- struct{}{}:
	default: // or there would be a goroutine for each second of such a stall
		use.log.leftOut.Add(1)
		return
	}
	leftOut, ok := use.log.pass(b.clock.Now())
	if !ok {
		<-use.logging
		return
	}
	go func() { // ends with the line
		defer func() { <-use.logging }()
		b.survive(func() {
			b.cfg.Logger.LogAttrs(b.root, slog.LevelError, "journal failed",
				slog.String(keyBus, b.cfg.Name), slog.String(keyStage, stage),
				slog.Int(keyEntries, entries), slog.Any(keyError, err), slog.Uint64(keyLeftOut, leftOut))
		})
	}()
}

// awaitLine returns when no such line is being written.
func (u *journalUse) awaitLine() {
	u.logging <- struct{}{}
	<-u.logging
}

// record journals something that cannot be refused any more.
func (s *Stage) record(entries []Entry) { s.bus.newJournalCall(s.name, entries).record() }
