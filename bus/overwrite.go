package bus

var errOverwritten = DeadLetter("the handler has overwritten its envelope as a whole (*e = ...); set its fields instead")

// replaces says whether e is another envelope than it was, a Clone, or what it was at an earlier attempt.
func (e *Envelope) replaces(was *Envelope) bool {
	return e.id != was.id || e.entered != was.entered || e.attempt != was.attempt
}

// backup lets the tight loops mend an envelope that a handler has overwritten. It lives on the stack,
// and its methods are small enough to be inlined.
type backup struct {
	of  *Envelope // nil between calls
	was Envelope
}

// keep comes before a call. It leaves out those whose end nobody awaits: the copy costs handlers that do
// nothing a twentieth of their rate.
func (b *backup) keep(e *Envelope) {
	if e.flags&flagGuarded != 0 {
		b.was = *e // in one assignment with the next it would be copied twice
		b.of = e
	}
}

// mend comes after a call, however that has ended, and returns its error.
func (b *backup) mend(err error) error {
	if e := b.of; e != nil {
		if b.of = nil; e.replaces(&b.was) {
			*e, err = b.was, errOverwritten
		}
	}
	return err
}
