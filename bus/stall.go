package bus

import (
	"fmt"
	"runtime"
	"slices"
	"sync/atomic"
	"time"
)

// defaultStall is Config.Stall where that is not set.
const defaultStall = 100 * time.Millisecond

// loopWatch is what is known of who runs a shard's loop.
type loopWatch struct {
	at     atomic.Pointer[executor] // who has the loop; nil is nobody
	stalls atomic.Uint64
	behind atomic.Pointer[Stage] // the stage whose handler holds it up; nil is none

	// Of the detector alone, which runs one at a time.
	by    *executor // who had the loop at the last look
	seen  uint64    // its claim
	word  uint32    // how far it was
	start int64     // as look has said
	since int64     // since when that has not changed
}

// heldBy returns the stage whose handler holds the loop up, or nil. The detector takes
// that back only at its next look, and a closed bus has none.
func (w *loopWatch) heldBy() *Stage {
	if w.at.Load() == nil {
		return nil
	}
	return w.behind.Load()
}

// heldUpBy says whether a handler of that stage holds the loop up. Another stage may have got
// the loop since the detector has looked.
func (w *loopWatch) heldUpBy(whole *Stage) bool {
	ex := w.at.Load()
	return ex != nil && ex.stage.whole == whole && w.behind.Load() == whole
}

// idle says that nobody has the loop.
func (l *runLoop) idle() bool { return l.watch.at.Load() == nil }

// stands says that the loop is lent, or that the detector has seen one handler in it for longer than Config.Stall.
func (l *runLoop) stands() bool { return l.lent() || l.watch.heldBy() != nil }

// ShardStats is a snapshot of one shard.
type ShardStats struct {
	Shard   int
	Stage   string        // the stage whose handler is running in the shard's loop, or ""
	Busy    time.Duration // since that handler started; for fast handlers, since its chunk did
	Stalled bool          // the handler has been seen running for longer than Config.Stall
	Stalls  uint64        // how often it has stalled
}

// AppendShards appends a snapshot of each shard to dst, or nothing if the bus has no shards.
// Handlers that run outside the shards' loops are shown only by Stage.InFlight.
func (b *Bus) AppendShards(dst []ShardStats) []ShardStats {
	loops := b.loops.Load()
	if loops == nil {
		return dst
	}
	for i, sh := range *loops {
		st := ShardStats{Shard: i, Stalled: sh.watch.heldBy() != nil, Stalls: sh.watch.stalls.Load()}
		if ex := sh.watch.at.Load(); ex != nil {
			if _, _, start := ex.look(); start != 0 {
				st.Stage, st.Busy = ex.stage.name, time.Duration(max(0, b.clock.Now()-start))
				st.Stalled = sh.watch.heldBy() == ex.stage.whole // another may have got the loop since the detector has looked
			}
		}
		if i < b.Shards() || st.Stage != "" { // else it is given up
			dst = append(dst, st)
		}
	}
	return dst
}

// look says which claim ex is at, how far it is, and since when; 0 is none.
func (ex *executor) look() (seq uint64, word uint32, start int64) {
	ex.stage.mu.Lock()
	defer ex.stage.mu.Unlock()
	if !ex.working {
		return 0, 0, 0
	}
	return ex.seq, ex.claim.Load(), max(ex.start, ex.begun.Load())
}

// holdsOthersUp says whether ex has stalled a shard for which work waits.
func (ex *executor) holdsOthersUp() bool {
	b := ex.stage.bus
	return slices.ContainsFunc(*b.loops.Load(), func(sh *runLoop) bool {
		return sh.watch.at.Load() == ex && sh.watch.behind.Load() != nil && (sh.permits.wanted() ||
			slices.ContainsFunc(b.stagesNow(), func(p *Stage) bool { return p.home == sh && p != ex.stage && p.waitsInLoop() }))
	})
}

// waitsInLoop says whether work waits at a part that has its shard's permit, and so does not
// ask for it: its executor may have gone along with a hop.
func (s *Stage) waitsInLoop() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.looping && s.mayStartLocked()
}

// watchLoops makes sure that the detector runs while some shard does.
func (b *Bus) watchLoops() {
	if !b.detecting.Load() && !b.detecting.Swap(true) {
		b.timers.pushAs(&b.looks.detector, b.clock.Now()+int64(b.cfg.Stall/2), (*detector)(b))
	}
}

// detector looks for shards whose loop is held up in one handler. It is a timer that
// is armed only while loops run, a spell lasts, or it has to follow GOMAXPROCS for other work.
type detector Bus

// spell is a time in which a stage has held up a shard, once or again and again.
type spell struct {
	loop  *runLoop
	stage *Stage
	last  int64 // when it was last seen to
	shown bool  // what the hooks were told last is that it lasts
	owed  bool  // it has begun anew, which they are yet to be told even if it is over by then

	telling atomic.Bool // they have not returned from that: more news would overtake it
}

func (s *spell) lasts(now int64) bool { return now-s.last < spellOver }

