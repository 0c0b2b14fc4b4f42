package queue

// run is a stretch of several chunks whose values belong together, so that it can leave
// its queue as it came, in one step. Its first chunk has it, and keeps its memory for the next one.
type run[T any] struct {
	last   *Chunk[T] // nil once it is over
	end    int       // what is in last from here on came later
	behind int       // its values in the chunks after the first
}

func (r *run[T]) over() bool { return r == nil || r.last == nil }

// PrependRun is Prepend for values that MoveRun may take out again. RemoveFirst and RemoveLast must
// not be used on q while they are there.
func (q *FIFO[T]) PrependRun(other *FIFO[T]) {
	if h, t := other.head, other.tail; h != t {
		if h.run == nil {
			h.run = new(run[T])
		}
		*h.run = run[T]{last: t, end: t.N, behind: other.n - h.Size()}
	}
	q.Prepend(other)
}

// MoveRun moves the first value to the end of dst, a queue as for PushSparing, and perhaps
// those with it that came by the same PrependRun. It returns how many; q must have one.
func (q *FIFO[T]) MoveRun(p *Pool[T], dst *FIFO[T]) int {
	h, r := q.head, q.head.run
	if r.over() {
		dst.PushSparing(p, q.Front())
		q.Skip(p, 1)
		return 1
	}
	last, n := r.last, h.Size()+r.behind
	if q.head = last.next; q.head == nil {
		q.tail = nil
	}
	q.n -= n + last.N - r.end
	q.PushFrontRange(p, last, r.end, last.N)
	clear(last.Items[r.end:last.N])
	r.last, last.next, last.N = nil, nil, r.end
	dst.AppendAll(&FIFO[T]{head: h, tail: last, n: n})
	return n
}

// leaveRun lets the run that begins with c, if any, begin with the next chunk.
func (c *Chunk[T]) leaveRun() {
	r := c.run
	if r.over() {
		return
	}
	if c.next == r.last {
		r.last = nil
		return
	}
	r.behind -= c.next.Size()
	c.next.endRun()
	c.run, c.next.run = c.next.run, r
}

func (c *Chunk[T]) endRun() {
	if c.run != nil {
		c.run.last = nil
	}
}
