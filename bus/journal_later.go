package bus

import (
	"slices"

	"github.com/sedabus/seda/reason"
)

// Some ends come one by one and take no time: of a publish whose copies have failed, and of work that is too late for its
// start. With a call of the journal for each, to get rid of a backlog would take as long as to handle it, and
// all behind it would be late in turn. So a goroutine records as many at once as have gathered.

// failure is such an end.
type failure struct {
	env    Envelope
	result Result
}

// mostUnrecorded is how many may wait for the journal before a topic makes no more copies, and who drops one records it.
const mostUnrecorded = 1024

// recordLaterLocked leaves it to that goroutine to tell of an end which is counted.
func (s *Stage) recordLaterLocked(e *Envelope, r Result) {
	m := &s.mu
	if m.unrecorded = append(m.unrecorded, failure{*e, r}); len(m.unrecorded) == 1 {
		go s.recordFailures() // ends when none is left
	}
}

// dropLaterLocked does so for e, which was too late for its start, and reports whether it has.
// Batch 1 is for a journal to which a batch saves nothing: one goroutine would do the work of all executors.
func (s *Stage) dropLaterLocked(e *Envelope, why reason.Reason) bool {
	if s.bus.cfg.Journal == nil || e.flags&flagCopy != 0 || s.mu.cfg.Batch == 1 || len(s.mu.unrecorded) >= mostUnrecorded {
		return false
	}
	e.notDelivered()
	s.recordLaterLocked(e, Result{End: Dropped, Reason: why})
	return true
}

// recordFailures tells the journal of all that wait, and then gives their Results.
func (s *Stage) recordFailures() {
	m := &s.mu
	s.mu.Lock()
	for len(m.unrecorded) > 0 {
		batch := m.unrecorded
		s.unlockAndStart()
		entries := make([]Entry, len(batch))
		for i := range batch {
			f := &batch[i]
			entries[i] = Entry{Op: OpSettle, Stage: s.name, Envelope: &f.env, End: f.result.End, Reason: f.result.Reason}
			if slices.ContainsFunc(f.result.Copies, isUnfinished) {
				entries[i].End, entries[i].Reason = Abandoned, reason.Shutdown
			}
		}
		s.record(entries)
		for i := range batch {
			s.tellFailure(&batch[i])
		}
		s.mu.Lock()
		if t := m.topic; t != nil {
			t.held = t.held && len(m.unrecorded) < mostUnrecorded
		}
		m.unrecorded = slices.Delete(m.unrecorded, 0, len(batch))
	}
	m.unrecorded = nil
	s.unlockAndStart()
}

// isUnfinished says that a copy was abandoned, or one of its own. Only the record of the publish can bring it back,
// which therefore is that of an abandoned one, also if the Result is DeadLettered by another copy.
func isUnfinished(r Result) bool {
	return r.End == Abandoned || slices.ContainsFunc(r.Copies, isUnfinished)
}

func (s *Stage) tellFailure(f *failure) {
	if f.result.Copies == nil {
		s.tellDropped(&f.env, f.result.Reason, nil)
		return
	}
	s.bus.finish(&f.env, f.result) // the hooks have heard of the copies
	s.bus.told()
}
