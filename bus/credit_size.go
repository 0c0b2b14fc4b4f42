package bus

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/credit"
	faults "github.com/sedabus/seda/internal/fault"
)

// An adaptive window is for the workers that take work from it. In sharded mode a part with
// a handler of its own has a sizer of its own. Parts that share their handlers or consumers
// share one, and each has its part of that window.

// sizer is a credit.Sizer that several parts may use. Its lock is a leaf.
type sizer struct {
	mu struct {
		sync.Mutex
		*credit.Sizer
	}
	usual atomic.Int64 // of a whole: about the smallest window that a part has found for itself; 0 is none
}

func newSizer(c *CreditConfig) *sizer {
	z := &sizer{}
	z.mu.Sizer = made(credit.NewSizer(credit.SizerConfig{TargetFactor: c.TargetFactor}))
	return z
}

func (z *sizer) tune(c *CreditConfig) {
	z.mu.Lock()
	defer z.mu.Unlock()
	_ = z.mu.Tune(credit.SizerConfig{TargetFactor: c.TargetFactor}) // validated
}

func (z *sizer) state() credit.SizerState {
	z.mu.Lock()
	defer z.mu.Unlock()
	return z.mu.State()
}

// pooledLocked says whether s is a part that shares its workers with its siblings.
func (s *Stage) pooledLocked() bool {
	c := &s.mu.cfg
	return s.whole != nil && c.Delivery != PubSub && (c.Pull || c.Concurrency > 1)
}

// apartLocked says whether s is one of several parts with a handler each; see credit.Sample.Apart.
func (s *Stage) apartLocked() bool {
	return s.whole != nil && !s.pooledLocked() && s.whole.place.Load().homes > 1
}

func (s *Stage) sizerLocked() *sizer {
	if s.pooledLocked() {
		return s.whole.sizer
	}
	return s.mu.desk.sizer
}

// shareOfLocked is what falls to s of a number that is for all who share its workers,
// rounded up.
func (s *Stage) shareOfLocked(n int) int {
	if !s.pooledLocked() {
		return n
	}
	homes := s.whole.place.Load().homes
	return (n + homes - 1) / homes
}

// adaptiveWindowLocked is the window that keeps the workers busy and the wait at its target.
// What waits at a clogged edge has credits, and is no work for them.
func (s *Stage) adaptiveWindowLocked() int {
	z := s.sizerLocked()
	z.mu.Lock()
	window, st := z.mu.Window(s.workersLocked(), maxCapacity), z.mu.State()
	z.mu.Unlock()
	switch {
	case s.pooledLocked():
		window = s.shareOfLocked(window)
	case s.whole != nil:
		window = s.likeSiblingsLocked(window, st.Warm)
	}
	s.mu.desk.turn = s.turnRoomLocked()
	window = max(window, s.claimsRoomLocked(&st)) + s.recordingRoomLocked(st.Service) + s.mu.desk.turn
	aside := max(min(s.cloggedLocked(), asideWindows*window), s.followLumpsLocked())
	s.mu.desk.aside = min(aside, max(0, s.mu.cfg.Capacity-window))
	return min(window+s.mu.desk.aside, s.mu.cfg.Capacity)
}

// followLumpsLocked returns for how much of the lumps at clogged edges the window of s has room. A lump may be
// as large as the window was when it came, and all in one part. So parts share it evenly, and change together.
func (s *Stage) followLumpsLocked() int {
	d, n := s.mu.desk, s.shareOfLumps()
	if s.whole != nil && n != d.lumps {
		s.fitLaterLocked()
	}
	d.lumps = n
	return n
}

func (s *Stage) shareOfLumps() int {
	n := int(s.waysOfAll().lumps.Load())
	if s.whole == nil {
		return n
	}
	return n / s.whole.place.Load().homes
}

// shrinkWithLumpsLocked takes away what is beyond the usual bound of that room as parked hops leave, for which no claim ends.
func (s *Stage) shrinkWithLumpsLocked() {
	if d := s.mu.desk; d != nil && d.lumps > asideWindows*d.shared && s.mu.cfg.Credit.Window == 0 && s.shareOfLumps() < d.lumps {
		s.setWindowLocked()
	}
}

// roomOnTop is for how many publishes for later, credits that stay in hand and envelopes behind paused keys an
// adaptive window has room, over all parts.
func (s *Stage) roomOnTop() int {
	all := cmp.Or(s.whole, s)
	return int(all.postponed.Load()) + int(all.unspent.size.Load()) + int(all.forPaused.Load())
}

