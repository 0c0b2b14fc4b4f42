package bus

import (
	"container/heap"
	"sync"
)

// followers are the envelopes of a key that is held, in a side list.
type followers struct {
	fifo
	delayed bool     // it is held by a retry that waits for its time
	stuck   bool     // or, with delayed, by a handler that does not return or a consumer that does not settle
	at      int32    // its place in the sideLists, from 1; 0 is none
	guest   *passage // or by a handler on another shard
}

// followersPool is there because each call of a slow handler holds its key.
var followersPool = sync.Pool{New: func() any { return new(followers) }} //nolint:gochecknoglobals // they carry no state between uses

func newFollowers() *followers {
	f, _ := followersPool.Get().(*followers)
	return f
}

// recycle gives up f, which is empty and known to nobody.
func (f *followers) recycle() {
	*f = followers{}
	followersPool.Put(f)
}

// sideLists are those that are not empty, as a heap by their first envelopes. In an outage a retry
// may hold every key, and each publish to a stage with DropOldest asks for the oldest.
type sideLists []*followers

// fix is called when f may have another first envelope, or none.
func (l *sideLists) fix(f *followers) {
	switch {
	case f.Len() == 0:
		l.remove(f)
	case f.at == 0:
		heap.Push(l, f)
	default:
		heap.Fix(l, int(f.at-1))
	}
}

func (l *sideLists) remove(f *followers) {
	if f.at > 0 {
		heap.Remove(l, int(f.at-1))
	}
}

func (l *sideLists) Len() int           { return len(*l) }
func (l *sideLists) Less(i, j int) bool { return (*l)[i].Front().before((*l)[j].Front()) }

func (l *sideLists) Swap(i, j int) {
	all := *l
	all[i], all[j] = all[j], all[i]
	all[i].at, all[j].at = all[j].at, all[i].at
}

// Push is for package heap.
func (l *sideLists) Push(v any) {
	f, _ := v.(*followers)
	*l = append(*l, f)
	f.at = int32(len(*l))
}

// Pop is for package heap.
func (l *sideLists) Pop() any {
	all, last := *l, len(*l)-1
	f := all[last]
	all[last], f.at, *l = nil, 0, all[:last]
	if last == 0 && cap(all) > mostSlots {
		*l = nil
	}
	return f
}

// oldest finds the queue with the oldest envelope that was never started, or nil, and whose list that is.
func (k *keyed) oldest() (from *fifo, of *followers) {
	var first *Envelope
	consider := func(q *fifo, side *followers) (atFront bool) {
		e := firstOf(q)
		if e != nil && (first == nil || e.before(first)) {
			first, from, of = e, q, side
		}
		return e == q.Front()
	}
	for i := range k.slots {
		consider(&k.slots[i].q, nil)
	}
	for i, side := range k.sides {
		if consider(&side.fifo, side) && i == 0 {
			break
		}
	}
	return from, of
}

// mostOfOneKey is about how many of those that wait in the stage may have the same key. k may be nil.
// There may be too many side lists to look at each: a long one is among the old ones.
func (k *keyed) mostOfOneKey(waiting int) (n int) {
	if k == nil {
		return waiting
	}
	const few = 16
	for _, side := range k.sides[:min(len(k.sides), few)] {
		n = max(n, side.Len())
	}
	for i := range k.slots { // followers are back there after each call
		n = max(n, k.slots[i].q.Len())
	}
	return max(n, waiting-k.n)
}

// beginsWithLine says that the first two of slot have one key, as followers have that are back between two calls.
func (slot *keySlot) beginsWithLine() bool {
	first := slot.q.Front()
	for e := range slot.q.All {
		if e != first {
			return e.Key == first.Key && e.Key != ""
		}
	}
	return false
}

// evicted notes that one of side has gone.
func (k *keyed) evicted(side *followers) {
	if side.delayed {
		k.aside--
	}
	k.sides.fix(side)
}
