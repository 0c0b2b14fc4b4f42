package bus

import "slices"

// In sharded mode the stages of a shard run one after the other. An executor that
// has handed a chunk on to a next stage of its shard need not give up its turn for
// that, only to get it back later: it goes on with that stage itself, as long as
// the chunk travels.

// maxAlong is how many hops an executor goes along with before others of its shard
// get their turn: handlers may send work round for ever.
const maxAlong = 16

// scattered is the size from which a claim that falls apart is not followed up at
// once: every stage would make the chunks smaller.
const scattered = 8

// inviteLocked lets ex, which has just handed a chunk on to s, run the next claim
// of s in its own turn. s is locked.
func (ex *executor) inviteLocked(s *Stage, now int64) {
	if ex.size >= scattered && 2*s.queuedLocked() <= ex.size {
		return // its envelopes have gone several ways: more will come together here
	}
	if ex.mayHostLocked(s, now) {
		ex.hostLocked(s, now)
	}
}

// mayHostLocked says whether s, which is locked, may have a claim in ex's turn.
func (ex *executor) mayHostLocked(s *Stage, now int64) bool {
	return ex.along == nil && !ex.feeds && (ex.permit.loops() || ex.guest > 0) && ex.guest < maxAlong && s.home == ex.shard() && !s.blocking &&
		s.mu.active == 0 && !s.whole.limits.beside.Load() && !s.bus.permits.limited.Load() && s.runnableLocked() && s.handledLocked() &&
		(s.mu.pace.mean < slowHandler || !s.slowBranchLocked(ex, now))
}

// claimsFewLocked says that the claim of ex is small although more may wait: all are, or it has only contemporaries.
func (ex *executor) claimsFewLocked() bool {
	s := ex.stage
	return s.mu.batch < scattered || (ex.waited > int64(watchAfter) && ex.size < max(scattered, s.whole.place.Load().n))
}

// feedsLocked says whether ex, which has claimed e and few more at most, keeps its loop afterwards. A stage that runs on fewer
// shards than there are would else make one call for each of a slow next stage, whose other shards would never find anything to take on.
// So with a backlog, and a shard to feed, it has the loop for as long as it was without, and for two calls for each shard at most.
func (ex *executor) feedsLocked(e *Envelope, now int64) bool {
	s, m := ex.stage, &ex.stage.mu
	last, per := m.fedAt, int64(m.per)
	ends := e.Slip.route == nil && m.count.hopped == 0 // else the handler may push a hop
	if m.fedAt = 0; e.Key != "" || ends || !ex.permit.loops() || ex.away != nil || s.backlogLocked() == 0 {
		return false
	}
	shards, width := s.whole.place.Load().n, s.widthLocked()
	if m.fedAt = now; last == 0 || width >= shards {
		return false
	}
	if !ex.feeds {
		if now-last <= 2*per || !s.hasLoopToFeed(shards) {
			return false
		}
		m.feedsUntil = now + min(now-last-per, per*int64(2*shards/width))
	}
	return now+per < m.feedsUntil
}

// hasLoopToFeed says whether one of the first n shards is idle, or would be but for what it takes from that of s:
// if it were fed only once that has run out, it would wait for the next turn of s.
func (s *Stage) hasLoopToFeed(n int) bool {
	return slices.ContainsFunc((*s.bus.loops.Load())[:n], func(l *runLoop) bool {
		if ex := l.watch.at.Load(); ex != nil {
			return l != s.home && ex.stage.home == s.home
		}
		return l.permits.unused()
	})
}

// hostWithLocked is startWithLocked for a part: the executor runs in ex's turn.
func (ex *executor) hostWithLocked(s *Stage, e *Envelope, now int64) bool {
	if s.strayKeyLocked(e.nextKey()) || !ex.mayHostLocked(s, now) || !s.bareLocked() || s.takeForHops(1, 1) == 0 {
		return false
	}
	var set permitSet
	if !set.try(s, &s.whole.limits.permits) {
		s.free.Add(1)
		return false
	}
	ex.along = s.startForHopLocked(set)
	ex.along.guest, ex.along.owner = ex.guest+1, ex.turnOwner()
	ex.along.claimHopLocked(ex.stage, e, now)
	return true
}

