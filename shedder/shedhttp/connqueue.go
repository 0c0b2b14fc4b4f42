package shedhttp

import (
	"net"
	"time"
)

const (
	// shortWait is how long a queue of connections keeps its order, and how long one waits in an overload.
	shortWait = int64(100 * time.Millisecond)
	// mostSpared bounds connQueue.spared, so that a long overload ends as soon as a short one.
	mostSpared = int64(time.Second)
)

// connQueue decides which connection is passed on next, and which are refused. It is sequential code,
// and all times are readings of one clock.
type connQueue struct {
	maxWait int64
	waiting []arrival // the oldest first

	since   int64 // when the queue began
	refused int64 // when a connection was last refused, or 0
	calmAt  int64 // until when each queue counts as an overload, because one was

	busy   stretch
	spared int64 // how much work would be left of the refused connections, had they been passed on
}

// stretch is the latest time in which connections waited without a break.
type stretch struct {
	began, ended    int64
	passed, refused int64
}

type arrival struct {
	conn net.Conn
	at   int64
}

func (q *connQueue) push(conn net.Conn, now int64) {
	if len(q.waiting) == 0 {
		q.begin(now)
	}
	q.waiting = append(q.waiting, arrival{conn, now})
}

// begin starts a new queue, or goes on with one that refusals have just emptied: that was not worked off,
// unless the server has since been idle for as long as those connections would have taken.
func (q *connQueue) begin(now int64) {
	b := q.busy
	each := (b.ended - b.began) / max(b.passed, 1)
	q.spared = max(0, min(min(each, mostSpared)*b.refused+q.spared, mostSpared)-(now-b.ended))
	if q.spared == 0 || now-q.refused > shortWait {
		q.since = now
	}
	q.busy = stretch{began: now}
}

// interrupted notes that no more connections can be taken in for now, as for lack of file descriptors.
// The queue then goes on in the system's backlog, where its end cannot be seen, and so is an overload at once.
// Since nothing has lasted for maxWait, a long one does not make this overload last.
func (q *connQueue) interrupted(now int64) {
	q.calmAt = max(q.calmAt, now+min(q.maxWait, int64(defaultMaxWait)))
}

// pop takes the connection out whose turn it is. In a long queue, the client of the oldest is the most
// likely to have gone.
func (q *connQueue) pop(now int64) net.Conn {
	q.busy.passed++
	q.busy.ended = now
	if now-q.since <= shortWait && now > q.calmAt {
		return q.popOldest()
	}
	last := len(q.waiting) - 1
	conn := q.waiting[last].conn
	q.waiting[last] = arrival{}
	q.waiting = q.waiting[:last]
	return conn
}

func (q *connQueue) popOldest() net.Conn {
	conn := q.waiting[0].conn
	q.waiting[0] = arrival{}
	q.waiting = q.waiting[1:]
	return conn
}

// popLate takes out the connections that have waited for too long.
func (q *connQueue) popLate(now int64) (late []net.Conn) {
	lasting := now-q.since > q.maxWait
	for (lasting || now <= q.calmAt) && len(q.waiting) > 0 && now-q.waiting[0].at > shortWait {
		late = append(late, q.popOldest())
		q.busy.refused++
		q.refused, q.busy.ended = now, now
		if lasting { // or else bursts that are cut short would keep each other so
			q.calmAt = now + q.maxWait
		}
	}
	return late
}

func (q *connQueue) popAll() (all []net.Conn) {
	for len(q.waiting) > 0 {
		all = append(all, q.popOldest())
	}
	return all
}
