package bus

import (
	"cmp"
	"slices"
	"time"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// groupRun collects consecutive completed copies of one group.
type groupRun struct {
	g     *group
	s     *Stage
	bits  members
	ended []ending // by the runs before, see keep
}

func (r *groupRun) add(s *Stage, e *Envelope, resv *reservations) {
	if r.g != e.par.group || r.s != s {
		r.end(true)
		r.g, r.s = e.par.group, s
		if r.g.tells && s.bus.cfg.Hooks.DeadLetter != nil {
			resv.giveBack() // the hop of a publish may fail, see failedHop
		}
	}
	r.bits = r.bits.with(memberOf(e))
}

// end ends the copies of the run; more says that another one follows.
func (r *groupRun) end(more bool) {
	switch {
	case r.g == nil:
	case r.s.bus.cfg.Journal == nil || (!more && r.ended == nil):
		r.g.end(r.s, r.bits)
	default:
		r.keep(more)
	}
	r.g, r.bits = nil, members{}
}

// flush ends all that r has, for by if that is not nil.
func (r *groupRun) flush(by *executor) {
	if r.g == nil {
		return
	}
	if b := r.s.bus; by != nil && b.cfg.Journal != nil {
		began := b.clock.Now()
		defer func() { by.recording += time.Duration(b.clock.Now() - began) }()
	}
	r.end(false)
	r.finishKept()
}

// failed ends one copy that did not complete.
func (g *group) failed(s *Stage, e *Envelope, r *Result) {
	if r.End != Completed && !faults.On(faults.CopyFailureLost) {
		g.mu.Lock()
		if g.mu.failed == nil {
			g.mu.failed = map[uint8][]Result{}
		}
		g.mu.failed[e.member] = append(g.mu.failed[e.member], *r)
		g.anyFailed.Store(true)
		g.mu.Unlock()
	}
	g.end(s, memberOf(e))
}

// end marks the copies in mask as ended at s, and ends the publishes of which
// they were the last.
func (g *group) end(s *Stage, mask members) {
	if g.tells { // s books the copies afterwards
		s.telling(1)
		defer s.telling(-1)
	}
	if busy := s.mustNotAwaitJournal(); busy || g.needsTurn() {
		g.endInTurn(s, mask, busy)
	} else if mine := g.mark(s, mask); mine != (members{}) {
		g.finish(mine, false, nil)
	}
	g.release(mask.count())
}

// release gives up n references. The last one to do so is the last one that knows g.
func (g *group) release(n int) {
	if g.refs.Add(-int32(n)) == 0 {
		g.recycle()
	}
}

// ending is publishes of a group whose copies have all ended.
type ending struct {
	g        *group
	mask     members
	recorded bool // the journal has those that completed
}

// mostEndings is how many may wait for their turn before the topic makes no more copies.
const mostEndings = 64

// needsTurn says that the publishes of g could overtake others on their way on: also with one subscriber, if
// some still wait from when there were more.
func (g *group) needsTurn() bool { return g.travels || (g.onward && g.stage.endsInTurn()) }

// endsInTurn says that publishes of the topic s, or of its whole, wait for their turn or have it.
func (s *Stage) endsInTurn() bool { return cmp.Or(s.whole, s).mu.topic.waiting.Load() > 0 }

// endInTurn is end for publishes that travel on. One subscriber may be the last for one of them, and
// another for the next, which must not overtake it: who finds somebody at work leaves its own to that one.
// Who is busy leaves them in any case.
func (g *group) endInTurn(at *Stage, mask members, busy bool) {
	s := cmp.Or(g.stage.whole, g.stage) // after a move two parts have publishes of one key
	t := s.mu.topic
	s.mu.Lock()
	first := len(t.endings) == 0
	if mine := g.mark(at, mask); mine != (members{}) {
		g.refs.Add(1)
		t.waiting.Add(1)
		t.endings = append(t.endings, ending{g: g, mask: mine})
	}
	if !first || len(t.endings) == 0 {
		s.mu.Unlock()
		return
	}
	if !busy {
		s.endFirstLocked()
	}
	if len(t.endings) > 0 {
		go t.endRest() // ends when none is left, which may be never: the caller has a key or a shard
	}
	s.mu.Unlock()
}

func (s *Stage) endRest() {
	s.mu.Lock()
	for len(s.mu.topic.endings) > 0 {
		s.endFirstLocked()
	}
	s.mu.Unlock()
}

// endFirstLocked ends the first that waits for its turn. It releases s.mu meanwhile.
func (s *Stage) endFirstLocked() {
	t := s.mu.topic
	if s.bus.cfg.Journal != nil && !t.endings[0].recorded {
		s.recordEndingsLocked()
	}
	next := t.endings[0]
	s.mu.Unlock()
	next.g.finish(next.mask, next.recorded, nil)
	next.g.release(1)
	switch t.waiting.Add(-1) {
	case 0:
		s.bus.settled() // what is left may be too late for a shutdown
	case mostEndings - 1:
		for _, p := range s.workers() {
			tell([]note{{up: p}})
		}
	}
	s.mu.Lock()
	t.endings = slices.Delete(t.endings, 0, 1)
}

// seatOf is the index of the subscription that s, or its whole, has its copies by, or -1.
func (g *group) seatOf(s *Stage) int {
	own := func(sub *subscription) bool { return sub.to == s || (s.whole != nil && sub.to.whole == s.whole) }
	i := int(s.seat.Load())
	if i >= len(g.subs) || !own(g.subs[i]) {
		if i = slices.IndexFunc(g.subs, own); i >= nearSeats {
			s.seat.Store(int32(i))
		}
	}
	return i
}

// nearSeats are found sooner than noted: a subscriber of several topics would keep
// writing to a line that others read.
const nearSeats = 8

// mark marks the copies as ended at s, and returns the publishes that are the caller's to end now.
func (g *group) mark(s *Stage, mask members) members {
	i := g.seatOf(s)
	if i < 0 {
		return members{}
	}
	if faults.On(faults.FirstCopyEnds) {
		return g.ended.add(mask)
	}
	g.done[i].bits.add(mask)
	for range len(g.done) - 1 { // from the next on, which got its copies later and is seldom done
		if i++; i == len(g.done) {
			i = 0
		}
		if mask = mask.and(g.done[i].bits.load()); mask == (members{}) {
			return members{}
		}
	}
	return g.ended.add(mask)
}

// finish ends the publishes in mask; recorded is as in an ending. Those that are copies themselves
// go to above, if there is one.
func (g *group) finish(mask members, recorded bool, above *groupRun) {
	s := g.stage
	n := mask.count()
	defer g.forget(mask)
	var t tally
	var out *chunk // those that need more than to be counted
	counted := mask.and(g.plain)
	if !g.anyFailed.Load() {
		mask = mask.without(g.plain)
	}
	for mask != (members{}) {
		var i int
		i, mask = mask.cut()
		e := &Envelope{}
		if g.c != nil {
			e = &g.c.Items[g.c.Rd+i]
		}
		if failed := g.failures(i); failed != nil {
			g.forgetFailures(i)
			g.endFailed(e, g.withLag(failed, i))
			counted = counted.without(span(i, i+1))
			n--
			continue
		}
		if g.plain.has(i) {
			continue
		}
		if above != nil && e.flags&flagCopy != 0 {
			t.completed[1]++
			above.add(s, e, &reservations{})
			continue
		}
		if out == nil {
			out = s.bus.chunks.Get()
		}
		out.Items[out.N] = *e
		out.N++
	}
	if out != nil {
		s.settlePublishes(out, recorded, &t)
		s.bus.chunks.Put(out)
	}
	lagged := counted.and(g.lagged.load()).count()
	t.completed[0] += uint64(counted.count() - lagged)
	s.mu.Lock()
	if lagged > 0 {
		s.mu.count.end[0].drop(reason.Lag, lagged)
	}
	s.mu.topic.out -= n
	s.mu.count.take(&t)
	s.unlockAndStart()
	s.bus.settled()
}

// forget lets go of publishes that have ended: others of the group may take hours.
func (g *group) forget(mask members) {
	if g.c == nil || mask.count() == g.c.Size() {
		return
	}
	for mask != (members{}) {
		var i int
		i, mask = mask.cut()
		g.c.Items[g.c.Rd+i] = Envelope{}
	}
}

// failures returns how the copies of envelope i ended, if any did not complete.
func (g *group) failures(i int) []Result {
	if !g.anyFailed.Load() {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.failed[uint8(i)]
}

// forgetFailures is forget for the errors of the copies of envelope i, which may refer to its payload.
func (g *group) forgetFailures(i int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.mu.failed, uint8(i))
}

func (g *group) recycle() {
	if g.c != nil {
		g.stage.bus.chunks.Put(g.c)
	}
	g.c, g.stage, g.subs = nil, nil, nil
	g.mu.failed = nil
	g.anyFailed.Store(false)
	groupPool.Put(g)
}

// endFailed ends a publish of which copies failed: dead-lettered if one was,
// else abandoned if one was, else dropped. The first subscriber with that end
// gives the reason, not the quickest.
func (g *group) endFailed(e *Envelope, failed []Result) {
	s := g.stage
	copies := g.copyEnds(failed)
	worst := slices.MaxFunc(copies, func(a, b Result) int { return cmp.Compare(a.End.weight(), b.End.weight()) })
	t, r := s.mu.topic, Result{End: worst.End, Reason: worst.Reason, Stage: s.name, Err: worst.Err, Copies: copies}
	s.mu.Lock()
	s.endLocked(e, r.End, r.Reason)
	t.out--
	if s.bus.cfg.Journal != nil && e.flags&flagCopy == 0 {
		s.recordLaterLocked(e, r)
		s.mu.Unlock()
		return
	}
	s.mu.Unlock()
	s.bus.finish(e, r)
	s.bus.told()
}

// weight says which of the ends of its copies becomes that of a publish.
func (e End) weight() int { return slices.Index([]End{Completed, Dropped, Abandoned, DeadLettered}, e) }

// copyEnds lists the ends of all copies in the order of the subscriptions; of
// those that completed nothing but the stage is known.
func (g *group) copyEnds(failed []Result) []Result {
	list := make([]Result, 0, len(g.subs))
	for _, sub := range g.subs {
		r := Result{End: Completed, Stage: sub.to.name}
		for i := range failed {
			if failed[i].Stage == r.Stage {
				r = failed[i]
			}
		}
		list = append(list, r)
	}
	return list
}
