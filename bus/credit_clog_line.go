package bus

import (
	"github.com/sedabus/seda/credit"
	"github.com/sedabus/seda/internal/list"
	"github.com/sedabus/seda/reason"
)

// clogLine is the publishes that wait for a clogged edge: a FIFO for each class, which take turns as they
// do for credits. It is sequential.
type clogLine struct {
	turns   *credit.Ledger // nil until somebody waits
	classes []pathLine
	len     int
	bound   map[*Stage]int  // of them, by the part of the next stage that they go to
	moving  map[*Stage]bool // parts that a parked hop has entered since one was let go there
}

// pathLine is the FIFO of those of one class.
type pathLine struct {
	acct    *credit.Account
	waiters list.List[pathWaiter]
}

// pathWaiter is a publish that waits for a clogged edge.
type pathWaiter struct {
	ready  chan reason.Reason
	line   *pathLine // nil unless it is in one
	door   *Stage    // that it is published to; no part
	part   *Stage    // of the next stage
	inside bool
	link   list.Link[pathWaiter]
}

// open makes a FIFO for each of the classes.
func (q *clogLine) open(classes []Class) {
	q.turns = made(credit.NewLedger(credit.Config{Classes: ledgerClasses(classes)}))
	q.bound, q.moving = map[*Stage]int{}, map[*Stage]bool{}
	q.classes = make([]pathLine, max(1, len(classes)))
	for i := range q.classes {
		l := &q.classes[i]
		l.acct = made(q.turns.Open(credit.AccountConfig{Class: i}))
		l.acct.Tag = l
	}
}

// join puts a publish at the end of its class.
func (q *clogLine) join(class int, door, part *Stage, inside bool) *pathWaiter {
	l := &q.classes[class]
	w := &pathWaiter{ready: make(chan reason.Reason, 1), door: door, part: part, inside: inside, line: l}
	if l.waiters.Len() == 0 {
		q.turns.Want(l.acct, 1)
	}
	l.waiters.Push(w, &w.link)
	q.len++
	q.bound[part]++
	return w
}

// takeTurn returns whose turn it is, and passes the turn on. The line is not empty.
func (q *clogLine) takeTurn() *pathWaiter {
	l, _ := q.turns.Next().Tag.(*pathLine)
	q.turns.Pass(l.acct, 1)
	return l.waiters.Front()
}

// all yields those who wait, the highest class first. Who is yielded may be removed.
func (q *clogLine) all(yield func(*pathWaiter) bool) {
	for i := range q.classes {
		for w := q.classes[i].waiters.Front(); w != nil; {
			next := w.link.Next()
			if !yield(w) {
				return
			}
			w = next
		}
	}
}

// firstTo returns the first of all who goes to such a part, or nil.
func (q *clogLine) firstTo(such func(part *Stage) bool) *pathWaiter {
	for w := range q.all {
		if such(w.part) {
			return w
		}
	}
	return nil
}

// answer ends the wait of w.
func (q *clogLine) answer(w *pathWaiter, why reason.Reason) {
	q.remove(w)
	delete(q.moving, w.part)
	w.ready <- why
}

func (q *clogLine) remove(w *pathWaiter) {
	l := w.line
	l.waiters.Remove(&w.link)
	if l.waiters.Len() == 0 {
		q.turns.Want(l.acct, 0)
	}
	w.line = nil
	q.len--
	q.bound[w.part]--
}
