package bus

import (
	"fmt"
	"slices"

	"github.com/sedabus/seda/internal/layout"
)

// reshard changes the number of shards. The caller holds b.tuning.
func (b *Bus) reshard(n int) error {
	l := layout.NewLayout(n)
	b.mu.Lock()
	if err := b.endedLocked(); err != nil {
		b.mu.Unlock()
		return err
	}
	b.growLoops(n)
	b.mu.Unlock()
	was, stages, err := b.adoptLayout(l)
	if err != nil {
		return err // the old layout is in force, with some parts more that have no work
	}
	moves, still, err := planMoves(stages, l)
	if err == nil {
		err = standStill(still...)
	}
	if err != nil {
		b.goBackTo(was)
		return err
	}
	b.shards.Store(int32(n))
	makeMoves(moves, l)
	for _, s := range still {
		s.openGate()
	}
	return nil
}

// endedLocked says why the number of shards cannot change any more.
func (b *Bus) endedLocked() error {
	if b.state() < stateDraining {
		return nil
	}
	return fmt.Errorf("%w: bus %q: the number of shards cannot change any more", ErrClosed, b.cfg.Name)
}

// adoptLayout puts l into force for stages that are registered from now on, and returns
// those that there are by then: each has parts for it.
func (b *Bus) adoptLayout(l *layout.Layout) (was *layout.Layout, stages []*Stage, err error) {
	for {
		for _, s := range b.named() {
			if err := b.growParts(s, l.Shards()); err != nil {
				return nil, nil, err
			}
		}
		b.mu.Lock()
		stages = b.named()
		if !slices.ContainsFunc(stages, func(s *Stage) bool { return s.lacksParts(l.Shards()) }) {
			was = b.layout.Swap(l)
			b.mu.Unlock()
			return was, stages, nil
		}
		b.mu.Unlock() // one was registered meanwhile
	}
}

// lacksParts says whether s needs more parts for n shards. Who pulls does not belong to
// a shard.
func (s *Stage) lacksParts(n int) bool { return len(s.parts()) < n && !s.Config().Pull }

// goBackTo puts a layout into force again, also for stages that were registered since.
// These have no state for each shard yet: to attach it needs b.tuning.
func (b *Bus) goBackTo(was *layout.Layout) {
	_, stages, err := b.adoptLayout(was)
	if err != nil {
		b.layout.Store(was)
		return
	}
	if moves, _, err := planMoves(stages, was); err == nil {
		makeMoves(moves, was)
	}
}

func makeMoves(moves []stageMove, l *layout.Layout) {
	for i := range moves {
		m := &moves[i]
		m.s.rehome(m.s.placeFor(&m.next, l), &m.old, &m.next)
	}
}

// stageMove is what a change of the number of shards does to a stage.
type stageMove struct {
	s         *Stage
	old, next StageConfig
}

// planMoves lists them, with the stages whose handlers have to stand still for it.
func planMoves(stages []*Stage, l *layout.Layout) (moves []stageMove, still []*Stage, err error) {
	for _, s := range stages {
		m := stageMove{s: s, old: s.Config()}
		if m.old.Pull || s.place.Load().layout == l {
			continue // who pulls does not belong to a shard
		}
		if m.next = m.old; m.next.anyShard {
			m.next.Concurrency = m.next.unsetConcurrency(l.Shards())
		}
		if err := s.mayMove(&m.next, l); err != nil {
			return nil, nil, err
		}
		if len(s.locals) > 0 {
			still = append(still, s)
		}
		moves = append(moves, m)
	}
	return moves, still, nil
}

// growParts makes sure that s has parts for n shards.
func (b *Bus) growParts(s *Stage, n int) error {
	if !s.lacksParts(n) {
		return nil
	}
	b.shape.Lock()
	defer b.shape.Unlock()
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := b.endedLocked(); err != nil {
		return err // a shutdown would not know of them
	}
	from := s.place.Load()
	to, c := *from, s.Config()
	to.parts = slices.Clone(from.parts)
	for i := len(from.parts); i < n; i++ {
		part, err := b.newPart(s, from, &c, i)
		if err != nil {
			return err
		}
		part.mu.moved = true
		part.adoptState(from.parts[0])
		if s.mu.topic != nil {
			s.aim(part)
		}
		to.parts = append(to.parts, part)
	}
	s.place.Store(&to)
	old := b.stages.Load()
	b.stages.Store(old.withParts(to.parts[len(from.parts):]))
	return nil
}

