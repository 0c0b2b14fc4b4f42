// Package list is an intrusive doubly linked list: each member holds its own [Link], so
// that to join allocates nothing, which it would with container/list. All operations
// but [List.Intact] take constant time.
//
// Nothing here is safe for concurrent use: whatever guards a list guards the links of
// its members, too.
package list

import "github.com/sedabus/seda/internal/invariant"

// Link is the place of a T in one list at a time. The zero value is in none. It must not
// be copied while it is in one.
type Link[T any] struct {
	next, prev *Link[T]
	of         *T // nil unless it is in a list
}

// Listed reports whether k is in a list.
func (k *Link[T]) Listed() bool { return k.of != nil }

// Next returns the member behind that of k, or nil. Who removes members while walking a
// list asks for it first.
func (k *Link[T]) Next() *T { return k.next.member() }

func (k *Link[T]) member() *T {
	if k == nil {
		return nil
	}
	return k.of
}

// List is members in the order in which they were pushed. The zero value is empty.
type List[T any] struct {
	head, tail *Link[T]
	n          int
}

// Len returns the number of members.
func (l *List[T]) Len() int { return l.n }

// Front returns the first member, or nil.
func (l *List[T]) Front() *T { return l.head.member() }

// Back returns the last member, or nil.
func (l *List[T]) Back() *T { return l.tail.member() }

// Intact reports whether the links agree with each other, and with the ends and the length of l.
// It takes linear time, and is for checks.
func (l *List[T]) Intact() bool {
	var prev *Link[T]
	n := 0
	for k := l.head; k != nil; prev, k = k, k.next {
		if n++; k.prev != prev || !k.Listed() {
			return false
		}
	}
	return prev == l.tail && n == l.n
}

// Push appends v by its link k, which must be in no list.
func (l *List[T]) Push(v *T, k *Link[T]) {
	if invariant.Enabled && k.Listed() {
		invariant.Violated("a %T is pushed to a list while it is in one", v)
	}
	*k = Link[T]{prev: l.tail, of: v}
	if l.tail == nil {
		l.head = k
	} else {
		l.tail.next = k
	}
	l.tail = k
	l.n++
}

// Remove takes out the member of k, which must be in l.
func (l *List[T]) Remove(k *Link[T]) {
	if invariant.Enabled && ((k.prev == nil) != (l.head == k) || (k.next == nil) != (l.tail == k)) {
		invariant.Violated("a %T is removed from a list that it is not in", k.of)
	}
	if k.prev == nil {
		l.head = k.next
	} else {
		k.prev.next = k.next
	}
	if k.next == nil {
		l.tail = k.prev
	} else {
		k.next.prev = k.prev
	}
	*k = Link[T]{}
	l.n--
}