// tell tells the hooks that the spell has begun, or that it has ended.
func (s *spell) tell(b *Bus) {
	defer s.telling.Store(false)
	shard := fmt.Sprint("shard ", s.loop.index)
	state, why := "unstalled", fmt.Sprintf("no handler of the stage has held it up for %v", time.Duration(spellOver))
	if s.shown {
		state, why = "stalled", fmt.Sprintf("a handler has held it up for %v or longer; see StageConfig.Blocking", b.cfg.Stall)
	}
	b.fireChange(shard, StateInfo{Stage: s.stage.name, State: state, Why: shard + ": " + why})
}

// spellOver is for how long a stage must not hold up a shard before that is told: handlers
// that do it all the time are told of once.
const spellOver = int64(time.Second)

func (d *detector) fire(now int64) {
	b := (*Bus)(d)
	loops := *b.loops.Load()
	for _, sh := range loops {
		if sh.watch.judge(now, int64(b.cfg.Stall), sh.lent() && !sh.permits.wanted()) {
			b.heldUp(sh, now)
		}
	}
	news := b.reviewSpells(now)
	lasts := len(b.spells) > 0
	b.stalling.Store(slices.ContainsFunc(b.spells, func(s *spell) bool { return s.lasts(now) }))
	// Only now may the next one be armed: two would write the same notes. Who took a
	// loop meanwhile did not arm it, so the loops are looked at afterwards.
	b.detecting.Store(false)
	running := slices.ContainsFunc(*b.loops.Load(), func(sh *runLoop) bool { return sh.watch.at.Load() != nil })
	if lasts || running || b.followsBeside() {
		b.watchLoops()
	}
	if slices.ContainsFunc(loops, (*runLoop).stands) && slices.ContainsFunc(loops[:min(len(loops), b.Shards())], (*runLoop).idle) {
		b.seekThieves()
	}
	for _, s := range news {
		b.changeByTimer(func() { s.tell(b) })
	}
	b.followProcs()
}

// heldUp notes that the loop is held up.
func (b *Bus) heldUp(loop *runLoop, now int64) {
	stage := loop.watch.behind.Load()
	if !slices.ContainsFunc(b.spells, func(s *spell) bool { return s.loop == loop && s.stage == stage }) {
		b.spells = append(b.spells, &spell{loop: loop, stage: stage, last: now})
	}
}

// reviewSpells returns those that have begun or ended, of which the caller has to tell. A spell is kept
// until the hooks know of its end, and one of which they are being told is left to a later look.
func (b *Bus) reviewSpells(now int64) (news []*spell) {
	for _, s := range b.spells {
		if s.loop.watch.behind.Load() == s.stage {
			s.last = now
		}
		s.owed = !s.shown && (s.owed || s.lasts(now))
		if ended := s.shown && !s.lasts(now); (s.owed || ended) && s.telling.CompareAndSwap(false, true) {
			s.shown, s.owed = !s.shown, false
			news = append(news, s)
		}
	}
	b.spells = slices.DeleteFunc(b.spells, func(s *spell) bool { return !s.shown && !s.owed && !s.telling.Load() })
	return news
}

// judge looks at who has the loop, and says whether a handler has begun to hold it up. One that
// has lent it to all who want it does not.
func (w *loopWatch) judge(now, limit int64, lent bool) bool {
	var seq uint64
	var word uint32
	var start int64
	ex := w.at.Load()
	if ex != nil {
		seq, word, start = ex.look()
	}
	// A new start on the last of a claim is a retry, and others get the loop in between.
	retried := start != w.start && claimCur(word) == claimLim(word)
	w.start = start
	if start == 0 || retried || ex != w.by || seq != w.seen || claimCur(word) != claimCur(w.word) { // others change the rest of the word
		w.by, w.seen, w.word, w.since = ex, seq, word, now
		if claimCur(word) == claimSettled(word)+1 {
			w.since = start // the first of its claim is in the handler
		}
		w.behind.Store(nil)
	}
	if lent {
		w.since = now
		w.behind.Store(nil)
	}
	if start == 0 || now-w.since < limit || w.behind.Load() != nil {
		return false
	}
	w.stalls.Add(1)
	ex.stage.mu.Lock()
	ex.stage.mu.stalls++
	ex.stage.mu.Unlock()
	w.behind.Store(ex.stage.whole)
	return true
}

// followsBeside says that the shards follow GOMAXPROCS, and handlers are at work, if only beside their loops.
func (b *Bus) followsBeside() bool {
	return b.auto.Load() && slices.ContainsFunc(b.stagesNow(), func(s *Stage) bool { return s.home != nil && !s.idle.Load() })
}

// followProcs gives a bus with AutoShards as many shards as GOMAXPROCS says now.
func (b *Bus) followProcs() {
	if !b.auto.Load() || runtime.GOMAXPROCS(0) == b.Shards() || b.following.Swap(true) {
		return
	}
	go func() { // ends with the change
		defer b.following.Store(false)
		err := b.Tune(func(c *Config) {
			if c.autoShards { // else a number was set meanwhile
				c.Shards = AutoShards
			}
		})
		if err != nil && b.state() == stateRunning {
			b.auto.Store(false) // until somebody sets it again
			b.fireState(StateInfo{State: "shards fixed", Why: err.Error()})
		}
	}()
}