// shareOfRoomOnTop is how much of that the window of s has. Parts share it evenly,
// wherever these are: one may hold more of them than its own window can ever have.
func (s *Stage) shareOfRoomOnTop() int {
	n := s.roomOnTop()
	if n == 0 || s.whole == nil {
		return n
	}
	place := s.whole.place.Load()
	if !place.hasHome(s) {
		return 0
	}
	return shareOf(n, place.rank(s.home.index), place.homes)
}

// asideWindows bounds what is added for clogged edges, in windows: what no door holds back, such as
// hops that handlers push, would else pile up to the capacity.
const asideWindows = 2

// likeSiblingsLocked lets a part that has had too little work to know its window go by one
// that does: it would else lend its large first window to those that have work. While none
// knows, they share one such guess.
func (s *Stage) likeSiblingsLocked(window int, warm bool) int {
	usual := &s.whole.sizer.usual
	known := int(usual.Load())
	if !warm && known > 0 {
		return min(window, known)
	}
	if !warm && !s.mu.desk.keptUp {
		return 1 + shareOf(window-1, 0, s.whole.place.Load().homes) // its one handler is its own
	}
	if warm && (known == 0 || 2*window <= known) {
		usual.Store(int64(window))
		s.fitLaterLocked()
	}
	return window
}

// followSizerLocked puts into force what the sizer has just learnt, also in the parts that
// share it.
func (s *Stage) followSizerLocked() {
	was := s.mu.desk.window
	s.setWindowLocked()
	if s.mu.desk.window != was && s.pooledLocked() {
		s.fitLaterLocked()
	}
}

// fitToRoomOnTop lets an adaptive window follow a change of roomOnTop at once.
func (s *Stage) fitToRoomOnTop() {
	if c := s.info.Load(); c.Full != Credit || c.Credit.Window != 0 {
		return
	}
	for _, p := range cmp.Or(s.whole, s).workers() {
		p.mu.Lock()
		if d := p.mu.desk; d == nil || d.onTop == p.shareOfRoomOnTop() { // as a rule all parts but one
			p.mu.Unlock()
			continue
		}
		p.setWindowLocked()
		p.unlockAndStart()
	}
}

// dropRoomOnTopLocked takes away the room of a publish for later after which no call ends, and renews the window: it
// was dropped, or is due in a topic. The siblings of a part follow later, see addRoomForLaterLocked.
func (s *Stage) dropRoomOnTopLocked() {
	if d := s.mu.desk; d != nil && s.mu.cfg.Credit.Window == 0 && d.onTop > s.shareOfRoomOnTop() {
		s.setWindowLocked()
	}
}

// takeBeyondWindowLocked takes a place of any part outside an adaptive window, for what cannot wait for a credit.
func (s *Stage) takeBeyondWindowLocked() bool {
	if m := &s.mu; m.desk == nil || m.cfg.Credit.Window != 0 || m.closed || m.emptied {
		return false
	}
	if s.takePlaces(1) == 1 {
		return true
	}
	for _, o := range cmp.Or(s.whole, s).parts() {
		if o.takePlaces(1) == 1 {
			o.lent.Add(-1)
			s.lent.Add(1)
			return true
		}
	}
	return false
}

// fitToCloggedLocked lets it grow for what was set aside by an executor that then found nothing
// to do: in a window that is full of such no claim would end, and renew it.
func (s *Stage) fitToCloggedLocked() {
	if s.mu.cfg.Credit.Window == 0 && s.cloggedLocked() > s.mu.desk.aside {
		s.setWindowLocked()
	}
}

// tellEvery is how often the sizer of a stage of fast handlers is told at most:
// it costs as much as some of them.
const tellEvery = 200 * time.Microsecond

// sizeWindowLocked tells the sizer what ex's claim has done.
func (s *Stage) sizeWindowLocked(ex *executor, now int64) {
	if faults.On(faults.CreditFailKeeps) && ex.tally.failed > 0 {
		s.free.Add(-1)
	}
	n, failed := ex.tally.calls()
	if n == 0 { // all may have expired for want of room for a turn
		if s.mu.cfg.Credit.Window == 0 && s.mu.desk.turn != s.turnRoomLocked() {
			s.setWindowLocked()
		}
		return
	}
	took := time.Duration(max(0, now-ex.start))
	t := &ex.sized // its own: what producers read of the desk stays in their caches
	if t.N > 0 && took >= tellEvery && s.apartLocked() {
		// The sizer clips a sample by its number of calls. Among the quick ones before it, a slow call would soon be believed.
		s.tellTallyLocked(t, ex.start)
	}
	t.N += n
	t.Failed += failed
	t.Service += took
	t.Squares += float64(took) * float64(took/time.Duration(n))
	if since := time.Duration(now) - t.Now; !s.slow.Load() && since >= 0 && since < tellEvery {
		return
	}
	s.tellTallyLocked(t, now)
}

