package bus

import "sync"

// keyLocks let a part with classes handle each key one at a time while it has several
// handlers, or a handler on another shard still has one of its keys. What has a key is
// claimed singly and locks it, but see keylocks_all.go. What comes to the front of its class meanwhile steps aside to
// follow that lock, and comes before the rest of its class afterwards. Stage.mu guards them.
type keyLocks struct {
	byKey   map[string]*keyLock
	ready   [][]*keyLock // by class: released with followers of it, which may have gone since
	behind  []int        // followers by class
	sides   []sideLists  // by class: the lists of its followers
	retries int          // that are due, and wait for their keys
	recent  int          // claims without a key that it takes to be unused
	share   int          // of the latest envelopes those with a key, up to allKeyed
	unpaid  int          // starts until followers may be put back for whole claims again
	all     *executor    // whose claim has all keys, or nil
	spare   sync.Pool    // *keyLock
}

// keyLock is a key that is in a handler, or that others wait for.
type keyLock struct {
	key       string
	busy      bool
	guest     *passage // who has it on another shard, or nil
	listed    uint32   // a bit for each list of ready ones that it is in
	due       fifo
	followers []followers // by class
	turns     *lanes      // the classes have their shares of each key, too; its queues stay empty
}

// shares returns turns, which knows then of which classes some follow.
func (l *keyLock) shares() *lanes {
	l.turns.held = 0
	for i := range l.followers {
		if l.followers[i].Len() > 0 {
			l.turns.held |= 1 << i
		}
	}
	return l.turns
}

func newKeyLocks(classes int) *keyLocks {
	return &keyLocks{
		byKey: map[string]*keyLock{}, ready: make([][]*keyLock, classes),
		behind: make([]int, classes), sides: make([]sideLists, classes),
	}
}

// keyLocksFor returns those of a part with these settings, or nil.
func keyLocksFor(c *StageConfig) *keyLocks {
	if len(c.Classes) == 0 || !c.sharesKeys() {
		return nil
	}
	return newKeyLocks(len(c.Classes))
}

// Len counts the envelopes that wait for a key. k may be nil.
func (k *keyLocks) Len() int {
	if k == nil {
		return 0
	}
	n := k.retries
	for _, of := range k.behind {
		n += of
	}
	return n
}

// lenOf counts the followers of a class. k may be nil.
func (k *keyLocks) lenOf(class int) int {
	if k == nil {
		return 0
	}
	return k.behind[class]
}

// sidesOf returns the followers of a class, key by key; the first list has the oldest. k may be nil.
func (k *keyLocks) sidesOf(class int) sideLists {
	if k == nil {
		return nil
	}
	return k.sides[class]
}

// left notes that one has left side, a list of that class.
func (k *keyLocks) left(class int, side *followers) {
	k.behind[class]--
	k.sides[class].fix(side)
}

// evicted is left for one that was not claimed.
func (k *keyLocks) evicted(class int, side *followers) {
	k.left(class, side)
	k.prune()
}

// busy says whether a handler has the key. k may be nil.
func (k *keyLocks) busy(key string) bool {
	if k == nil {
		return false
	}
	l := k.byKey[key]
	return l != nil && l.busy
}

// followersOf is how many wait for a key that are of that class or a higher one. k may be nil.
func (k *keyLocks) followersOf(key string, class int) (n int) {
	if k == nil || k.byKey[key] == nil {
		return 0
	}
	for i := range class + 1 {
		n += k.byKey[key].followers[i].Len()
	}
	return n
}

// anyReady says whether a follower may be started.
func (k *keyLocks) anyReady() bool {
	for class, list := range k.ready {
		if len(list) > 0 && k.behind[class] > 0 { // else no claim would look at the list
			return true
		}
	}
	return false
}

// lock locks a key that is not busy.
func (k *keyLocks) lock(s *Stage, key string) *keyLock {
	l := k.byKey[key]
	if l == nil {
		if l, _ = k.spare.Get().(*keyLock); l == nil {
			l = &keyLock{followers: make([]followers, len(k.behind)), turns: newLanes(s.mu.classes.classes)}
		}
		l.key, k.byKey[key] = key, l
	}
	l.busy = true
	return l
}

// unlock lets those go on who wait for l.
func (k *keyLocks) unlock(s *Stage, l *keyLock) {
	l.busy, l.guest = false, nil
	k.recallDue(s, l)
	for i := range k.ready {
		if l.followers[i].Len() > 0 && l.listed&(1<<i) == 0 {
			l.listed |= 1 << i
			k.ready[i] = append(k.ready[i], l)
		}
	}
	k.forget(l)
	k.prune()
}

// prune empties the ready ones of the classes that have no followers any more: no claim may look there again.
// It is not for the making of a claim, where a lock with followers is neither listed nor busy for a moment.
func (k *keyLocks) prune() {
	for class, n := range k.behind {
		for n == 0 && len(k.ready[class]) > 0 {
			l := k.ready[class][0]
			k.unlist(class)
			k.forget(l)
		}
	}
}

