package bus

import (
	"reflect"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// departure takes acknowledged envelopes to their next stages. Reservations and tally are no
// fields: they would escape to the heap with the others.
type departure struct {
	from   *Stage
	by     *executor // that has handled them, and may go on with them; nil is none
	out    *chunk    // those of one way
	failed []failedHop
}

// failedHop is one that will be a dead letter once the others have left. That may take long, and
// the hook may wait for a next stage: neither a place nor a claim there must be waiting for it.
type failedHop struct {
	env Envelope
	why reason.Reason
}

// send takes those of c that have these indices.
func (d *departure) send(c *chunk, hops []uint8, resv *reservations, t *tally) {
	d.out = d.from.bus.chunks.Get()
	if len(hops) == 1 { // slow handlers may be thousands, whose stacks need no room for a sorter
		d.load(&c.Items[hops[0]])
		d.unload(d.from.nextFor(&d.out.Items[0]), resv, t)
	} else {
		d.sendSorted(c, hops, resv, t)
	}
	d.from.bus.chunks.Put(d.out)
}

func (d *departure) sendSorted(c *chunk, hops []uint8, resv *reservations, t *tally) {
	var ways sorter
	for {
		if d.by != nil {
			ways.here = d.by.place
		}
		for _, i := range hops {
			w := ways.known(c.Items, &c.Items[i])
			if w < 0 {
				w = ways.find(d.from, &c.Items[i], int(i))
			}
			ways.add(w, int(i))
		}
		if !ways.stale() {
			break
		}
		ways = sorter{}
	}
	if d.by != nil && d.from.bus.tellsOfEnds() && ways.mayFailLate(c) {
		d.by = nil
	}
	for w := range ways.n {
		for i := range ways.on(w) {
			d.load(&c.Items[i])
		}
		d.unload(ways.to[w], resv, t)
	}
}

func (d *departure) load(e *Envelope) {
	d.out.Items[d.out.N] = *e
	d.out.N++
}

// unload brings what is loaded to a stage; nil is unknown.
func (d *departure) unload(to *Stage, resv *reservations, t *tally) {
	switch {
	case to == nil:
		for i := range d.out.N {
			d.fail(&d.out.Items[i], reason.NoStage)
		}
	case faults.On(faults.HopIsPublish) && gates(to.gates.Load())&gatesOfBus != 0:
		t.hopped += uint64(d.out.N)
	default:
		d.enter(d.from.divert(to, d.out.N, resv), resv, t)
	}
	d.out.Reset()
}

// enter lets it enter there, or be parked.
func (d *departure) enter(to *Stage, resv *reservations, t *tally) {
	s, n := d.from, d.out.N
	held := resv.use(to, n)
	switch {
	case s.home == nil || held == n:
	case to.info.Load().Full == DropOldest:
		held += resv.bring(to, n-held) // else they, or others, would evict beside their own places
		held += to.seekForHops(n - held)
	case n-held > 1: // several that have another key than was known before
		held += to.takeForHops(n-held, n-held)
	}
	all := to.takesAll(d.out.Items[:n])
	parked, ok := 0, false
	if all && held == n {
		d.out, parked, ok = to.arriveWhole(s, d.by, d.out, nil, t)
	}
	if all && !ok {
		parked, ok = d.enterAll(to, held, t)
	}
	if !ok {
		parked = d.enterEach(to, held, !all, t)
	}
	if parked > 0 {
		s.addParked(to, parked)
	}
}

// enterAll is enter with one turn of the lock, for so many places reserved. It does nothing, and ok is false, if the stage has moved.
func (d *departure) enterAll(to *Stage, reserved int, t *tally) (parked int, ok bool) {
	c := d.out
	now := to.moveOn(c, 0, c.N)
	to.mu.Lock()
	if to.turnsAwayLocked(c, 0, c.N) {
		to.mu.Unlock()
		return 0, false
	}
	return to.arriveLocked(d.from, d.by, c, 0, c.N, reserved, now, t), true
}

// enterEach is enter for the rare cases, one by one; with ask the stage may refuse them.
func (d *departure) enterEach(to *Stage, reserved int, ask bool, t *tally) (parked int) {
	c := d.out
	for i := range c.N {
		if ask {
			if why := to.refusesHop(&c.Items[i]); why != reason.None {
				d.fail(&c.Items[i], why)
				continue
			}
		}
		if other := to.lockFor(c, i); other != to { // its stage has moved meanwhile
			brought := 0
			if other.mu.cfg.Full == DropOldest {
				own := reservations{{to, reserved}}
				brought = own.bring(other, 1)
				reserved -= brought
			}
			if n := other.arriveLocked(d.from, nil, c, i, i+1, brought, 0, t); n > 0 {
				d.from.addParked(other, n)
			}
			continue
		}
		follows := d.by
		if i < c.N-1 {
			follows = nil // a letter may still keep it
		}
		parked += to.arriveLocked(d.from, follows, c, i, i+1, min(reserved, 1), 0, t)
		reserved = max(0, reserved-1)
	}
	if reserved > 0 { // for those that have failed
		to.mu.Lock()
		to.releaseAsideLocked(reserved)
		to.unlockAndStart()
	}
	return parked
}

func (d *departure) fail(e *Envelope, why reason.Reason) {
	d.failed, d.by = append(d.failed, failedHop{*e, why}), nil
}

// letterHops ends what s has acknowledged and could not send on. by has handled them, or is nil.
func (s *Stage) letterHops(failed []failedHop, by *executor, resv *reservations, t *tally) {
	resv.giveBack()
	s.bookHops(by, t)
	by.countSettling(true)
	for i := range failed {
		s.letterHop(&failed[i].env, failed[i].why)
	}
}

func (s *Stage) letterHop(e *Envelope, why reason.Reason) {
	to, attempt := e.Slip.next(), e.attempt
	err := &HopError{From: s.name, To: to, Reason: why}
	if why == reason.Type {
		err.types = &typeError{have: reflect.TypeOf(e.Payload), want: s.bus.lookup(to).takes}
	}
	if next := s.bus.lookup(to); next != nil {
		err.topic = next.info.Load().Delivery == PubSub
	}
	if e.flags&flagCopy != 0 { // it may go nowhere, also after a redrive
		e.Slip, to = Slip{}, s.name
	} else {
		e.hop()
		e.attempt = attempt // it ends at s
	}
	s.toLetter(e, letterCause{why: why, stage: to, from: s.name, err: err})
}
