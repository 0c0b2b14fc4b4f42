package bus

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"unsafe"

	"github.com/sedabus/seda/internal/invariant"
)

// An envelope that a user has for a time only is a place in a chunk, which the next one gets
// afterwards. In the assertion build the user gets a copy instead, a loan. That serves one
// generation and is poisoned at its end, so that whoever has kept it is found out at the
// next use, whatever is in the chunk by then. Other builds have nothing of this.

// poison is the payload of a loan that has ended.
type poison struct {
	id    uint64
	to    string // who had it
	stage string
}

// String says which envelope was kept, and by whom.
func (p *poison) String() string {
	what := "an envelope"
	if p.id != 0 {
		what = fmt.Sprint("envelope ", p.id)
	}
	return fmt.Sprintf("%s is used after it was valid for %s of stage %q: keep a Clone instead", what, p.to, p.stage)
}

// endLoan poisons e.
func (e *Envelope) endLoan(to, stage string) {
	*e = Envelope{Payload: &poison{e.id, to, stage}, Key: "(no longer valid)", disp: dispPoisoned}
}

// checkValid panics in the assertion build if e was kept for too long, or is a copy of such a one.
func (e *Envelope) checkValid() {
	if invariant.Enabled && e.disp == dispPoisoned {
		if p, ok := e.Payload.(*poison); ok {
			invariant.Violated("%v", p)
		}
		invariant.Violated("an envelope was written to and used after it was valid: keep a Clone instead")
	}
}

// lending wraps h so that it gets loans.
func (s *Stage) lending(h Handler) Handler {
	if !invariant.Enabled {
		return h
	}
	return func(ctx context.Context, e *Envelope) (err error) {
		loan := *e
		defer func() {
			if loan.replaces(e) {
				err = errOverwritten
			} else {
				e.takeWrites(&loan)
			}
			loan.endLoan("a handler", s.name)
		}()
		return h(ctx, &loan)
	}
}

// takeWrites does to e what a handler has done to its loan. Others may be reading its outline.
func (e *Envelope) takeWrites(loan *Envelope) {
	if loan.Key != e.Key || !sameFunc(loan.OnDone, e.OnDone) {
		*e = *loan // forbidden, and has the same outcome as in other builds
		return
	}
	e.Payload, e.Headers, e.Slip, e.deadline = loan.Payload, loan.Headers, loan.Slip, loan.deadline
	atomic.StorePointer(e.meta(), unsafe.Pointer(loan.Meta)) //nolint:forbidigo,gosec // see outline
}

// lendEntries returns the entries with loans, and the func that ends these.
func lendEntries(entries []Entry) (lent []Entry, end func()) {
	lent, loans := slices.Clone(entries), make([]Envelope, len(entries))
	for i := range lent {
		loans[i], lent[i].Envelope = *entries[i].Envelope, &loans[i]
	}
	return lent, func() {
		for i := range loans {
			loans[i].endLoan("the journal", entries[i].Stage)
		}
	}
}

// endDropLoans poisons what the drop hook was told of.
func endDropLoans(told []DropInfo) {
	for i := range told {
		told[i].Envelope.endLoan("the drop hook", told[i].Stage)
	}
}

// lend returns a loan for the next place of the batch.
func (b *Batch) lend() *Envelope {
	b.loans = append(b.loans, new(Envelope))
	return b.loans[len(b.loans)-1]
}

// takeLoans fills the places of the batch, and ends their loans.
func (b *Batch) takeLoans() {
	for i, loan := range b.loans {
		loan.checkValid()
		b.c.Items[i] = *loan
	}
	b.endLoans()
}

func (b *Batch) endLoans() {
	for _, loan := range b.loans {
		loan.endLoan("a batch", b.stage.name)
	}
	b.loans = nil
}