// adoptState gives a new part, which nobody else knows yet, what its sibling has.
func (s *Stage) adoptState(from *Stage) {
	from.mu.Lock()
	h, holds, slow := from.mu.handler, slices.Clone(from.mu.holds.list), from.slow.Load()
	from.mu.Unlock()
	s.slow.Store(slow)
	if h != nil {
		s.mu.handler = h
		s.setGateLocked(gateNoHandler, false)
	}
	s.mu.Lock() // the timers come to know it here, and may end a hold at once
	defer s.mu.Unlock()
	for i := range holds {
		one := hold{Hold: holds[i].Hold}
		if !one.Until.IsZero() {
			one.end = s.bus.timers.push(s.bus.clock.FromWall(one.Until), &holdEnd{by: one.By, lift: s.endHold, until: one.Until})
		}
		s.mu.holds.list = append(s.mu.holds.list, one)
	}
	s.noteStoppageLocked()
}

// aim lets a part of a pub/sub stage copy to the parts of its subscribers on the same
// shard.
func (s *Stage) aim(p *Stage) {
	p.mu.Lock()
	defer p.mu.Unlock()
	subs := *s.mu.topic.subs.Load() // with the lock, so that the last one to come by brings the latest
	own := make([]*subscription, 0, len(subs))
	old := *p.mu.topic.subs.Load() // in the same order
	for _, sub := range subs {
		for len(old) > 0 && old[0].of != sub {
			old = old[1:]
		}
		to := p.sibling(sub.to)
		if len(old) > 0 && old[0].to == to {
			own = append(own, old[0])
			continue
		}
		own = append(own, &subscription{from: p, to: to, lag: sub.lag, own: sub.own, of: sub})
	}
	p.mu.topic.setSubs(own)
	p.setGateLocked(gateNoHandler, len(own) == 0 && p.mu.cfg.NoHandler != NoHandlerHold)
	p.roomAheadLocked()
}

// aimParts does so for all parts, if there are any. Whoever changes the subscribers, or
// where they are, calls it.
func (s *Stage) aimParts() {
	if s.parts() == nil {
		return
	}
	s.bus.shape.Lock()
	s.gate.Add(1) // they share their places: none copies until all have counted what lags
	for _, p := range s.parts() {
		s.aim(p)
		p.mu.Lock()
		p.recountLaggingLocked()
		p.mu.Unlock()
	}
	s.gate.Add(-1)
	s.bus.shape.Unlock()
	for _, p := range s.parts() {
		p.mu.Lock()
		p.startManyLocked() // unlocks
	}
}

// retune puts new settings of a stage in sharded mode into force. A Concurrency
// that was changed gives it other homes.
func (s *Stage) retune(old, next *StageConfig) error {
	from := s.place.Load()
	if next.Pull || (old.Concurrency == next.Concurrency && homesOf(next, from.n) == from.homes) {
		defer s.bus.callers.beginChange()()
		s.applyToParts(s.lowerFirst(old, next), next)
		return nil
	}
	if len(s.locals) > 0 {
		if err := standStill(s); err != nil {
			return err
		}
		defer s.openGate()
	}
	s.rehome(s.placeFor(next, from.layout), s.lowerFirst(old, next), next)
	return nil
}

// lowerFirst puts a lower Capacity into force before a window of credits, or what it leaves to hops, changes: it would else open
// as far as the old one lets it. It returns the settings that hold then, from which applyToParts has to go on.
func (s *Stage) lowerFirst(old, next *StageConfig) *StageConfig {
	same := next.Full == Credit && next.Credit == old.Credit && next.Concurrency == old.Concurrency
	if next.Capacity >= old.Capacity || old.Full != Credit || same {
		return old
	}
	lowered := *old
	lowered.Capacity = next.Capacity
	s.beginRetuning(old, &lowered)
	return &lowered
}

// together changes what the parts of a stage have in common, or the stage itself if it
// has none. Nobody else does so meanwhile, so that they agree. f must not call what a
// user has made, which may make such a change in turn; what f returns, and is called
// afterwards, may. On an error of the first part nothing is changed.
func (s *Stage) together(f func(*Stage) (then func(), err error)) error {
	var all []func()
	change := func(parts []*Stage) error {
		for _, p := range parts {
			then, err := f(p)
			if err != nil {
				return err
			}
			all = append(all, then)
		}
		return nil
	}
	var err error
	if s.place.Load() == nil {
		err = change([]*Stage{s})
	} else {
		s.bus.shape.Lock()
		err = change(s.parts())
		s.bus.shape.Unlock()
	}
	for _, then := range slices.Backward(all) { // the first part's tells the hooks
		then()
	}
	return err
}
