package bus

import (
	"hash/maphash"
	"slices"
	"sync"
)

// passage is what a stage that moves knows of an executor that is in the middle of
// something. In a handler it keeps the key of its envelope: nothing of that key
// starts where it belongs now, until the executor is done. If it is only settling,
// which takes no handler, the whole stage waits for it.
type passage struct {
	whole *Stage
	from  *Stage
	key   string
	start int64 // of the executor's claim
	pace  pace  // of from, for a part that has none yet
	kept  bool  // a retry holds the key from now on; the executor's own
	mu    struct {
		sync.Mutex
		over  bool
		gates bool   // the stage waits for it
		to    *Stage // where its key is held, or nil
	}
}

// noteHandlers gives passes to those who are at work for p, of which nothing that
// was claimed is left to be started. p is locked.
func (mv *move) noteHandlers(p *Stage) {
	for _, ex := range p.mu.execs {
		if !ex.working {
			continue
		}
		if ex.pass == nil {
			ex.pass = &passage{whole: mv.whole, from: p, start: ex.start, pace: p.mu.pace}
			mv.whole.limits.beginPassage()
		}
		ex.slot, ex.locked, ex.holding, ex.passed, ex.retries = nil, nil, false, false, false
		p.mu.locks.unlockAll(ex) // or a job would lock its key in what is about to be replaced
		w, ok := ex.pinLocked()
		var e *Envelope
		if ok {
			if e = ex.heldUpByLocked(w); e != nil {
				ex.pass.key = e.Key
				mv.pass = append(mv.pass, ex.pass)
			}
			ex.claim.Store(w)
		}
		ex.pass.begin(e == nil)
		if w&claimJob != 0 {
			mv.awaitJob(ex.jobDone)
		}
	}
}

// heldUpByLocked is handledLocked, or the envelope that has ended after its call: a hook or the journal
// may be told of that for as long as a handler takes.
func (ex *executor) heldUpByLocked(w uint32) *Envelope {
	if cur := claimCur(w); cur > claimSettled(w) && ex.c.Items[cur-1].id == ex.gaveUp {
		return &ex.c.Items[cur-1]
	}
	return ex.handledLocked(w)
}

// awaitJob lets the stage wait until somebody has settled what an executor had
// finished before.
func (mv *move) awaitJob(done <-chan struct{}) {
	mv.whole.gate.Add(1)
	go func() { // ends when it is settled
		<-done
		mv.whole.openGate()
	}()
}

func (p *passage) begin(gates bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.to = nil
	if gates && !p.mu.gates {
		p.mu.gates = true
		p.whole.gate.Add(1)
	}
}

// settleIn holds the key where it belongs now.
func (p *passage) settleIn(place *placement) {
	if !place.keyed(p.key) {
		return
	}
	to := place.ofKey(p.key)
	to.mu.Lock()
	defer to.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.over && p.kept { // a retry has the key meanwhile
		to.mu.keyed.holdOf(p.key)
		to.mu.keyed.delay(p.key, true)
		return
	}
	if p.mu.over || (to == p.from && to.mu.keyed == nil && to.mu.locks == nil) { // it has one handler, and that is this one
		return
	}
	to.hostKeyLocked(p)
	p.mu.to = to
}

// hostKeyLocked holds the key of p at s.
func (s *Stage) hostKeyLocked(p *passage) {
	m := &s.mu
	if m.classes != nil {
		if m.locks == nil {
			m.locks = newKeyLocks(len(m.cfg.Classes))
		}
		m.locks.lock(s, p.key).guest = p
		return
	}
	if m.keyed == nil {
		m.keyed = newLoose(true)
		m.keyed.pushAll(&m.pool, &m.back)
		m.keyed.pushAll(&m.pool, &m.q)
	}
	m.keyed.holdFor(p)
	if m.desk != nil && m.pace.borne == 0 { // no call may ever end here if the key's line has all credits
		m.pace = p.pace
	}
}

// end is called when the executor is done. No lock is held.
func (p *passage) end() {
	p.mu.Lock()
	p.mu.over = true
	to, gates := p.mu.to, p.mu.gates
	p.mu.Unlock()
	if to != nil {
		to.mu.Lock()
		if to.mu.keyed != nil {
			to.mu.keyed.endHold(p)
		}
		if k := to.mu.locks; k.busy(p.key) && k.byKey[p.key].guest == p {
			k.unlock(to, k.byKey[p.key])
		}
		to.unlockAndStart()
	}
	if gates {
		p.whole.openGate()
	}
	p.whole.endPassage()
}

// newLoose returns the queue of an unordered part that has to keep keys apart:
// several of its handlers run at once, or, where it is brief, one of another shard
// still has a key of its own.
func newLoose(brief bool) *keyed {
	k := newKeyed(ByKey, mostSlots)
	k.loose, k.brief = true, brief
	k.slots = make([]keySlot, 1+len(k.slots))
	return k
}

// looseSlotOf is slotOf there. What has no key has the first slot to itself: a claim with
// a key in it owns its slot, and would leave all of that to one handler.
func (k *keyed) looseSlotOf(key string) *keySlot {
	if key == "" {
		return &k.slots[0]
	}
	return &k.slots[1+maphash.String(k.seed, key)&uint64(len(k.slots)-2)]
}

// sharesKeys says whether a part with these settings has several handlers for its keys.
func (c *StageConfig) sharesKeys() bool {
	return c.Concurrency > 1 && !c.Spread && !c.Pull && c.Delivery != PubSub
}

// keyedFor returns the queue of a part with these settings, or nil for a plain one.
func keyedFor(c *StageConfig) *keyed {
	switch {
	case c.Order != Unordered:
		return newKeyed(c.Order, c.Concurrency)
	case c.sharesKeys() && len(c.Classes) == 0:
		return newLoose(false)
	default:
		return nil
	}
}

// holdOf holds a key for a retry, which has it from now on.
func (k *keyed) holdOf(key string) {
	slot := k.slotOf(key)
	key = k.orderKey(key)
	slot.hold(key)
	if side := slot.held[key]; side.guest != nil {
		side.guest = nil
		k.guests--
	}
}

// holdFor holds a key for a handler elsewhere.
func (k *keyed) holdFor(p *passage) {
	slot, key := k.slotOf(p.key), k.orderKey(p.key)
	slot.hold(key)
	if slot.held[key].guest == nil {
		k.guests++
	}
	slot.held[key].guest = p
}

// endHold ends that, unless a retry has the key now.
func (k *keyed) endHold(p *passage) {
	slot, key := k.slotOf(p.key), k.orderKey(p.key)
	side := slot.held[key]
	if side == nil || side.guest != p {
		return
	}
	side.guest = nil
	k.guests--
	if p.kept {
		k.delay(p.key, true)
		return
	}
	k.release(slot, key)
}

// unkeyLocked makes the part plain again once no other shard has a key of its own.
func (s *Stage) unkeyLocked() {
	m := &s.mu
	k := m.keyed
	if k.guests > 0 || slices.ContainsFunc(k.slots, func(slot keySlot) bool { return slot.busy || len(slot.held) > 0 }) {
		return
	}
	for i := range k.slots {
		m.back.AppendAll(&k.slots[i].q)
	}
	m.keyed = nil
}
