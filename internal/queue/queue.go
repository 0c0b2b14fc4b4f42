// Package queue holds the chunk queue: a FIFO of fixed arrays that move by
// pointer.
//
// A value is copied once, into the tail chunk. From there whole chunks change
// hands and come back empty, so that in the steady state nothing is allocated
// and little is copied. Nothing in this package is safe for concurrent use;
// the owner's lock guards it.
package queue

import "sync/atomic"

// The numbers of values that chunks have room for.
const (
	Len   = 128
	Small = 16
)

// Chunk is an array of values of which Items[Rd:N] are present, and all others zero:
// who moves Rd or N past a value clears it. Mark is for an owner that shares a chunk while it is filled.
type Chunk[T any] struct {
	next  *Chunk[T]
	run   *run[T] // that begins here, unless it is over
	Rd, N int
	Mark  atomic.Uint32
	// Alike is set by the owner, and says that what it asks of each value has the
	// same answer for all. It ends when one is added.
	Alike bool
	Items []T
}

// New returns an empty chunk with room for n values.
func New[T any](n int) *Chunk[T] { return &Chunk[T]{Items: make([]T, n)} }

// room returns how many values fit behind the last one.
func (c *Chunk[T]) room() int { return len(c.Items) - c.N }

// Size returns the number of values present.
func (c *Chunk[T]) Size() int { return c.N - c.Rd }

// Reset forgets the values, so that nothing stays reachable through c.
func (c *Chunk[T]) Reset() {
	clear(c.Items[c.Rd:c.N])
	c.Rd, c.N, c.Alike, c.next = 0, 0, false, nil
	c.endRun()
}

// Append copies items[a:b] of src behind c's values; there must be room.
func (c *Chunk[T]) Append(src *Chunk[T], a, b int) {
	c.N += copy(c.Items[c.N:], src.Items[a:b])
	c.Alike = false
}

// FIFO is a queue of chunks. The zero value is empty; every call that may need
// or free a chunk takes the pool.
type FIFO[T any] struct {
	head, tail *Chunk[T]
	n          int
}

// Len returns the number of values.
func (q *FIFO[T]) Len() int { return q.n }

// Slot returns the place behind the last value, already counted as present;
// opened says that a new chunk was begun for it.
func (q *FIFO[T]) Slot(p *Pool[T]) (slot *T, opened bool) {
	t := q.tail
	if t == nil || t.room() == 0 {
		t = p.Next(q.n)
		q.link(t)
		opened = true
	}
	slot = &t.Items[t.N]
	t.Alike = false
	t.N++
	q.n++
	return slot, opened
}

// Open returns the last chunk if it has room for a value, else nil.
func (q *FIFO[T]) Open() *Chunk[T] {
	if t := q.tail; t != nil && t.room() > 0 {
		return t
	}
	return nil
}

// Extend is Slot for a queue that is Open. Alike is left to the caller.
func (q *FIFO[T]) Extend() *T {
	t := q.tail
	slot := &t.Items[t.N]
	t.N++
	q.n++
	return slot
}

// Push copies *v behind the last value.
func (q *FIFO[T]) Push(p *Pool[T], v *T) {
	slot, _ := q.Slot(p)
	*slot = *v
}

// PushSparing is Push for one of many queues that mostly stay short, whatever p says.
func (q *FIFO[T]) PushSparing(p *Pool[T], v *T) {
	if q.n < Len && q.Open() == nil {
		q.link(p.For(Small))
	}
	q.Push(p, v)
}

// PushChunk moves c's values in and returns an empty chunk of the same size for it.
func (q *FIFO[T]) PushChunk(p *Pool[T], c *Chunk[T]) *Chunk[T] {
	if q.take(p, c) {
		return p.For(len(c.Items))
	}
	c.Reset()
	return c
}

