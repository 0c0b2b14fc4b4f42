package bus

// The stage of a subscriber that has left stays, with its handler. If it kept its reserved share of the bus's permits,
// each name that was ever used would take one from the others for good. For what it has queued it needs none:
// a stage that holds no permit gets any that is free, such as that of its topic, or else the next.

// giveUpShare is for a stage that Subscribe has made, when that subscription ends. It returns who gets a permit by that.
func (s *Stage) giveUpShare() []grant {
	p := &s.bus.permits
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.mu.topic != nil || len(s.topics.all()) > 1 { // under the lock, so that takeShareBack has the last word
		return nil
	}
	if to := p.countLocked(s, false); to != nil {
		return []grant{{to, p}}
	}
	return nil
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
