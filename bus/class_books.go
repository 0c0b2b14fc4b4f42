package bus

// bookings is what a claim has done to the minimum shares of classes. All of it is booked when it is made. What is
// not started has to be taken out again, or a class with slow calls would pay many starts for one.
type bookings struct {
	claim       uint64 // its number: not each is booked
	stage, edge booking
}

// booking is that for one set of shares.
type booking struct {
	in      *lanes            // nil is none
	earners uint32            // a bit for each class that had work
	surplus [maxClasses]int32 // hundredths that a class got without being owed them
}

// served books n envelopes of class i, and returns how many hundredths of them it was not owed.
func (l *lanes) served(i, n int) (surplus int) {
	l.wary = max(0, l.wary-n)
	for j := range l.q {
		least, most := min(0, l.owed[j]), l.most
		if !l.waits(j) {
			least, most = 0, l.saves
		}
		owed := l.owed[j] + n*l.classes[j].MinShare // its own starts count as well
		if j == i {
			owed -= n * wholeOne
			surplus = max(0, least-owed)
		}
		l.owed[j] = min(max(least, owed), most)
	}
	return surplus
}

// add is l.served, so that it can be undone.
func (b *booking) add(l *lanes, class, n int) {
	b.in, b.earners = l, 0
	b.surplus[class] += int32(l.served(class, n))
	for j := range l.q {
		if l.waits(j) {
			b.earners |= 1 << j
		}
	}
}

// undo takes items out of the shares.
func (b *booking) undo(items []Envelope) {
	l := b.in
	if l == nil {
		return
	}
	var own [maxClasses]int
	for i := range items {
		own[l.classOf(&items[i])]++
	}
	for j := range l.q {
		back := own[j]*wholeOne - len(items)*l.classes[j].MinShare
		if back > 0 || b.earners&(1<<j) == 0 {
			back = max(0, back-int(b.surplus[j]))
		}
		l.owed[j] = min(l.owed[j]+back, l.most)
	}
}

// unbookLocked takes the envelopes a to b, the rest of ex's claim, out of the shares.
func (ex *executor) unbookLocked(a, b int) {
	if k := &ex.booked; k.claim == ex.seq {
		k.stage.in.beWary()
		k.stage.undo(ex.c.Items[a:b])
		k.edge.undo(ex.c.Items[a:b])
	}
}
