package bus

import (
	"iter"
	"unsafe"

	"github.com/sedabus/seda/internal/queue"
)

// sorter groups the envelopes of a chunk by way: the next stage, or part of one, that they go to.
// What costs a lock or an atomic is then done once for each way, however many there are. It lives
// on the stack, and knows envelopes by their index.
type sorter struct {
	here  *placement        // by which they have come to their part; nil is unknown
	n     int               // ways, in the order of their first envelopes
	ages  int               // sum over them: how often the stage had moved at that time
	to    [queue.Len]*Stage // nil is the way of all whose stage is unknown
	size  [queue.Len]uint8
	first [queue.Len]uint8
	last  [queue.Len]uint8
	next  [queue.Len]uint8 // by envelope: the one after it on its way
	of    [queue.Len]uint8 // and, for those in bySlip, its way

	// What find has looked up last.
	slip  Slip
	stage *Stage
	there *placement

	// By a hash; 0 is none.
	byStage [256]uint8 // 1 + the way, with open addressing
	bySlip  [256]uint8 // 1 + an envelope whose slip alone has decided its way
}

// hashOf is Fibonacci hashing of an address (Knuth, TAOCP 3, 6.4).
func hashOf(p unsafe.Pointer) uint8 { return uint8(uint64(uintptr(p)) * 0x9e3779b97f4a7c15 >> 56) }

// known returns the way of e if one of the items before it tells, else -1. It is small enough to be inlined.
func (o *sorter) known(items []Envelope, e *Envelope) int {
	if j := o.bySlip[hashOf(unsafe.Pointer(e.Slip.route))]; j != 0 && items[j-1].Slip == e.Slip && !e.rekeyed() { //nolint:gosec // only hashed
		return int(o.of[j-1])
	}
	return -1
}

// find returns the way that e, the i-th envelope, takes from s.
func (o *sorter) find(s *Stage, e *Envelope, i int) (w int) {
	if e.Slip != o.slip {
		o.slip, o.stage, o.there = e.Slip, e.Slip.resolve(s.bus), nil
		if o.stage != nil {
			o.there = o.stage.place.Load()
		}
	}
	if o.there == nil {
		w = o.wayTo(o.stage, 0)
	} else if w = o.wayTo(s.partIn(o.there, e), o.there.age); e.rekeyed() || !o.here.staysIn(o.there) {
		return w
	}
	o.bySlip[hashOf(unsafe.Pointer(e.Slip.route))], o.of[i] = uint8(i+1), uint8(w) //nolint:gosec // only hashed
	return w
}

// wayTo returns the way to a stage that has moved so often.
func (o *sorter) wayTo(to *Stage, age int) int {
	at := hashOf(unsafe.Pointer(to)) //nolint:gosec // only hashed
	for ; o.byStage[at] != 0; at++ {
		if w := int(o.byStage[at] - 1); o.to[w] == to {
			return w
		}
	}
	o.to[o.n] = to
	o.n++
	o.ages += age
	o.byStage[at] = uint8(o.n)
	return o.n - 1
}

// add puts the i-th envelope last on a way.
func (o *sorter) add(w, i int) {
	if o.size[w] == 0 {
		o.first[w] = uint8(i)
	} else {
		o.next[o.last[w]] = uint8(i)
	}
	o.last[w] = uint8(i)
	o.size[w]++
}

// on returns the envelopes of a way, in order.
func (o *sorter) on(w int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i, left := o.first[w], o.size[w]; left > 0 && yield(int(i)); left-- {
			i = o.next[i]
		}
	}
}

// before is how many envelopes of a way come before the end-th of the chunk.
func (o *sorter) before(w, end int) (n int) {
	if int(o.last[w]) < end {
		return int(o.size[w])
	}
	for i := o.first[w]; int(i) < end; i = o.next[i] {
		n++
	}
	return n
}

// nth returns the envelope of a way that has n before it there.
func (o *sorter) nth(w, n int) int {
	i := o.first[w]
	for range n {
		i = o.next[i]
	}
	return int(i)
}

// mayFailLate says whether one of c may be refused on another way than the first.
func (o *sorter) mayFailLate(c *chunk) bool {
	for w := 1; w < o.n; w++ {
		for i := range o.on(w) {
			if o.to[w] == nil || !o.to[w].takesAll(c.Items[i:i+1]) {
				return true
			}
		}
	}
	return false
}

// stale says whether a next stage has moved meanwhile, so that a key may be on two ways.
func (o *sorter) stale() bool {
	ages := 0
	for _, to := range o.to[:o.n] {
		if to != nil {
			ages += to.whole.ageNow()
		}
	}
	return ages != o.ages
}
