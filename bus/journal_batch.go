package bus

import (
	"context"

	"github.com/sedabus/seda/reason"
)

// A journal takes as long for many entries as for one, as a rule. So the envelopes of a batch take
// their places first, as many as there are at once, and are recorded in one call.

// entrant is an envelope that has a place at a stage, or a part of it, and waits for the journal.
type entrant struct {
	at  *Stage
	par *parent
	env Envelope
}

// publishFirst returns the verdict on the first of es, the rest of a batch. by is its producer, or nil. It
// may publish further ones with it, and keeps their verdicts in ahead for the next calls.
func (s *Stage) publishFirst(ctx context.Context, es []Envelope, by *Producer, ahead *[]error) (verdict error) {
	if s.bus.cfg.Journal != nil && len(*ahead) == 0 {
		*ahead = s.publishRecorded(ctx, es, by)
	}
	switch {
	case len(*ahead) > 0:
		verdict, *ahead = (*ahead)[0], (*ahead)[1:]
		return verdict
	case by != nil:
		return by.Publish(ctx, &es[0])
	default:
		return s.Publish(ctx, &es[0])
	}
}

// publishRecorded publishes es up to one that has to wait or needs a look of its own, and returns their verdicts.
func (s *Stage) publishRecorded(ctx context.Context, es []Envelope, by *Producer) []error {
	if len(es) < 2 || ctx == nil || ctx.Err() != nil {
		return nil
	}
	es = es[:min(len(es), mostBatch)]
	for i := range es {
		es[i].checkValid() // before any has a place
	}
	var all []entrant
	for i := range es {
		next := s.entrantFor(&es[i], by)
		if !next.reserve() {
			break
		}
		all = append(all, next)
	}
	if len(all) == 0 {
		return nil
	}
	defer s.bus.settled() // a shutdown waits for them, and perhaps for nothing else
	entries, verdicts := make([]Entry, len(all)), make([]error, len(all))
	for i := range all {
		all[i].env.forgetDeliveries(0)
		entries[i] = acceptOf(s.name, &all[i].env)
	}
	err := s.recordAccepts(entries)
	for i := range all {
		if err == nil && s.bus.state() == stateClosed {
			s.refuseRecorded(all[i:], verdicts[i:])
			break
		}
		verdicts[i] = all[i].at.enterRecorded(&all[i].env, all[i].par, err)
	}
	return verdicts
}

// refuseRecorded takes back accepts that are too late for the bus. It does so in one call: the end waits only a second.
func (s *Stage) refuseRecorded(late []entrant, verdicts []error) {
	entries := make([]Entry, len(late))
	for i := range late {
		entries[i] = Entry{Op: OpRefuse, Stage: s.name, Envelope: &late[i].env}
	}
	s.record(entries)
	for i := range late {
		at := late[i].at
		at.mu.Lock()
		at.mu.journaled--
		at.releaseAsideLocked(1)
		at.unlockAndStart()
		verdicts[i] = at.refuse(reason.Closed, nil)
	}
}

func (s *Stage) entrantFor(e *Envelope, by *Producer) entrant {
	if by == nil {
		return entrant{at: s.partOf(e), env: *e}
	}
	if by.parts != nil {
		by = by.partFor(e)
	}
	return entrant{by.stage, by.batch.parent(), *e}
}

// reserve takes a place and an id, if there is a free place and nothing but the journal is to be asked. Not
// with DropOldest: one batch could have all places, and leave others nothing to evict.
func (n *entrant) reserve() bool {
	s, e := n.at, &n.env
	if s.gatesFor(e) != gateJournal || s.bus.mustCheckWay(e) || (e.deadline != 0 && s.bus.expired(e.deadline, s.bus.clock.Now())) {
		return false
	}
	s.mu.Lock()
	ok := !s.mu.closed && !s.mu.emptied && s.mu.cfg.Full != DropOldest && s.takePlaceLocked(e, n.par)
	if ok {
		s.mu.journaled++
		e.id = s.mu.ids.id(s.bus)
	}
	s.unlockAndStart()
	return ok
}
