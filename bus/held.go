package bus

import (
	"slices"
	"time"

	"github.com/sedabus/seda/internal/queue"
)

// held is what a stage has set aside for want of room in one next stage, by class: behind a
// bottleneck that is all its queue.
type held []fifo

// Len counts those of all classes.
func (h held) Len() (n int) {
	for i := range h {
		n += h[i].Len()
	}
	return n
}

func (h held) drain(p *queue.Pool[Envelope], f func(*Envelope)) {
	for i := range h {
		drainFIFO(&h[i], p, f)
	}
}

// classOf is the index of e's class; 0 in a stage without.
func (s *Stage) classOf(e *Envelope) int {
	if s.mu.classes == nil { // immutable
		return 0
	}
	return s.mu.classes.classOf(e)
}

// heldOfLocked is how many of a class are set aside, for a next stage or for their keys.
func (s *Stage) heldOfLocked(class int) int {
	n := s.mu.locks.lenOf(class)
	for _, e := range s.mu.edges {
		n += e.held[class].Len()
	}
	return n
}

// overtakes says whether a claim that is not from what was set aside for to
// would start before that.
func (s *Stage) overtakes(ex *executor, to *Stage) bool {
	if ex.fromHeld {
		return false
	}
	var ahead held
	if e := s.findEdge(to); e != nil {
		ahead = e.held
		if l := s.mu.classes; l != nil && l.serving >= 0 {
			ahead = ahead[l.serving : l.serving+1] // it is this class's turn
		}
	}
	return ahead.Len() > 0 || s.olderAheadLocked(to, to.whole.ageNow())
}

// setAsideLocked moves q's first envelopes, as far as they go to the same next
// stage, to those that wait for room there: others may pass.
func (s *Stage) setAsideLocked(q *fifo) { s.setSomeAsideLocked(q, queue.Len) }

// setSomeAsideLocked is setAsideLocked for at most that many.
func (s *Stage) setSomeAsideLocked(q *fifo, most int) {
	c := q.Head()
	next := c.Items[c.Rd].Slip.resolve(s.bus)
	if s.home != nil && next.place.Load().spread {
		s.funnels.Store(true) // order is kept for each edge: so all wait for one part, see divert
	}
	age := next.ageNow() // before the next line looks
	to := s.nextFor(&c.Items[c.Rd])
	e := s.edgeLocked(to)
	if e.held.Len() == 0 {
		e.age = age
	}
	class, end := 0, c.N
	if s.mu.classes != nil {
		class, end = s.mu.classes.run(c, c.Rd)
	}
	held := &e.held[class]
	n := 1
	for n < min(most, end-c.Rd) && c.Items[c.Rd+n].Slip.route != nil && s.nextFor(&c.Items[c.Rd+n]) == to {
		n++
	}
	if e.staleLocked() {
		s.mergeHeldLocked(e)
	}
	if n == c.Size() {
		held.Append(&s.mu.pool, q.TakeHead())
		e.feelLocked()
		return
	}
	held.PushRange(&s.mu.pool, c, c.Rd, c.Rd+n)
	q.Skip(&s.mu.pool, n)
	e.feelLocked()
}

// mergeHeldLocked makes e the one edge with all that is set aside for its stage, which has
// moved: what joins e now may follow something of its key at another one.
func (s *Stage) mergeHeldLocked(e *edge) {
	all := make(held, len(e.held))
	for _, o := range s.heldEdgesLocked(e.to.whole) {
		for class := range all {
			all[class].AppendAll(&o.held[class])
		}
		if o != e {
			o.feelLocked()
		}
	}
	copy(e.held, all)
}

// readyLocked says whether something that e holds may be started.
func (e *edge) readyLocked() bool {
	if e.held.Len() == 0 || !e.openLocked() {
		return false
	}
	if e.behindKeyLocked() {
		e.from.watch()
	}
	return e.turnLocked()
}

// keyBusy says whether a handler of an unordered part has the key of q's first envelope.
func (m *stageMu) keyBusy(q fifo) bool {
	return q.Len() > 0 && (m.keyed.taken(q.Front().Key) || m.locks.busy(q.Front().Key))
}

