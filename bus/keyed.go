package bus

import (
	"cmp"
	"hash/maphash"
	"runtime"
	"slices"
	"time"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/internal/shrink"
)

// keyed is the queue of an ordered stage, guarded by Stage.mu. Keys are spread
// over slots, each a FIFO. While handlers are fast an executor owns a slot for
// the length of its claim, which costs nothing by key. While they are slow, or
// when a handler holds a key, claims are of one envelope and hold just its
// key, so that the other keys of the slot pass.
type keyed struct {
	slots  []keySlot
	serial bool          // all keys are one; immutable
	swift  bool          // one executor does best, see keyed_width.go
	votes  int           // for that, 0 to swiftVotes
	net    time.Duration // the service time that votes next
	trial  swiftTrial
	seed   maphash.Seed
	marked bool // envelopes may have marks; in sharded mode the field has another use
	added  bool // it has more slots than keySlots, see addSlotsLocked
	ready  slotList
	turns  uint8 // claims, see favourOldest
	sides  sideLists
	n      int  // envelopes in all slots and side lists
	aside  int  // of them: follow a retry that waits for its time, while other keys pass
	stuck  bool // a slot that has something was not offered again: its next stage had no room

	// In sharded mode, where a key is handled one at a time in any stage:
	loose  bool // the stage is unordered: no key is none, and a retry lets others pass
	brief  bool // the part is plain again as soon as there are no guests
	guests int  // keys that are held for handlers on other shards

	// began is the bus clock before which no claim was made but those known to be stuck: there may be
	// thousands, and each publish beside a shedder asks. For leases it may be later, see findStuckLeasesLocked.
	began int64
}

// keySlots is the number of slots of a stage ordered by key. Slots are for fast
// handlers, of which no more than GOMAXPROCS run at once: four for each keep
// them busy, and more would make claims smaller. But see addSlotsLocked.
func keySlots() int {
	n := leastSlots
	for n < 4*runtime.GOMAXPROCS(0) && n < mostSlots {
		n *= 2
	}
	return n
}

const (
	leastSlots = 8
	mostSlots  = 64
)

type keySlot struct {
	q      fifo
	held   map[string]*followers // keys that are being handled or retried
	peak   shrink.Peak           // of held
	busy   bool                  // owned by an executor
	failed *followers            // of the key that has failed in its claim, or nil
	ready  bool                  // in the ready list
	next   *keySlot
	also   *keySlot // the next that its owner has, see keyed_span.go

	resumed resumedLine
}

// slotList is a FIFO of slots that may have something to start.
type slotList struct {
	head, tail *keySlot
	n          int
}

func (l *slotList) push(s *keySlot) {
	s.next, s.ready = nil, true
	if l.tail == nil {
		l.head = s
	} else {
		l.tail.next = s
	}
	l.tail = s
	l.n++
}

// toFront makes s, which is listed, the first.
func (l *slotList) toFront(s *keySlot) {
	if l.head == s {
		return
	}
	before := l.head
	for before.next != s {
		before = before.next
	}
	if before.next = s.next; l.tail == s {
		l.tail = before
	}
	s.next, l.head = l.head, s
}

func (l *slotList) pop() *keySlot {
	s := l.head
	if l.head = s.next; l.head == nil {
		l.tail = nil
	}
	s.next, s.ready = nil, false
	l.n--
	return s
}

func newKeyed(o Order, handlers int) *keyed {
	k := &keyed{serial: o == InOrder, seed: maphash.MakeSeed()}
	n := 1
	if !k.serial && handlers > 1 {
		n = keySlots()
	}
	k.slots = make([]keySlot, n)
	return k
}

// orderKey is the key under which e is held.
func (k *keyed) orderKey(key string) string {
	if k.serial {
		return ""
	}
	return key
}

func (k *keyed) slotOf(key string) *keySlot {
	if len(k.slots) == 1 {
		return &k.slots[0]
	}
	if k.loose {
		return k.looseSlotOf(key)
	}
	return &k.slots[maphash.String(k.seed, key)&uint64(len(k.slots)-1)]
}

// mark returns what the slot of a key follows from, never 0. Who publishes computes it
// before it has the lock, which all others wait for.
func (k *keyed) mark(key string) uint8 { return uint8(maphash.String(k.seed, key))&(mostSlots-1) + 1 }

func (k *keyed) markAll(c *chunk, a, b int) {
	for i := a; i < b; i++ {
		if e := &c.Items[i]; e.flags&flagCopy == 0 { // a copy has its place in the group there
			e.member = k.mark(e.Key)
		}
	}
}

