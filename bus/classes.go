package bus

import (
	"slices"

	"github.com/sedabus/seda/internal/queue"
)

// lanes are the priority classes of a stage, highest first, guarded by
// Stage.mu. The highest class that has work is served, unless a lower one is
// owed its minimum share: every envelope served earns each waiting class its
// share of one, and a class that has earned a whole one comes first.
type lanes struct {
	classes []Class
	q       []fifo
	owed    []int  // hundredths of an envelope; below 0 after a turn for starts that have not come about
	before  []int  // of these, while a claim is made
	held    uint32 // a bit for each class of which some are set aside, while a claim is made
	most    int    // that a class can be owed
	saves   int    // the same while it has no work
	wary    int    // starts for which no turn is longer than what is owed, see beWary
	serving int    // the class whose queue a claim is being made from; -1 is none, or several
	n       int
}

// wholeOne is what a class has to be owed to come first; owedAtMost bounds the
// burst that a class may catch up with, beside what it earns by one claim of another.
const (
	wholeOne   = 100
	owedAtMost = 16 * wholeOne
)

func newLanes(classes []Class) *lanes {
	return &lanes{serving: -1, most: owedAtMost, classes: classes, q: make([]fifo, len(classes)), owed: make([]int, len(classes)), before: make([]int, len(classes))}
}

// pushChunk moves all of c in and returns an empty chunk for it.
func (l *lanes) pushChunk(p *queue.Pool[Envelope], c *chunk) *chunk {
	l.n += c.Size()
	for {
		class, end := l.run(c, c.Rd)
		if end == c.N {
			return l.q[class].PushChunk(p, c)
		}
		l.q[class].PushRange(p, c, c.Rd, end)
		clear(c.Items[c.Rd:end])
		c.Rd = end
	}
}

// run returns the class of c.Items[i], and where those of that class end which
// follow it.
func (l *lanes) run(c *chunk, i int) (class, end int) {
	first := &c.Items[i]
	class = l.classOf(first)
	for i++; i < c.N; i++ {
		if e := &c.Items[i]; e.Meta != first.Meta && l.classOf(e) != class {
			break
		}
	}
	return class, i
}

// pushAll empties q into the classes.
func (l *lanes) pushAll(p *queue.Pool[Envelope], q *fifo) {
	for q.Len() > 0 {
		c := q.TakeHead()
		l.pushEach(p, c.Items[c.Rd:c.N])
		p.Put(c)
	}
}

// pushEach is push for each of them, without a call for most.
func (l *lanes) pushEach(p *queue.Pool[Envelope], items []Envelope) {
	l.n += len(items)
	for i := range items {
		e := &items[i]
		q := &l.q[l.classOf(e)]
		if c := q.Open(); c != nil {
			c.Alike = false
			*q.Extend() = *e
		} else {
			q.Push(p, e)
		}
	}
}

// classOf returns the index of e's class; the last one for an unknown name.
func (l *lanes) classOf(e *Envelope) int { return l.indexOf(e.Meta.class()) }

// indexOf is classOf by the name of the class.
func (l *lanes) indexOf(name string) int {
	if name != "" {
		for i := range l.classes {
			if l.classes[i].Name == name {
				return i
			}
		}
	}
	return len(l.classes) - 1
}

func (l *lanes) push(p *queue.Pool[Envelope], e *Envelope) {
	*l.place(p, e) = *e
}

// place returns the place for e, counted as queued.
func (l *lanes) place(p *queue.Pool[Envelope], e *Envelope) *Envelope {
	slot, _ := l.q[l.classOf(e)].Slot(p)
	l.n++
	return slot
}

// waits says whether class i has work.
func (l *lanes) waits(i int) bool { return l.q[i].Len() > 0 || l.held&(1<<i) != 0 }

// queuedAbove says whether a higher class than i has work that is not set aside for a next stage.
func (l *lanes) queuedAbove(s *Stage, i int) bool {
	for j := range i {
		if l.q[j].Len()+s.mu.locks.lenOf(j) > 0 {
			return true
		}
	}
	return false
}

// noteHeld brings held up to date.
func (l *lanes) noteHeld(s *Stage) {
	l.held = 0
	for i := range l.q {
		if s.heldOfLocked(i) > 0 {
			l.held |= 1 << i
		}
	}
}