// behindKeyLocked says whether some of what e holds waits behind such a one.
func (e *edge) behindKeyLocked() bool { return slices.ContainsFunc(e.held, e.from.mu.keyBusy) }

// sortEvery is for how long, for each envelope, they stay as they are after they were sorted anew.
const sortEvery = 20 * time.Microsecond

// watchHeldLocked puts back to the queue what waits behind a busy key although its next stage has room: other
// keys pass there. Under a flood that one line would never get empty. So it does in a ring that stands, where
// room comes only if one of them is started. It reports whether to look again.
func (s *Stage) watchHeldLocked(now int64) (again bool) {
	for _, e := range s.mu.edges {
		switch {
		case !e.behindKeyLocked() || (!e.openLocked() && !e.standsLocked()):
		case now < e.again:
			again = true
		default:
			e.again = now + int64(s.queuedLocked()+s.heldLocked())*int64(sortEvery)
			s.callBackLocked(e.to.whole)
		}
	}
	return again
}

// standsLocked says that e is of a ring that has stood still, and that its stage is not at work.
func (e *edge) standsLocked() bool { return e.from.mu.round.has(e.to) && !e.from.occupiedLocked() }

// watchBehindKeysLocked is for a stage that has found nothing to start for a ring: there may be some behind a busy key.
func (s *Stage) watchBehindKeysLocked() {
	if slices.ContainsFunc(s.mu.edges, func(e *edge) bool { return e.behindKeyLocked() && s.mu.round.has(e.to) }) {
		s.watch()
	}
}

// heldReadyLocked says whether something set aside may be started.
func (s *Stage) heldReadyLocked() bool {
	for _, e := range s.mu.edges {
		if e.readyLocked() {
			return true
		}
	}
	return false
}

// nextClassLocked returns the class that gets the edge's room when it is the turn of one that
// waits there, and how many of it at most. The stage's own shares cannot tell: by what goes other
// ways a class is owed for good, and would take all room, or never, and would get none.
func (e *edge) nextClassLocked(class, most int) (next, n int) {
	l, m := e.shares, &e.from.mu
	if l == nil {
		return class, most
	}
	var skip uint32
	for i := range e.held {
		if i != class && m.keyBusy(e.held[i]) {
			skip |= 1 << i
		}
	}
	l.most, l.saves = m.classes.most, m.classes.saves
	if next = l.choose(skip); l.owed[next] >= wholeOne {
		return next, min(most, l.owed[next]/wholeOne)
	}
	if m.classes.queuedAbove(e.from, next) { // else class would stay owed, and pass its turns on to next ahead of that, for good
		return class, most
	}
	return next, most
}

// claimHeldLocked makes ex's claim of at most so many from what was set aside, if there is
// room where some of that class wait.
func (s *Stage) claimHeldLocked(ex *executor, class, most int, force bool) bool {
	for _, e := range s.mu.edges {
		k, q := s.mu.keyed, &e.held[class]
		if q.Len() == 0 || (!force && !e.readyLocked()) || !e.turnLocked() || s.mu.locks.busy(q.Front().Key) {
			continue
		}
		next, limit := e.nextClassLocked(class, most)
		q = &e.held[next]
		head := q.Head()
		limit = ex.mayClaimLocked(head, min(limit, head.Size()))
		if limit == 0 {
			return false
		}
		if k != nil {
			limit = k.mostAside(s, head, limit)
		}
		ex.fromHeld = true
		n := s.allowedLocked(ex, head, limit, force)
		ex.fromHeld = false
		if n > 0 {
			e.claimLocked(ex, next, n)
			return true
		}
	}
	return false
}

// claimLocked claims the first n of a class that e holds.
func (e *edge) claimLocked(ex *executor, class, n int) {
	e.from.claimHead(ex, &e.held[class], n)
	if k := e.from.mu.keyed; k != nil {
		if key := ex.c.Items[ex.c.Rd].Key; n == 1 {
			k.take(ex, k.slotOf(key), key)
		} else {
			k.own(ex, k.slotOf(key))
		}
	}
	if e.shares != nil {
		ex.booked.edge.add(e.shares, class, n)
	}
	e.feelLocked()
}