// take puts c's values behind the last one, and reports whether it keeps c for that. A
// chunk that is nearly empty is not worth its memory, nor a claim.
func (q *FIFO[T]) take(p *Pool[T], c *Chunk[T]) (kept bool) {
	size := c.Size()
	if t := q.tail; (t != nil && size <= min(Len/2, t.room())) || (p.Sparing && size <= Small && len(c.Items) > Small) {
		q.PushRange(p, c, c.Rd, c.N)
		return false
	}
	q.n += size
	q.link(c)
	return true
}

// Append moves all of c to the end.
func (q *FIFO[T]) Append(p *Pool[T], c *Chunk[T]) {
	if !q.take(p, c) {
		p.Put(c)
	}
}

// AppendAll moves other's values behind the last one; other is empty then.
func (q *FIFO[T]) AppendAll(other *FIFO[T]) {
	if other.head == nil {
		return
	}
	if q.tail == nil {
		q.head = other.head
	} else {
		q.tail.next = other.head
	}
	q.tail = other.tail
	q.n += other.n
	*other = FIFO[T]{}
}

// AppendDensely is AppendAll in which small chunks become one.
func (q *FIFO[T]) AppendDensely(p *Pool[T], other *FIFO[T]) {
	for other.n > 0 {
		q.Append(p, other.TakeHead())
	}
}

// PushRange copies src.Items[a:b] behind the last value.
func (q *FIFO[T]) PushRange(p *Pool[T], src *Chunk[T], a, b int) {
	q.n += b - a
	for a < b {
		t := q.tail
		if t == nil || t.room() == 0 {
			t = p.Next(q.n)
			q.link(t)
		}
		k := min(b-a, t.room())
		t.Append(src, a, a+k)
		a += k
	}
}

// PushFrontRange copies src.Items[a:b] before the first value, in order.
func (q *FIFO[T]) PushFrontRange(p *Pool[T], src *Chunk[T], a, b int) {
	if a >= b {
		return
	}
	q.n += b - a
	if h := q.head; h != nil && h.Rd >= b-a {
		h.leaveRun()
		h.Rd -= b - a
		h.Alike = false
		copy(h.Items[h.Rd:], src.Items[a:b])
		return
	}
	c := p.For(b - a)
	// At the end of the chunk, so that the next give-back finds room before it.
	c.Rd, c.N = len(c.Items)-(b-a), len(c.Items)
	copy(c.Items[c.Rd:], src.Items[a:b])
	c.next = q.head
	q.head = c
	if q.tail == nil {
		q.tail = c
	}
}

// Front returns the first value in place, or nil.
func (q *FIFO[T]) Front() *T {
	if q.head == nil {
		return nil
	}
	return &q.head.Items[q.head.Rd]
}

// Head returns the first chunk, or nil.
func (q *FIFO[T]) Head() *Chunk[T] { return q.head }

// Pop copies the first value to dst and removes it; there must be one.
func (q *FIFO[T]) Pop(p *Pool[T], dst *T) {
	h := q.head
	*dst = h.Items[h.Rd]
	var zero T
	h.Items[h.Rd] = zero
	h.Rd++
	q.n--
	if h.Rd == h.N {
		q.unlinkHead()
		p.Put(h)
	}
}

// Skip removes the first n values, which must be in the first chunk.
func (q *FIFO[T]) Skip(p *Pool[T], n int) {
	h := q.head
	if n == h.Size() {
		p.Put(q.TakeHead())
		return
	}
	clear(h.Items[h.Rd : h.Rd+n])
	h.Rd += n
	q.n -= n
}

// TakeHead unlinks the first chunk; there must be one.
func (q *FIFO[T]) TakeHead() *Chunk[T] {
	h := q.head
	q.n -= h.Size()
	q.unlinkHead()
	return h
}

// PopInto moves up to max values to the end of dst, as far as it has room.
func (q *FIFO[T]) PopInto(p *Pool[T], dst *Chunk[T], limit int) {
	for limit > 0 && q.head != nil && dst.room() > 0 {
		h := q.head
		k := min(limit, h.Size(), dst.room())
		dst.Append(h, h.Rd, h.Rd+k)
		q.Skip(p, k)
		limit -= k
	}
}

