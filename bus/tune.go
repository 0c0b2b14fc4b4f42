package bus

import (
	"strings"
	"sync/atomic"
	"unsafe"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// changeLock serialises changes, which a hook may make as well: so its holder must not wait for one.
// It is no mutex: a change may take time, which stands in a testing/synctest bubble while somebody waits at one.
type changeLock struct {
	bus   *Bus
	token chan struct{} // has one during a change
	held  atomic.Bool
	then  []func() // the holder's
}

// Lock begins a change.
func (l *changeLock) Lock() {
	select {
	case l.token <- struct{}{}:
	default: // the change under way may wait for handlers, and these for the caller's shard
		defer l.bus.heldByCaller().lendLoop().resume()
		l.token <- struct{}{}
	}
	l.held.Store(true)
}

// Unlock ends it.
func (l *changeLock) Unlock() {
	then := l.then
	l.then = nil
	l.held.Store(false)
	<-l.token
	for _, f := range then {
		f()
	}
}

// afterwards has the holder call f when its change has ended.
func (l *changeLock) afterwards(f func()) { l.then = append(l.then, f) }

// changing says whether somebody, perhaps the caller, holds one of them.
func (b *Bus) changing() bool { return b.tuning.held.Load() || b.joining.held.Load() }

// Tune changes live settings. change gets a copy of the current settings and modifies it.
// Either the whole change takes effect before Tune returns, or none of it does. Values out of
// bounds return ErrInvalid, and changes to settings that are not live return ErrConflict;
// either error lists every such field.
//
// Raising the concurrency starts waiting work at once. Lowering the concurrency or the capacity
// cancels and discards nothing. But hops find no room until the depth is below the new capacity,
// and become dead letters if that takes longer than the HopTimeout. So under a backlog, lower
// the capacity in steps, or raise the HopTimeout with it.
//
// A change of the full policy gives an answer to the publishers that are waiting under the old
// one. A publish that overlaps with Tune may go by the old settings, and so evict an envelope
// after Tune has returned.
//
// change must not call the bus. Every other Tune of the bus and its stages waits for it.
func (s *Stage) Tune(change func(*StageConfig)) error {
	if change == nil {
		return fault(s.where(), "change", "nil", "must not be nil")
	}
	changed, err := s.tune(change)
	if len(changed) > 0 {
		for _, p := range s.workers() {
			p.displaceApart()
		}
		s.bus.fireState(StateInfo{Stage: s.name, State: stateTuned, Why: strings.Join(changed, ", ")})
		s.tellClamped()
	}
	return err
}

// tune changes settings and names those that it changed.
func (s *Stage) tune(change func(*StageConfig)) (changed []string, err error) {
	s.bus.tuning.Lock() // one at a time, so that change runs without s.mu
	defer s.bus.tuning.Unlock()
	old := s.Config()
	next, err := s.planTune(&old, change)
	if err != nil {
		return nil, err
	}
	changed = liveDiff(&old, &next).fields
	if old.anyShard != next.anyShard && old.Concurrency == next.Concurrency {
		changed = append(changed, "Concurrency") // the same for now, but not with another number of shards
	}
	s.lowered.Store(max(s.lowered.Load(), int64(old.Capacity)))
	switch {
	case len(changed) == 0:
	case s.parts() != nil:
		if faults.On(faults.ResizeIgnored) {
			next.Concurrency = max(next.Concurrency, old.Concurrency)
		}
		if err := s.retune(&old, &next); err != nil {
			return nil, err
		}
	default:
		s.apply(&old, &next)
	}
	if old.Full == Credit && next.Full != Credit {
		s.openPaths()
	}
	if next.Concurrency != old.Concurrency {
		s.bus.fitRings()
	}
	return changed, nil
}

// apply puts settings into force.
func (s *Stage) apply(old, next *StageConfig) {
	s.mu.Lock()
	m := &s.mu
	if next.HopTimeout < old.HopTimeout {
		s.keepLimitsLocked()
	}
	m.cfg = *next
	if next.Full == DropOldest || (next.Full == Credit && m.classes != nil) {
		s.closeLanesLocked()
	}
	shown := *next
	s.info.Store(&shown)
	m.tuneBatch(old.fixedBatch(), next.fixedBatch())
	if next.Full != old.Full {
		s.answerPolicyLocked(next.Full)
	}
	grow := next.Capacity - old.Capacity
	if grow < 0 { // before a window opens, or hops enter that have no place any more
		s.changeCapacityLocked(grow)
		grow = 0
	}
	if next.Full != old.Full || next.Credit != old.Credit {
		s.tuneCreditLocked()
	}
	jobs := []job(nil)
	if next.Concurrency != old.Concurrency || next.EgressCap != old.EgressCap {
		jobs = s.takeBackLocked() // shared anew
		m.per = 0                 // and fairly, until it is measured again
		s.roomAheadLocked()
	}
	s.changeCapacityLocked(grow)
	if m.desk != nil {
		s.setWindowLocked() // it follows capacity and concurrency
	}
	if m.waiters.Len() > 0 {
		s.feedWaitersLocked()
	}
	s.startManyLocked()
	s.runJobsApart(jobs)
}

// changeCapacityLocked adds grow places, or takes some away below 0.
func (s *Stage) changeCapacityLocked(grow int) {
	m := &s.mu
	if grow > 0 {
		if m.desk != nil { // the window stays what it is for now
			s.beyond.Add(int64(grow))
			s.barred.Add(int32(grow))
			s.slack.Add(int64(grow))
			m.shut += int64(grow)
		}
		s.releaseBesideLocked(grow)
		return
	}
	for _, l := range m.lanes {
		if !faults.On(faults.LanesKept) {
			l.revokeLocked() // what nobody uses is not above the new capacity
		}
	}
	s.free.Add(int64(grow))
	for v := (Envelope{}); faults.On(faults.ShrinkDrops) && s.free.Load() < 0 && s.evictLocked(&v); {
		s.free.Add(1)
	}
}

// startManyLocked starts as many executors as the work that waits is worth,
// and unlocks s.mu.
func (s *Stage) startManyLocked() {
	var start []*executor
	for {
		ex := s.wantLocked()
		if ex == nil || len(start) >= s.queuedLocked()+s.mu.due.Len()+s.heldLocked() {
			if ex != nil {
				start = append(start, ex)
			}
			break
		}
		start = append(start, ex)
	}
	s.unlockAndStart()
	for _, ex := range start {
		ex.launch()
	}
}

// answerPolicyLocked answers publishers that wait under Block when that is no
// longer the policy.
func (s *Stage) answerPolicyLocked(p FullPolicy) {
	switch p {
	case Reject, DropOldest:
		s.answerWaitersLocked(reason.Full)
	case DropNewest:
		s.answerWaitersLocked(reason.Newest)
	case Block, Credit:
	}
}

// Tune changes the bus's live settings: MaxHandlers, DeadLetters and Shards. It works like
// Stage.Tune. After MaxHandlers is lowered, an executor that is just starting may still work
// through one claim.
func (b *Bus) Tune(change func(*Config)) error {
	if change == nil {
		return fault("config", "change", "nil", "must not be nil")
	}
	changed, err := b.tune(change)
	if len(changed) > 0 {
		b.fireState(StateInfo{State: stateTuned, Why: strings.Join(changed, ", ")})
	}
	return err
}

// tune changes settings and names those that it changed.
func (b *Bus) tune(change func(*Config)) (changed []string, err error) {
	b.tuning.Lock()
	defer b.tuning.Unlock()
	old := b.Config()
	next, err := b.planTune(change)
	if err != nil {
		return nil, err
	}
	if next.Shards != old.Shards && !faults.On(faults.ResizeIgnored) {
		if err := b.reshard(next.Shards); err != nil {
			return nil, err
		}
	}
	b.auto.Store(next.autoShards)
	if b.followsBeside() {
		b.watchLoops()
	}
	b.live.Store(&liveConfig{maxHandlers: next.MaxHandlers, letters: next.DeadLetters})
	b.letters.setBounds(next.DeadLetters)
	for _, s := range b.permits.setLimit(next.MaxHandlers) {
		settleGrants([]grant{{s, &b.permits}}, nil, false)
	}
	if next.MaxHandlers > 0 && (old.MaxHandlers == 0 || next.MaxHandlers < old.MaxHandlers) {
		for _, s := range b.stagesNow() {
			s.obeyLimit()
		}
	}
	if next.MaxHandlers != old.MaxHandlers || next.Shards != old.Shards {
		b.fitRings()
		b.reviewParked()
	}
	b.seekThieves()
	return old.liveChanges(&next), nil
}

// liveChanges names the live settings that next has otherwise.
func (c *Config) liveChanges(next *Config) (names []string) {
	if c.MaxHandlers != next.MaxHandlers {
		names = append(names, "MaxHandlers")
	}
	if c.DeadLetters != next.DeadLetters {
		names = append(names, "DeadLetters")
	}
	if c.Shards != next.Shards || c.autoShards != next.autoShards {
		names = append(names, "Shards")
	}
	return names
}

// obeyLimit puts a lower MaxHandlers into force for the executors that are at work. Their claims end with the call under
// way, and those are counted that a part has started without a limit. One without a claim, such as
// the host of a guest, has to get a permit before its next, see lacksPermit.
func (s *Stage) obeyLimit() {
	s.mu.Lock()
	if s.mu.active == 0 || faults.On(faults.ResizeIgnored) {
		s.mu.Unlock()
		return
	}
	for _, ex := range s.mu.execs {
		if ex.permit.bus == nil && ex.working {
			ex.permit.bus = &s.bus.permits
			s.bus.permits.adopt(s)
		}
	}
	jobs := s.takeBackLocked()
	s.unlockAndStart()
	s.runJobsApart(jobs)
}

// Config returns the settings in force.
func (b *Bus) Config() Config {
	c := b.cfg
	c.Shards, c.autoShards = b.Shards(), b.auto.Load()
	if l := b.live.Load(); l != nil {
		c.MaxHandlers, c.DeadLetters = l.maxHandlers, l.letters
	}
	return c
}

// liveConfig is the part of the configuration that can change.
type liveConfig struct {
	maxHandlers int
	letters     LetterBounds
}

// sameFunc says whether two func values are copies of one. reflect tells their code only, which
// all closures of one literal share.
func sameFunc(a, b any) bool {
	return (*[2]unsafe.Pointer)(unsafe.Pointer(&a))[1] == (*[2]unsafe.Pointer)(unsafe.Pointer(&b))[1] //nolint:gosec // the data word of an interface
}