// forget drops l unless it is in use.
func (k *keyLocks) forget(l *keyLock) {
	if !l.busy && l.listed == 0 {
		delete(k.byKey, l.key)
		clear(l.turns.owed)
		l.key = ""
		k.spare.Put(l)
	}
}

// claim makes ex's claim of up to limit from the followers of a class, else from its queue.
func (k *keyLocks) claim(s *Stage, ex *executor, class, limit int, force bool) bool {
	if k.claimFollower(s, ex, class, force) {
		return true
	}
	all, p := s.mu.classes, &s.mu.pool
	all.serving = class
	for q := &all.q[class]; q.Len() > 0; {
		head, e := q.Head(), q.Front()
		if k.busy(e.Key) {
			side := &k.byKey[e.Key].followers[class]
			side.PushSparing(p, e)
			k.sides[class].fix(side)
			k.behind[class]++
			q.Skip(p, 1)
			all.n--
			continue
		}
		if n := s.allowedLocked(ex, head, ex.mayClaimLocked(head, min(limit, head.Size())), force); n > 0 {
			s.claimHead(ex, q, n)
			all.n -= n
			return true
		}
		before := q.Len()
		s.setSomeAsideLocked(q, max(1, keyless(head.Items[head.Rd:head.N]))) // one with a key may have to follow a lock
		all.n -= before - q.Len()
	}
	return false
}

// claimFollower claims the first follower of a class whose key is free, or one of a lower
// class that is owed its share of that key.
func (k *keyLocks) claimFollower(s *Stage, ex *executor, class int, force bool) bool {
	for len(k.ready[class]) > 0 {
		l := k.ready[class][0]
		if l.busy || l.followers[class].Len() == 0 {
			k.unlist(class)
			k.forget(l)
			continue
		}
		turn := max(class, l.shares().choose(0))
		q := &l.followers[turn].fifo
		if s.mu.classes.serving = turn; s.allowedLocked(ex, q.Head(), 1, force) == 0 {
			k.recallClass(s, l, turn) // they are set aside from there
			continue
		}
		k.unlist(class)
		s.claimHead(ex, q, 1)
		k.left(turn, &l.followers[turn])
		l.shares().served(turn, 1)
		return true
	}
	return false
}

// unlist takes the first off the ready ones of a class.
func (k *keyLocks) unlist(class int) {
	list := k.ready[class]
	list[0].listed &^= 1 << class
	if list[0], k.ready[class] = nil, list[1:]; len(list) == 1 {
		k.ready[class] = list[:0] // its memory is used again
	}
}

// deferRetry lets e, a retry that is due, wait for its key, which is busy.
func (k *keyLocks) deferRetry(s *Stage, e *Envelope) {
	k.byKey[e.Key].due.PushSparing(&s.mu.pool, e)
	k.retries++
}

// eachDue calls f with the queues of the retries that wait for their keys. k may be nil.
func (k *keyLocks) eachDue(f func(*fifo)) {
	if k == nil || k.retries == 0 {
		return
	}
	for _, l := range k.byKey {
		f(&l.due)
	}
}

// recall puts all who wait for keys back to where they came from. k may be nil.
func (k *keyLocks) recall(s *Stage) {
	if k.Len() == 0 {
		return
	}
	for _, l := range k.byKey {
		k.recallDue(s, l)
		for i := range k.behind {
			k.recallClass(s, l, i)
		}
	}
	k.prune()
}

func (k *keyLocks) recallDue(s *Stage, l *keyLock) {
	k.retries -= l.due.Len()
	s.mu.due.Prepend(&l.due)
}

func (k *keyLocks) recallClass(s *Stage, l *keyLock, class int) {
	k.sides[class].remove(&l.followers[class])
	q := &l.followers[class].fifo
	k.behind[class] -= q.Len()
	s.mu.classes.n += q.Len()
	s.mu.classes.q[class].Prepend(q)
}

// lockKeysLocked locks the keys of the claim that ex has just made.
func (s *Stage) lockKeysLocked(ex *executor) {
	k, items := s.mu.locks, ex.c.Items[ex.c.Rd:ex.c.N]
	k.unpaid = max(0, k.unpaid-len(items))
	switch {
	case s.noteShareLocked(items) == 0:
		k.recent = max(0, k.recent-1)
	case len(items) == 1:
		ex.locked, k.recent = k.lock(s, items[0].Key), keysRecent
	default:
		k.all, k.recent = ex, keysRecent
	}
}

// keysRecent is for how many claims after one with a key more of these are expected.
const keysRecent = 64

// unused says that no key is locked, waited for or expected: a claim of several classes would be copied
// together, and all from the first key on put back. k may be nil.
func (k *keyLocks) unused() bool { return k == nil || (k.recent == 0 && len(k.byKey) == 0) }
