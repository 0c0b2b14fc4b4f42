package bus

import (
	"slices"

	"github.com/sedabus/seda/internal/invariant"
)

// begin sets the fields that the bus owns in an envelope that enters it.
func (e *Envelope) begin(id uint64, par *parent, now int64) {
	e.par, e.id, e.entered = par, id, now
	e.attempt, e.failures, e.member, e.disp, e.redrives = 1, 0, 0, dispAck, 0
	if e.flags = timedFlag(e); e.OnDone != nil {
		e.flags |= flagGuarded
	}
	e.Headers = slices.Clip(e.Headers) // an append must not write to a shared array
}

// forgetDeliveries is for the journal, which sees e before begin: a Clone has brought what
// was true of another envelope. f is what e is to enter with.
func (e *Envelope) forgetDeliveries(f flags) { e.attempt, e.flags = 0, f }

// fill, and then fillExtras if from has any, are a copy of from and begin in one, for e that is
// empty. They are two so that each is inlined. They copy word by word: a wider load of what the
// publisher has just written would wait for all its earlier stores, those to the payload, too.
func (e *Envelope) fill(from *Envelope, id uint64, now int64) {
	if invariant.Enabled {
		invariant.Check(e.isEmpty(), "envelope %d is left in the place for a new one", e.id)
	}
	e.Payload, e.Key, e.Slip = from.Payload, from.Key, from.Slip
	e.id, e.entered, e.attempt = id, now, 1
}

func (e *Envelope) hasExtras() bool {
	return e.Headers != nil || e.OnDone != nil || e.Meta != nil || e.deadline != 0
}

func (e *Envelope) fillExtras(from *Envelope) {
	e.Headers, e.OnDone, e.Meta = slices.Clip(from.Headers), from.OnDone, from.Meta
	if e.deadline, e.flags = from.deadline, timedFlag(from); from.OnDone != nil {
		e.flags |= flagGuarded
	}
}

// isEmpty says that e has nothing that fill would leave there.
func (e *Envelope) isEmpty() bool {
	return !e.hasExtras() && e.par == nil && e.failures == 0 && e.member == 0 && e.disp == dispAck && e.redrives == 0 && e.flags == 0
}
