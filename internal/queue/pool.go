package queue

import "sync"

// Shared is where the Pools of one bus leave the chunks that they do not need; the
// collector takes what a burst left behind. It is safe for concurrent use.
type Shared[T any] struct{ large, small sync.Pool }

// NewShared returns an empty one.
func NewShared[T any]() *Shared[T] { return &Shared[T]{} }

// Get returns an empty chunk with room for Len values.
func (s *Shared[T]) Get() *Chunk[T] { return take[T](&s.large, Len) }

func take[T any](from *sync.Pool, n int) *Chunk[T] {
	if c, ok := from.Get().(*Chunk[T]); ok {
		return c
	}
	return New[T](n)
}

// Put takes back a chunk and forgets its values. One of another size than Len or Small
// stays with its owner.
func (s *Shared[T]) Put(c *Chunk[T]) {
	switch c.Reset(); len(c.Items) {
	case Len:
		s.large.Put(c)
	case Small:
		s.small.Put(c)
	}
}

// Pool recycles chunks: a few at hand, the rest through a Shared.
type Pool[T any] struct {
	large, small stack[T]
	shared       *Shared[T]
	// Sparing says that values are taken a few at a time, so that large chunks would only
	// take memory: short queues get small ones.
	Sparing bool
}

// stack is the chunks of one size that a Pool has at hand.
type stack[T any] [2]*Chunk[T]

func (s *stack[T]) pop() (c *Chunk[T]) {
	c, s[0], s[1] = s[0], s[1], nil
	return c
}

func (s *stack[T]) full() bool { return s[1] != nil }

func (s *stack[T]) push(c *Chunk[T]) {
	c.Reset()
	s[0], s[1] = c, s[0]
}

// NewPool returns an empty pool over shared.
func NewPool[T any](shared *Shared[T]) Pool[T] { return Pool[T]{shared: shared} }

// Get returns an empty chunk with room for Len values.
func (p *Pool[T]) Get() *Chunk[T] { return p.For(Len) }

// For returns an empty chunk with room for n values at least, of Len at most.
func (p *Pool[T]) For(n int) *Chunk[T] {
	hand, from, size := &p.large, &p.shared.large, Len
	if n <= Small {
		hand, from, size = &p.small, &p.shared.small, Small
	}
	if c := hand.pop(); c != nil {
		return c
	}
	return take[T](from, size)
}

// Next returns an empty chunk for a queue of that length to go on in.
func (p *Pool[T]) Next(length int) *Chunk[T] {
	if p.Sparing && length < Len {
		return p.For(Small)
	}
	return p.Get()
}

// Put is Shared.Put.
func (p *Pool[T]) Put(c *Chunk[T]) {
	switch {
	case len(c.Items) == Len && !p.Sparing && !p.large.full():
		p.large.push(c)
	case len(c.Items) == Small && !p.small.full():
		p.small.push(c)
	default:
		p.shared.Put(c)
	}
}
