package bus

import "time"

// The stage of a subscriber that has left stays, with its handler. If it kept its reserved share of the bus's permits,
// each name that was ever used would take one from the others for good. It keeps it for the work that it still has:
// for that it would else take the share of an idle stage, such as its topic, and perhaps hang with it.

// departedLook is how often it is looked at meanwhile: that work may end in many ways.
const departedLook = time.Second

// departed is the task of such a look.
type departed Stage

// noteLeaving is for a stage that Subscribe has made, when that subscription ends. The caller has to call giveUpShare afterwards.
func (s *Stage) noteLeaving() {
	p := &s.bus.permits
	p.mu.Lock()
	defer p.mu.Unlock()
	k := p.share(s)
	k.leaving = k.counted && s.mu.topic == nil && len(s.topics.all()) == 1 // under the lock, so that takeShareBack has the last word
}

func (d *departed) fire(int64) { (*Stage)(d).giveUpShare(true) }

// giveUpShare does so if the stage is leaving and its work is done, or else looks again later. No lock is held.
func (s *Stage) giveUpShare(byTimer bool) {
	left := 0
	for _, part := range s.workers() {
		n, _, _ := part.pending()
		left += n
	}
	p := &s.bus.permits
	p.mu.Lock()
	k := p.share(s)
	looked := k.watched && !byTimer
	again := k.leaving && left > 0 && !looked
	k.watched = looked || again
	var to *Stage
	if k.leaving && left <= 0 {
		to = p.countLocked(s, false)
	}
	p.mu.Unlock()
	if again {
		s.bus.timers.push(s.bus.clock.Now()+int64(departedLook), (*departed)(s))
	}
	if to != nil {
		settleGrants([]grant{{to, p}}, nil, false)
	}
}

// takeShareBack is for a stage, or each of its parts, that SubscribeStage has been given.
func (s *Stage) takeShareBack() (then func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.handler != nil {
		s.countLocked(true)
	}
	return nothing, nil
}