// hostLocked starts an executor of s in ex's turn, if there is a claim for it.
func (ex *executor) hostLocked(s *Stage, now int64) {
	var set permitSet
	if !set.try(s, &s.whole.limits.permits) {
		return
	}
	g := s.startForHopLocked(set)
	g.guest, g.owner = ex.guest+1, ex.turnOwner()
	if s.claimLocked(g, now, false) {
		ex.along, ex.clock = g, now
		return
	}
	s.mu.grants = s.releaseSet(set, s.mu.grants)
	s.retireLocked(g)
}

// delayAlong comes before what may take a while: neither does the claim of ex end with its hop, nor that of its guest begin.
func (ex *executor) delayAlong() {
	if ex.clock = 0; ex.along != nil {
		ex.along.late = true
	}
}

// beginLate lets the claim of ex begin now: until then its envelopes have waited.
func (ex *executor) beginLate() {
	s := ex.stage
	s.mu.Lock()
	defer s.mu.Unlock()
	ex.late = false
	ex.countAsWaitLocked(max(0, s.bus.clock.Touch()-ex.start))
}

// countAsWaitLocked takes d out of the time of ex's claim: its envelopes have waited for so long.
func (ex *executor) countAsWaitLocked(d int64) {
	ex.start, ex.waited, ex.least = ex.start+d, ex.waited+d, ex.least+d
}

// goAlong runs the executors of next stages that ex has invited, one after the
// other. What ex has done itself is handed in before, so that a handler that blocks
// falsifies no account. A handler's Goexit ends the goroutine; the next one goes on
// here.
func (ex *executor) goAlong(w *worker) {
	if ex.along == nil {
		return
	}
	ex.letGo()
	if ex.working {
		ex.handIn()
	}
	for g := ex.along; g != nil; g = ex.along {
		w.ex = g
		g.stage.label()
		g.stage.home.watch.at.Store(g)
		if g.late {
			g.beginLate()
		}
		g.workOff(w)
		if g.along != nil { // else it may be kept from before a Goexit of g's shedder
			ex.further, g.along = g.along, nil
		}
		then, _ := g.next() // it makes no further claim
		if then != nil {
			then.launch()
		}
		ex.along, ex.further = ex.further, nil
	}
	w.ex = ex
	ex.stage.label()
	ex.shard().watch.at.Store(ex)
}

// watchAlongLocked is a look of the watchdog at ex, which is in no handler of its stage. If it has gone along
// and is not back by the next look, its part stands still, however quick that is by itself. It says whether
// to look again.
func (ex *executor) watchAlongLocked() (again bool) {
	if !ex.goneAlongLocked() {
		return false
	}
	if ex.seenAt != ex.start {
		ex.seenAt = ex.start
		return true
	}
	ex.stage.becomeSlowLocked()
	return false
}

// goneAlongLocked says whether another executor runs in ex's turn now.
func (ex *executor) goneAlongLocked() bool {
	return ex.permit.loops() && ex.shard().watch.at.Load() != ex
}

// host returns the executor in whose turn ex runs, or nil: the one that has the permit of its shard.
func (ex *executor) host() *executor {
	s := ex.stage
	s.mu.Lock()
	guest := ex.guest > 0
	s.mu.Unlock()
	if !guest {
		return nil
	}
	at := s.home.permits.heldBy()
	if at == nil {
		return nil
	}
	at.mu.Lock()
	defer at.mu.Unlock()
	return at.executorInLocked(s.home)
}

// executorInLocked returns the one of s that has the loop's permit, or nil.
func (s *Stage) executorInLocked(loop *runLoop) *executor {
	for _, ex := range s.mu.execs {
		if ex.permit.shard == &loop.permits {
			return ex
		}
	}
	return nil
}

// handIn hands the last claim's results in without making another one.
func (ex *executor) handIn() {
	s := ex.stage
	now := ex.lookUp()
	ex.lock()
	s.finishLocked(ex, now)
	if ex.fed.N > 0 {
		ex.tellShedderLocked() // first: the policy may end the goroutine
	}
	past := ex.pass
	ex.pass = nil
	s.unlockAndStart()
	if past != nil {
		past.end()
	}
}

// lookUp is the time at which ex has ended a claim: it looks at the clock unless
// that has just been done.
func (ex *executor) lookUp() int64 {
	now := ex.clock
	if ex.clock = 0; now != 0 {
		return now
	}
	return ex.stage.bus.clock.Touch()
}