// takeBackHeld returns to the queues what was set aside for stages that have room soon now:
// claims of several classes are made from there only.
func (l *lanes) takeBackHeld(s *Stage) {
	for _, e := range s.mu.edges {
		if n := e.held.Len(); n > 0 && !slices.ContainsFunc(e.held, func(q fifo) bool { return !s.mayStall(&q, e.to) }) {
			for i := range e.held {
				l.q[i].Prepend(&e.held[i])
			}
			l.n += n
			e.feelLocked()
		}
	}
}

// choose returns the class to serve next, or -1.
func (l *lanes) choose(skip uint32) int {
	best, highest := -1, -1
	for i := range l.q {
		if !l.waits(i) || skip&(1<<i) != 0 {
			continue
		}
		if highest < 0 {
			highest = i
		}
		if l.owed[i] >= wholeOne && (best < 0 || l.owed[i] > l.owed[best]) {
			best = i
		}
	}
	if best >= 0 {
		return best
	}
	return highest
}

// turn is how many of n class i gets in a row: what it is owed, if it is. The highest gets more while the others
// can keep what they earn by that, also if claims shrink. Else each short turn would earn the others a shorter one.
func (l *lanes) turn(i, n int) int {
	due := l.owed[i] / wholeOne
	if due <= 0 || due >= n {
		return n
	}
	if l.wary > 0 {
		return due
	}
	for j := range l.q {
		switch share := l.classes[j].MinShare; {
		case j == i || !l.waits(j):
		case j < i:
			return due
		case share > 0:
			n = min(n, (owedAtMost-l.owed[j])/share)
		}
	}
	return max(due, n)
}

// waryFor is after how many starts without a slow call, or a claim that is given back, turns grow again.
const waryFor = 1024

// beWary keeps turns short for a while. Long ones earn a slow class a long one on each executor, and of what these
// give back together it can keep no more than of one. l may be nil.
func (l *lanes) beWary() {
	if l != nil {
		l.wary = waryFor
	}
}

// claim makes ex's claim from the class whose turn it is.
func (l *lanes) claim(s *Stage, ex *executor, force bool) bool {
	if s.mu.ready.n > 0 {
		s.sortLanesLocked()
	}
	s.mu.stalled = false
	l.most = owedAtMost + (s.mu.batch-1)*wholeOne
	l.saves = s.shareSaved()
	ex.booked = bookings{claim: s.mu.claims + 1}
	l.takeBackHeld(s)
	if l.noteHeld(s); !force && l.held == 0 && (s.mu.locks.unused() || s.mu.mayLockAll()) && l.claimMixed(s, ex) {
		return true
	}
	var skip uint32
	for i := l.choose(skip); i >= 0; i = l.choose(skip) {
		ok := l.claimOf(s, ex, i, force)
		if l.noteHeld(s); ok {
			s.mu.stalled = false // another class at most
			ex.booked.stage.add(l, l.classOf(&ex.c.Items[ex.c.Rd]), ex.c.Size())
			return true
		}
		skip |= 1 << i
	}
	return false
}

// claimOf makes ex's claim from class i, first from what was set aside of it.
func (l *lanes) claimOf(s *Stage, ex *executor, i int, force bool) bool {
	most := l.turn(i, s.mu.batch)
	if s.claimHeldLocked(ex, i, most, force) {
		return true
	}
	defer func() { l.serving = -1 }()
	if k := s.mu.locks; k != nil {
		return k.claim(s, ex, i, min(most, s.shareLocked()), force)
	}
	before := l.q[i].Len()
	l.serving = i
	ok := s.claimFrom(ex, &l.q[i], min(most, s.shareLocked()), force)
	l.n -= before - l.q[i].Len()
	return ok
}

// claimMixed makes a claim of several classes, the first to be served first, where
// handlers are fast and the first class alone would make a small one. It may find
// nothing although there is something.
func (l *lanes) claimMixed(s *Stage, ex *executor) bool {
	limit := s.shareLocked()
	first := l.choose(0)
	if first < 0 || !l.worthMixing(s, first, limit) {
		return false
	}
	p := &s.mu.pool
	c := p.Get()
	copy(l.before, l.owed)
	for i := first; i >= 0 && c.N < limit; i = l.choose(0) {
		before := c.N
		if before > 0 && !s.sharing.gathers() && !s.ageOf(&c.Items[0]).has(l.q[i].Front()) {
			break // the claim would end here, and all the rest be copied back
		}
		l.q[i].PopInto(p, c, l.turn(i, limit-before))
		ex.booked.stage.add(l, i, c.N-before)
	}
	l.n -= c.N
	var mixed fifo
	mixed.Append(p, c)
	ok := s.claimFrom(ex, &mixed, limit, false)
	l.noteHeld(s)
	if ok && mixed.Len() == 0 {
		return true
	}
	copy(l.owed, l.before) // not all were served
	ex.booked.stage = booking{}
	if mixed.Len() > 0 {
		c = mixed.TakeHead()
		l.putBack(p, c, c.Rd, c.N)
		p.Put(c)
	}
	if !ok {
		return false
	}
	for i := ex.c.Rd; i < ex.c.N; {
		class, end := l.run(ex.c, i)
		ex.booked.stage.add(l, class, end-i)
		i = end
	}
	return true
}