// slotFor is slotOf for an envelope, which may have its mark.
func (k *keyed) slotFor(e *Envelope) *keySlot {
	if k.marked && e.member != 0 && e.flags&flagCopy == 0 {
		slot := &k.slots[int(e.member-1)&(len(k.slots)-1)]
		if invariant.Enabled {
			invariant.Check(slot == k.slotOf(e.Key), "key %q has the mark of another slot", e.Key)
		}
		return slot
	}
	return k.slotOf(e.Key)
}

func (k *keyed) push(p *queue.Pool[Envelope], e *Envelope) {
	*k.place(p, k.slotFor(e)) = *e
}

// place returns the place for an envelope in slot, counted as queued.
func (k *keyed) place(p *queue.Pool[Envelope], slot *keySlot) *Envelope {
	if faults.On(faults.KeysMixed) {
		slot = &k.slots[k.n%len(k.slots)]
	}
	e, _ := slot.q.Slot(p)
	k.n++
	k.offer(slot)
	return e
}

// pushAll empties q into the slots.
func (k *keyed) pushAll(p *queue.Pool[Envelope], q *fifo) {
	for q.Len() > 0 {
		c := q.TakeHead()
		if !k.allInFirst(c.Items[c.Rd:c.N]) {
			k.pushRange(p, c, c.Rd, c.N)
			p.Put(c)
			continue
		}
		k.n += c.Size()
		k.slots[0].q.Append(p, c)
		k.offer(&k.slots[0])
	}
}

// allInFirst says that the envelopes belong to the first slot, so that they need not be spread.
func (k *keyed) allInFirst(items []Envelope) bool {
	return len(k.slots) == 1 || (k.loose && keyless(items) == len(items))
}

// pushRange copies c.Items[a:b] into the slots.
func (k *keyed) pushRange(p *queue.Pool[Envelope], c *chunk, a, b int) {
	if k.allInFirst(c.Items[a:b]) {
		k.n += b - a
		k.slots[0].q.PushRange(p, c, a, b)
		k.offer(&k.slots[0])
		return
	}
	for i := a; i < b; i++ {
		e := &c.Items[i]
		if q := &k.slotFor(e).q; q.Open() != nil && !k.stuck && !faults.On(faults.KeysMixed) { // it has been offered
			q.Open().Alike = false
			*q.Extend() = *e
			k.n++
			continue
		}
		k.push(p, e)
	}
}

// whole says whether chunks move in and out whole, whatever their keys are.
func (k *keyed) whole() bool { return len(k.slots) == 1 && !k.loose }

// pushChunk moves all of c in and returns a chunk for it, which the caller resets when it has released the lock.
func (k *keyed) pushChunk(p *queue.Pool[Envelope], c *chunk) *chunk {
	if !k.allInFirst(c.Items[c.Rd:c.N]) {
		k.pushRange(p, c, c.Rd, c.N)
		return c
	}
	k.n += c.Size()
	c = k.slots[0].q.PushChunk(p, c)
	k.offer(&k.slots[0])
	return c
}

// offer lists slot if it may have something to start.
func (k *keyed) offer(slot *keySlot) {
	if !slot.busy && !slot.ready && slot.q.Len() > 0 {
		k.ready.push(slot)
	}
}

// offerAll lists every slot again: room may have come for a next stage. Where some have
// waited for that, the oldest envelopes come first, since it may be for one only.
func (k *keyed) offerAll() {
	var room [mostSlots + 1]*keySlot
	slots := room[:0]
	for i := range k.slots {
		if slot := &k.slots[i]; !slot.busy && slot.q.Len() > 0 {
			slots = append(slots, slot)
		}
	}
	if k.stuck && len(slots) > 1 {
		for k.ready.n > 0 {
			k.ready.pop()
		}
		slices.SortFunc(slots, func(a, b *keySlot) int { return cmp.Compare(a.q.Front().entered, b.q.Front().entered) })
	}
	k.stuck = false
	for _, slot := range slots {
		k.offer(slot)
	}
}

// taken says whether a handler has one of that key, in an unordered stage.
func (k *keyed) taken(key string) bool {
	if k == nil || !k.loose || key == "" {
		return false
	}
	slot := k.slotOf(key)
	return slot.busy || slot.held[key] != nil
}

// has says whether a handler or a retry has that key, or its slot, or its line is between two calls.
func (k *keyed) has(key string) bool {
	slot := k.slotOf(key)
	return slot.busy || slot.held[k.orderKey(key)] != nil || (!k.serial && slot.resumedOf(key) > 0)
}

// inSlots is how many wait that are not known to follow a key that is held.
func (k *keyed) inSlots() (n int) {
	for i := range k.slots {
		n += k.slots[i].q.Len()
	}
	return n
}

// followersOf is how many wait for a key that a handler or a retry has. k may be nil.
func (k *keyed) followersOf(key string) int {
	if k == nil || k.n == 0 || k.serial {
		return 0
	}
	if side := k.slotOf(key).held[key]; side != nil {
		return side.Len()
	}
	return 0
}

