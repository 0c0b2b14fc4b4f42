package gozero

import "github.com/zeromicro/go-zero/core/load"

const (
	leastRing = 16
	keptRing  = 1024 // is not worth making smaller
)

// promises is a queue in a ring that grows and shrinks.
type promises struct {
	ring  []load.Promise // a power of two of them
	first int
	n     int
}

func (q *promises) len() int { return q.n }

func (q *promises) at(i int) *load.Promise { return &q.ring[(q.first+i)&(len(q.ring)-1)] }

func (q *promises) push(p load.Promise) {
	if q.n == len(q.ring) {
		q.resize(max(leastRing, 2*len(q.ring)))
	}
	q.n++
	*q.at(q.n - 1) = p
}

func (q *promises) popOldest() load.Promise {
	p := *q.at(0)
	*q.at(0) = nil
	q.first = (q.first + 1) & (len(q.ring) - 1)
	q.n--
	q.shrink()
	return p
}

func (q *promises) popNewest() load.Promise {
	q.n--
	p := *q.at(q.n)
	*q.at(q.n) = nil
	q.shrink()
	return p
}

// shrink gives back the memory of a burst that is over.
func (q *promises) shrink() {
	if len(q.ring) > keptRing && q.n < len(q.ring)/8 {
		q.resize(len(q.ring) / 2)
	}
}

func (q *promises) resize(n int) {
	ring := make([]load.Promise, n)
	for i := range q.n {
		ring[i] = *q.at(i)
	}
	q.ring, q.first = ring, 0
}
