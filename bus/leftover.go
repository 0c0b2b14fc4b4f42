package bus

import "github.com/sedabus/seda/reason"

// leftover is an envelope that was counted as abandoned at a stage.
type leftover struct {
	at     *Stage
	env    Envelope
	inside bool // it was in flight
}

// tellAbandoned tells the tracer, the journal, and those who wait for them.
func (s *Stage) tellAbandoned(gone []leftover, leases []*Lease) {
	for _, l := range leases {
		l.lost()
	}
	if s.bus.cfg.Journal != nil {
		var entries []Entry
		for i := range gone {
			if g := &gone[i]; g.env.flags&flagCopy == 0 {
				entries = append(entries, Entry{Op: OpSettle, Stage: g.at.name, Envelope: &g.env, End: Abandoned, Reason: reason.Shutdown})
			}
		}
		s.record(entries)
	}
	for i := range gone {
		s.bus.finish(&gone[i].env, Result{End: Abandoned, Reason: reason.Shutdown, Stage: gone[i].at.name})
		s.bus.told()
	}
}