func (slot *keySlot) hold(key string) {
	if slot.held[key] == nil {
		slot.holdWith(key, newFollowers())
	}
}

func (slot *keySlot) holdWith(key string, side *followers) {
	if slot.held == nil {
		slot.held = map[string]*followers{}
	}
	slot.held[key] = side
}

// release lets key's followers go on, before what came later.
func (k *keyed) release(slot *keySlot, key string) {
	side := slot.held[key]
	shrink.Delete(&slot.held, key, &slot.peak)
	if side != nil {
		k.sides.remove(side)
		if side.delayed {
			k.aside -= side.Len()
		}
		if side.guest != nil { // its retry has ended before it was done
			k.guests--
		}
		slot.resume(key, side.Len())
		slot.q.PrependRun(&side.fifo) // all but the first may come back at once
		if slot.failed == side {
			slot.failed = nil
		}
		side.recycle()
	}
	k.offer(slot)
	if k.loose && slot.ready && slot.q.Len() > 0 && slot.q.Front().flags&flagRequeued != 0 {
		k.ready.toFront(slot) // a retry that has waited for its key comes before fresh work
	}
}

// finish ends ex's claim of a slot or a key.
func (k *keyed) finish(ex *executor) {
	if ex.holding {
		k.release(ex.slot, ex.key)
	} else if !ex.passed {
		for slot := ex.slot; slot != nil; slot = slot.also {
			slot.failed, slot.resumed = nil, resumedLine{}
		}
		k.disown(ex)
	}
	ex.slot, ex.holding, ex.passed, ex.retries = nil, false, false, false
}

// keepOnlyKey turns ex's claim of a slot into one of the key that it is
// handling, so that others can go on with the slot. If the handler has written to its envelope's key, that may be
// of a slot which ex never had. It is held there all the same: reslotLocked needs each key in one slot only.
func (k *keyed) keepOnlyKey(ex *executor, key string) {
	k.disown(ex)
	k.take(ex, k.slotOf(key), key)
}

// isClaimedBy says whether ex's claim has that key. It may not, if a handler has written to its envelope's.
func (k *keyed) isClaimedBy(ex *executor, key string) bool {
	return ex.owns(k.slotOf(key)) && (!ex.holding || ex.key == k.orderKey(key))
}

// holdForRetry leaves the key of ex's envelope held while it waits for its
// retry. The rest of the claim has been put back.
func (k *keyed) holdForRetry(ex *executor, key string) {
	if ex.holding {
		ex.holding, ex.passed = false, true // the hold goes to the retry
		return
	}
	slot := k.slotOf(key)
	slot.hold(k.orderKey(key))
	slot.failed = slot.held[k.orderKey(key)]
	ex.retries = true
}

// settling says that the retry of that key waits for the end of the claim in which it has failed:
// what came before it there has to reach the next stage first. k may be nil.
func (k *keyed) settling(key string) bool {
	if k == nil || k.loose {
		return false
	}
	slot := k.slotOf(key)
	return slot.failed != nil && slot.failed == slot.held[k.orderKey(key)]
}

// delay says whether key is held by a retry that waits for its time. In a stage
// with one order for all its followers are the whole queue, and wait like it.
func (k *keyed) delay(key string, on bool) {
	if k.serial || k.loose {
		return
	}
	side := k.slotOf(key).held[key]
	if side == nil || side.delayed == on {
		return
	}
	if side.delayed = on; on {
		k.aside += side.Len()
	} else {
		k.aside -= side.Len()
	}
}

// followers is how many wait behind the retries that wait for their time. At least one retry must wait.
func (k *keyed) followers() int {
	if k.serial {
		return k.n
	}
	return k.aside
}

// stick counts the followers of a handler that is stuck like those of a delayed retry.
func (k *keyed) stick(side *followers) {
	side.delayed, side.stuck = true, true
	k.aside += side.Len()
}

// before says whether e entered before o: the clock is coarse, so that ids
// decide between those of one tick.
func (e *Envelope) before(o *Envelope) bool {
	return e.entered < o.entered || (e.entered == o.entered && e.id < o.id)
}

// drain empties the queue into f.
func (k *keyed) drain(p *queue.Pool[Envelope], f func(*Envelope)) {
	for i := range k.slots {
		slot := &k.slots[i]
		for _, side := range slot.held {
			k.sides.remove(side)
			drainFIFO(&side.fifo, p, f)
		}
		drainFIFO(&slot.q, p, f)
	}
	k.n, k.aside = 0, 0
}

func drainFIFO(q *fifo, p *queue.Pool[Envelope], f func(*Envelope)) {
	if q.Len() == 0 {
		return // before e is allocated
	}
	var e Envelope
	for q.Len() > 0 {
		q.Pop(p, &e)
		f(&e)
	}
}