// FillHead sees to it that the first n values, or all if they are fewer, are in one chunk. n is Len at most.
func (q *FIFO[T]) FillHead(p *Pool[T], n int) {
	if n = min(n, q.n); n == 0 || q.head.Size() >= n {
		return
	}
	c := p.For(n)
	q.PopInto(p, c, n)
	q.Prepend(&FIFO[T]{head: c, tail: c, n: n})
}

// Prepend moves other's values before the first one; other is empty then.
func (q *FIFO[T]) Prepend(other *FIFO[T]) {
	if other.head == nil {
		return
	}
	other.tail.next = q.head
	q.head = other.head
	if q.tail == nil {
		q.tail = other.tail
	}
	q.n += other.n
	*other = FIFO[T]{}
}

// All calls f for each value from the first on, until f returns false.
func (q *FIFO[T]) All(f func(*T) bool) {
	for c := q.head; c != nil; c = c.next {
		for i := c.Rd; i < c.N; i++ {
			if !f(&c.Items[i]) {
				return
			}
		}
	}
}

// RemoveIf removes the values for which f holds and returns how many.
func (q *FIFO[T]) RemoveIf(p *Pool[T], f func(*T) bool) int {
	var kept FIFO[T]
	before := q.n
	for c := q.head; c != nil; {
		for i := c.Rd; i < c.N; i++ {
			if !f(&c.Items[i]) {
				kept.Push(p, &c.Items[i])
			}
		}
		next := c.next
		p.Put(c)
		c = next
	}
	*q = kept
	return before - q.n
}

// RemoveLast copies the last value for which f holds to dst and removes it; it
// reports whether there is one. It looks at all values, the last chunk first.
func (q *FIFO[T]) RemoveLast(p *Pool[T], dst *T, f func(*T) bool) bool {
	var found, before, prev *Chunk[T] // before is what found follows
	at := -1
	look := func(c, prev *Chunk[T]) {
		for i := c.N - 1; i >= c.Rd; i-- {
			if f(&c.Items[i]) {
				found, before, at = c, prev, i
				return
			}
		}
	}
	if q.tail != nil && q.tail != q.head && q.tail.Size() > 1 {
		look(q.tail, nil) // in most cases; it is not emptied, so nobody asks what it follows
	}
	if at < 0 {
		for c := q.head; c != nil; prev, c = c, c.next {
			look(c, prev) // a later one replaces it
		}
	}
	if at < 0 {
		return false
	}
	q.removeAt(p, dst, found, before, at)
	return true
}

// RemoveFirst is RemoveLast for the first such value.
func (q *FIFO[T]) RemoveFirst(p *Pool[T], dst *T, f func(*T) bool) bool {
	var prev *Chunk[T]
	for c := q.head; c != nil; prev, c = c, c.next {
		for i := c.Rd; i < c.N; i++ {
			if f(&c.Items[i]) {
				q.removeAt(p, dst, c, prev, i)
				return true
			}
		}
	}
	return false
}

// removeAt moves found.Items[at] to dst; found follows before, or is the first.
func (q *FIFO[T]) removeAt(p *Pool[T], dst *T, found, before *Chunk[T], at int) {
	*dst = found.Items[at]
	copy(found.Items[at:], found.Items[at+1:found.N])
	found.N--
	var zero T
	found.Items[found.N] = zero
	q.n--
	if found.Size() == 0 {
		q.unlink(found, before)
		p.Put(found)
	}
}

// unlink takes c, which follows prev or is the first, out of the list.
func (q *FIFO[T]) unlink(c, prev *Chunk[T]) {
	if prev == nil {
		q.unlinkHead()
		return
	}
	if prev.next = c.next; q.tail == c {
		q.tail = prev
	}
	c.next = nil
}

func (q *FIFO[T]) link(c *Chunk[T]) {
	c.next = nil
	if q.tail == nil {
		q.head = c
	} else {
		q.tail.next = c
	}
	q.tail = c
}

func (q *FIFO[T]) unlinkHead() {
	h := q.head
	h.leaveRun()
	if q.head = h.next; q.head == nil {
		q.tail = nil
	}
	h.next = nil
}
