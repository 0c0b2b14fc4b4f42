package bus

import (
	"errors"
	"fmt"
)

// CallBack takes back the places and credits that producers and hops hold in advance.
func (b *Bus) CallBack() {
	for _, s := range b.named() {
		for _, p := range s.workers() {
			p.mu.Lock()
			p.revokeLanesLocked()
			p.handBackLocked()
			p.unlockAndStart()
		}
	}
}

// CheckRest says what a bus without work has not got back after [Bus.CallBack]. The account does not
// show a place, a permit or a key that is lost: the stage only gets smaller each time, until it stands.
func (b *Bus) CheckRest() (err error) {
	for _, s := range b.named() {
		if e := s.checkRest(); e != nil {
			err = errors.Join(err, fmt.Errorf("stage %s: %w", s.name, e))
		}
	}
	return errors.Join(err, b.permits.checkRest())
}

func (s *Stage) checkRest() (err error) {
	free := -s.owed.Load()
	for _, p := range s.workers() {
		p.mu.Lock()
		free += p.free.Load()
		if p.mu.escape {
			free--
		}
		err = errors.Join(err, p.mu.checkRest())
		p.mu.Unlock()
	}
	if capacity := s.info.Load().Capacity; free != int64(capacity) {
		err = errors.Join(err, fmt.Errorf("%d of %d places are free", free, capacity))
	}
	return errors.Join(err, noneLeft("gates", int(s.gate.Load())), s.limits.checkRest())
}

func (m *stageMu) checkRest() error {
	err := errors.Join(noneLeft("executors", m.active), noneLeft("claimed", m.claimed), noneLeft("parked", m.parked),
		noneLeft("journaled", m.journaled), noneLeft("telling", m.telling), noneLeft("waiters", m.waiters.Len()))
	if m.locks != nil {
		err = errors.Join(err, noneLeft("locked keys", len(m.locks.byKey)))
	}
	if k := m.keyed; k != nil {
		err = errors.Join(err, noneLeft("guests", k.guests), noneLeft("set aside", k.aside))
		for i := range k.slots {
			if k.slots[i].busy || len(k.slots[i].held) > 0 {
				err = errors.Join(err, fmt.Errorf("slot %d is taken", i))
			}
		}
	}
	return err
}

func (p *permits) checkRest() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return noneLeft("permits in use", p.mu.running)
}

func noneLeft(what string, n int) error {
	if n != 0 {
		return fmt.Errorf("%s: %d", what, n)
	}
	return nil
}
