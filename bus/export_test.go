package bus

import (
	"context"
	"runtime"
	"sync"
	"time"

	"github.com/sedabus/seda/reason"
)

// Claims is how many the stage has made, on all shards. One costs as much as tens of envelopes
// whose handlers do nothing, and unlike time it can be counted in a test.
func (s *Stage) Claims() (n int) {
	for _, p := range append([]*Stage{s}, s.parts()...) {
		p.mu.Lock()
		n += int(p.mu.claims)
		p.mu.Unlock()
	}
	return n
}

// Followers is how many wait for locks of keys.
func (s *Stage) Followers() (n int) {
	for _, p := range s.parts() {
		p.mu.Lock()
		n += p.mu.locks.Len()
		p.mu.Unlock()
	}
	return n
}

// Places is how many each part has now, used or not.
func (s *Stage) Places() (n []int) {
	for _, p := range s.parts() {
		p.mu.Lock()
		n = append(n, p.capacityNow())
		p.mu.Unlock()
	}
	return n
}

// CountsHandlers says whether the parts of s need a permit of the whole for each executor.
func (s *Stage) CountsHandlers() bool { return s.limits.limited.Load() }

// HoldStrays stops whoever brings an envelope from one part of s to another, as the scheduler may.
func (s *Stage) HoldStrays() (release func()) {
	open := make(chan struct{})
	s.moving.Store(&open)
	return func() {
		s.moving.Store(nil)
		close(open)
	}
}

// HoldCopy puts s where a subscriber is for a moment: a copy has ended its publish, and is not booked yet.
func (s *Stage) HoldCopy(topic *Stage) (book func()) {
	s.mu.Lock()
	s.cameLocked(topic, EdgeCopy, 1)
	s.mu.Unlock()
	s.telling(1)
	return func() {
		s.telling(-1)
		s.mu.Lock()
		s.mu.count.end[1].completed++
		s.mu.Unlock()
		s.bus.settled()
	}
}

// HoldAcquirer stops whoever asks a part of s for credits during begin, as the scheduler may. Later ones pass.
func (s *Stage) HoldAcquirer(begin func()) (release func()) {
	empty := func(on bool) {
		for _, p := range s.parts() {
			p.mu.Lock()
			p.mu.emptied = on
			p.mu.Unlock()
		}
	}
	release = s.HoldStrays()
	empty(true)
	begin()
	empty(false)
	return release
}

// CarryCredit takes a credit along to the part of that key, as a publish does, and stops on the way during between.
func (p *Producer) CarryCredit(key string, between func()) {
	if granted, acquired, ok := p.parts.acquired.acct.giveUp(); ok {
		between()
		p.part(p.stage.place.Load().ofKey(key).home.index).acct.takeOver(granted, acquired)
	}
}

// PublishPastGates is what is left of a publish through a lane that has found all gates open.
func (p *Producer) PublishPastGates(ctx context.Context, e *Envelope) error {
	if p.parts != nil {
		p = p.partFor(e)
	}
	return p.lane.put(ctx, e)
}

// LookedAt says whether the bus, which has ended, has looked at s for something to abandon since the last call.
func (s *Stage) LookedAt() bool {
	s = s.workers()[0]
	s.mu.Lock()
	defer s.mu.Unlock()
	was := s.mu.idle == nil
	s.mu.idle = []*executor{} // a look takes it away
	return was
}

// Watching says whether the watchdog is to look again.
func (b *Bus) Watching() bool { return b.watching.Load() }

// HoldTimers makes the bus's timers late, the watchdog among them, as they are in a process that has stood
// still. In a bubble none ever is. No envelope may be delayed meanwhile.
func (b *Bus) HoldTimers() (release func()) {
	b.timers.mu.Lock()
	defer b.timers.mu.Unlock()
	b.timers.mu.running = true
	return b.timers.entered
}

// LapseAsOf lets the timer of the credits' leases look with a reading of the clock that is so old, as after a wait for the lock.
func (s *Stage) LapseAsOf(ago time.Duration) {
	for _, p := range s.workers() {
		p.mu.Lock()
		d := p.mu.desk
		p.mu.Unlock()
		(*lapse)(d).fire(s.bus.clock.Now() - int64(ago))
	}
}

// Yielded says whether an executor of s, without shards, has just yielded although nothing arrived.
// It uses up a turn.
func (s *Stage) Yielded() bool { return !s.yields.Due(s.bus.clock.Now() + int64(time.Hour)) }

// BlockInPart gives one part the policy Block, as a change of the policy does with one after the other.
func (s *Stage) BlockInPart(i int) {
	p := s.parts()[i]
	old, next := p.Config(), p.Config()
	next.Full = Block
	p.apply(&old, &next)
}

// Overtake stops read behind the first part of s during change, as the scheduler may: that part has something to tell
// aside, whose lock is held. No other work may be moving, and change must not wait for the bubble.
func (s *Stage) Overtake(aside *Stage, read, change func()) {
	var reader sync.WaitGroup
	defer reader.Wait()
	aside.mu.Lock()
	defer aside.mu.Unlock()
	p := s.parts()[0]
	p.mu.Lock()
	p.noteLocked(aside, 0, false)
	for reader.Go(read); len(p.mu.notes) > 0; p.mu.Lock() {
		p.mu.Unlock()
		runtime.Gosched()
	}
	p.mu.Unlock()
	change()
}

// HoldCancel stops a CancelDelayed that has taken the envelope out of the timers, as the scheduler may.
func (s *Stage) HoldCancel(id uint64) (release func()) {
	d := s.bus.timers.takeDelayed(s, id)
	return func() { d.stage.dropDelayed(d, reason.Canceled) }
}