// tellTallyLocked tells the sizer of the claims in t, which had ended by now, and empties t.
func (s *Stage) tellTallyLocked(t *credit.Sample, now int64) {
	t.Now = time.Duration(now)
	s.tellSizerLocked(t)
	*t = credit.Sample{Now: t.Now}
}

// copiedLocked ends a claim, if s is a topic's part. That has no service time to find a window by: it has a first
// guess of its own while its subscribers are fast, so that it makes whole claims, and else its share of one.
func (s *Stage) copiedLocked() {
	m := &s.mu
	if m.topic == nil || s.whole == nil || m.emptied {
		return
	}
	if m.cfg.Credit.Window != 0 {
		s.oweCopiesLocked()
		return
	}
	slow := slices.ContainsFunc(*m.topic.subs.Load(), func(sub *subscription) bool { return sub.lag == LagWait && sub.to.slow.Load() })
	if m.desk.keptUp == slow || m.desk.turn != s.turnRoomLocked() {
		m.desk.keptUp = !slow
		s.setWindowLocked()
	}
	if slow {
		s.repayLocked()
	}
}

// sizeByLeaseLocked is sizeWindowLocked for a pull consumer's delivery.
func (s *Stage) sizeByLeaseLocked(l *Lease, now int64, err error) {
	took := time.Duration(max(0, now-l.start))
	t := credit.Sample{Now: time.Duration(now), N: 1, Service: took, Squares: float64(took) * float64(took)}
	if err != nil {
		t.Failed = 1
	}
	s.tellSizerLocked(&t)
}

func (s *Stage) tellSizerLocked(t *credit.Sample) {
	m, z := &s.mu, s.sizerLocked()
	t.Waiting, t.Workers = s.startableLocked(), s.workersLocked()
	t.Behind, t.Keys = s.behindKeysLocked(t)
	t.Waiting = max(t.Waiting, t.Behind)
	if t.Waiting == 0 && s.heldByNextLocked() {
		t.Waiting = 1
	}
	t.Apart = s.apartLocked()
	if t.Extra, _ = s.shortfallLocked(); t.Apart {
		t.Extra /= s.whole.place.Load().homes
	}
	t.Extra += product(s.sharingRoomLocked(2), t.Workers) // credits are held in a claim, too
	z.mu.Lock()
	z.mu.Ended(*t)
	z.mu.Unlock()
	s.fitToPausedLocked()
	if m.cfg.Credit.Window == 0 || m.desk.edgesMade != s.bus.edgesMade.Load() {
		s.followSizerLocked()
	}
	if s.whole != nil {
		s.repayLocked()
		s.noteEndsLocked()
	}
}

// behindKeysLocked is how many envelopes wait although handlers are free, in all parts that share these,
// and how many keys work them off side by side. A few followers beside those of a hot key do not count as one.
func (s *Stage) behindKeysLocked(t *credit.Sample) (waiting, keys int) {
	m := &s.mu
	if (m.keyed == nil && m.locks == nil) || m.pull != nil {
		return 0, 0
	}
	waiting, longest, running := t.Waiting, m.keyed.mostOfOneKey(t.Waiting), m.active
	if s.pooledLocked() {
		storeChanged(&s.load.sampled, waiting)
		storeChanged(&s.followers, longest)
		waiting, running = 0, s.whole.limits.out()
		for _, p := range s.whole.parts() {
			if !p.idle.Load() {
				waiting += int(p.load.sampled.Load())
				longest = max(longest, int(p.followers.Load()))
			}
		}
	}
	if running >= t.Workers || s.bus.permits.awaited(s) {
		return 0, 0
	}
	return waiting, min(waiting/max(1, longest), running)
}

// starvedLocked tells the sizer of an executor that found nothing to do although
// producers wait for credits, unless a sibling has work for it.
func (s *Stage) starvedLocked(now int64) {
	m := &s.mu
	if m.waiters.Len() == 0 || m.cfg.Credit.Window != 0 || s.startableLocked() > 0 || (s.pooledLocked() && s.whole.limits.wanted()) {
		return
	}
	if s.heldByNextLocked() {
		return
	}
	z := s.sizerLocked()
	z.mu.Lock()
	z.mu.Starved(time.Duration(now))
	z.mu.Unlock()
	s.followSizerLocked()
}