// worthMixing says that the class which is served first would not fill a claim of so many.
func (l *lanes) worthMixing(s *Stage, first, limit int) bool {
	q, owed := &l.q[first], l.owed[first] >= wholeOne
	switch {
	case q.Len() == l.n:
		return false
	case s.sharing.gathers():
		return limit > 1 && (owed || q.Len() < limit) && !s.hurriesLocked(q.Front())
	default:
		return limit >= leastMixed && (owed || q.Head().Size() < limit/2)
	}
}

// leastMixed is the size of claims from which a small one costs more than the copies
// that make it larger.
const leastMixed = 8

// bookRetryLocked books the start of e, a retry. It waits for no class, but would
// else use up starts of which the others are to have their shares.
func (s *Stage) bookRetryLocked(e *Envelope) {
	if l := s.mu.classes; l != nil {
		l.noteHeld(s)
		l.served(l.classOf(e), 1)
	}
}

// fresh says that e was published to its stage and never started: only such may be pushed out.
func fresh(e *Envelope) bool {
	return e.flags&(flagHopped|flagCopy|flagRequeued|flagLetter|flagRedriven) == 0
}

// freshSample is how many of a class are looked at to tell which part of it is fresh.
const freshSample = 8

// freshOfLocked is about how many of the n that wait in a class removeNewest can take. It is
// exact if that is all or none, and above 0 only if there is one.
func (s *Stage) freshOfLocked(class, n int) int {
	seen, found := 0, 0
	look := func(e *Envelope) bool {
		if seen++; fresh(e) {
			found++
		}
		return seen < freshSample
	}
	s.queuesOfLocked(class, func(q *fifo) bool {
		q.All(look)
		return seen < freshSample
	})
	return n * found / max(seen, 1)
}

// freshBelowLocked is how many of the classes below class may be pushed out.
func (l *lanes) freshBelowLocked(s *Stage, class int) (found int) {
	for i := class + 1; i < len(l.q); i++ {
		if n := l.q[i].Len() + s.heldOfLocked(i); n > 0 && !s.shed.Exempts(i) {
			found += s.freshOfLocked(i, n)
		}
	}
	return found
}

// removeNewest takes the newest envelope of the lowest class below class that
// was published to the stage and never started. Classes that its shedder exempts stay.
func (l *lanes) removeNewest(s *Stage, class int, victim *Envelope) bool {
	for i := len(l.q) - 1; i > class; i-- {
		if s.shed.Exempts(i) {
			continue
		}
		if l.q[i].RemoveLast(&s.mu.pool, victim, fresh) {
			l.n--
			return true
		}
		for _, side := range slices.Backward(s.mu.locks.sidesOf(i)) {
			if side.RemoveLast(&s.mu.pool, victim, fresh) {
				s.mu.locks.evicted(i, side)
				return true
			}
		}
		for _, e := range s.mu.edges {
			if e.held[i].RemoveLast(&s.mu.pool, victim, fresh) {
				e.feelLocked()
				return true
			}
		}
	}
	return false
}

// putBack returns unstarted envelopes to the front of their classes.
func (l *lanes) putBack(p *queue.Pool[Envelope], c *chunk, a, b int) {
	for end := b; end > a; {
		i := end - 1
		class := l.classOf(&c.Items[i])
		for i > a && l.classOf(&c.Items[i-1]) == class {
			i--
		}
		l.q[class].PushFrontRange(p, c, i, end)
		end = i
	}
	l.n += b - a
}

func (l *lanes) drain(p *queue.Pool[Envelope], f func(*Envelope)) {
	for i := range l.q {
		drainFIFO(&l.q[i], p, f)
	}
	l.n = 0
}
