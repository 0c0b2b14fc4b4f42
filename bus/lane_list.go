package bus

// laneList is a FIFO of lanes that have something to claim.
type laneList struct {
	head, tail *lane
	n          int
}

func (l *laneList) push(x *lane) {
	x.next, x.listed = nil, true
	if l.tail == nil {
		l.head = x
	} else {
		l.tail.next = x
	}
	l.tail = x
	l.n++
}

// lead moves x to the front.
func (l *laneList) lead(x *lane) {
	if l.head == x {
		return
	}
	before := l.head
	for before.next != x {
		before = before.next
	}
	if before.next = x.next; l.tail == x {
		l.tail = before
	}
	x.next, l.head = l.head, x
}

func (l *laneList) pop() *lane {
	x := l.head
	if l.head = x.next; l.head == nil {
		l.tail = nil
	}
	x.next, x.listed = nil, false
	l.n--
	return x
}

// remove takes x out if it is listed.
func (l *laneList) remove(x *lane) {
	if !x.listed {
		return
	}
	l.lead(x)
	l.pop()
}
