package bus

import (
	"cmp"
	"errors"

	"github.com/sedabus/seda/reason"
)

// leftover is an envelope that was counted as abandoned or dropped at a stage.
type leftover struct {
	at     *Stage
	next   *Stage // of a parked hop: the stage that it waited for, whose slip and key it has
	env    Envelope
	inside bool // it was in flight
}

// tellAbandoned tells the tracer, the journal, and those who wait for them.
func (s *Stage) tellAbandoned(gone []leftover, leases []*Lease) {
	for _, l := range leases {
		l.lost()
	}
	s.journalEnds(gone, Abandoned, reason.Shutdown)
	for i := range gone {
		s.bus.finish(&gone[i].env, Result{End: Abandoned, Reason: reason.Shutdown, Stage: gone[i].at.name})
		s.bus.told()
	}
}

// causedByShutdown says whether a handler's error is the refusal of a shutdown that is under way. No
// further attempt would fare better, and nothing is wrong with the envelope.
func (s *Stage) causedByShutdown(err error) (is bool) {
	if s.bus.state() >= stateDraining {
		s.bus.contain("error", s.name, 0, func() { is = errors.Is(err, ErrClosed) })
	}
	return is
}

// abandonedAfter tells of e, which was counted as abandoned for such an error, and notes it for the report.
func (s *Stage) abandonedAfter(e *Envelope, err error) {
	b := s.bus
	s.noteGivenUp(e)
	if b.cfg.Journal != nil {
		s.journalEnd(e, Abandoned, reason.Shutdown)
	}
	b.finish(e, Result{End: Abandoned, Reason: reason.Shutdown, Stage: s.name, Err: err})
	b.told()
}

// noteGivenUp lists e for the report, which the end of the bus does not find in s.
func (s *Stage) noteGivenUp(e *Envelope) {
	s.bus.listGivenUp(AbandonedInfo{Stage: s.name, ID: e.id, TextID: e.TextID()})
}

func (b *Bus) listGivenUp(all ...AbandonedInfo) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.givenUp = append(b.mu.givenUp, all[:min(len(all), maxListed-len(b.mu.givenUp))]...)
}

// droppedAll is dropped for several, of which the journal is told at once.
func (s *Stage) droppedAll(gone []leftover, why reason.Reason) {
	for i := range gone {
		gone[i].env.notDelivered()
	}
	s.journalEnds(gone, Dropped, why)
	for i := range gone {
		gone[i].at.tellDropped(&gone[i].env, why, nil)
	}
}

// journalEnds is journalEnd for several, if there is a journal.
func (s *Stage) journalEnds(gone []leftover, end End, why reason.Reason) {
	if s.bus.cfg.Journal == nil {
		return
	}
	var entries []Entry
	for i := range gone {
		if g := &gone[i]; g.env.flags&flagCopy == 0 {
			entries = append(entries, Entry{Op: OpSettle, Stage: cmp.Or(g.next, g.at).name, Envelope: &g.env, End: end, Reason: why})
		}
	}
	s.record(entries)
}
