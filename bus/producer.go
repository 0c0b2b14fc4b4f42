package bus

import (
	"context"
	"runtime"
	"weak"

	"github.com/sedabus/seda/reason"
)

// Producer publishes to one stage and keeps the order of its envelopes, also
// where several are handled at once: they start in that order. It is several
// times faster than Stage.Publish where many publish at once, because it has a
// lane of its own into the stage, and asks a shedder for many envelopes at once while
// far less waits than may. A stage that drops the oldest, and one with Credit and
// Classes or a shedder, has no lanes, and only the first 256 producers of a stage have
// one; the others publish like Stage.Publish.
//
// It belongs to one goroutine at a time.
type Producer struct {
	stage         *Stage
	lane          *lane
	acct          *account // the lane's, or one of its own
	batch         Batch
	home          int       // in sharded mode: where what has no key belongs, see placement.of
	weight, class int       // in sharded mode, for its parts
	parts         *siblings // in sharded mode, one a part; made when needed
}

// Producer returns a handle for publishing to the stage. Close it when it is
// no longer needed. One that is forgotten loses nothing: what it has published
// is handled, and once it was collected its lane is closed when the stage next
// needs room or makes a Producer.
func (s *Stage) Producer() *Producer {
	if s.place.Load() != nil {
		return s.producerOfParts()
	}
	p := &Producer{stage: s, lane: s.newLane()}
	if p.lane != nil {
		p.acct = &p.lane.acct
	} else {
		p.acct = newAccount(s)
	}
	runtime.AddCleanup(p, forgetProducer, weak.Make(p.acct))
	if cl := s.mu.classes; cl != nil { // immutable, but for what it holds
		p.acct.class = len(cl.classes) - 1
	}
	p.batch.stage, p.batch.lane, p.batch.acct, p.batch.self = s, p.lane, p.acct, p
	return p
}

// Publish is Stage.Publish.
func (p *Producer) Publish(ctx context.Context, e *Envelope) error {
	s, l := p.stage, p.lane
	if ctx == nil || e == nil {
		return s.Publish(ctx, e) // says what is wrong
	}
	if p.parts != nil {
		if p.staysHome(e) {
			p = p.parts.near
		} else {
			p = p.partFor(e)
		}
		s, l = p.stage, p.lane
	}
	if l == nil {
		err := s.publishSlow(ctx, e, &p.acct.par)
		runtime.KeepAlive(p)
		return err
	}
	if s.gates.Load() != 0 || e.deadline != 0 || s.bus.cloggedFor(e) {
		err := l.publish(ctx, e)
		runtime.KeepAlive(p)
		return err
	}
	if ctx.Err() != nil {
		return s.refuse(reason.Canceled, overBecause(ctx))
	}
	err := l.put(ctx, e)
	runtime.KeepAlive(p) // or the lane could be closed under way
	return err
}

// TryPublish is Stage.TryPublish.
func (p *Producer) TryPublish(e *Envelope) error {
	s, l := p.stage, p.lane
	if e == nil {
		return s.TryPublish(e) // says what is wrong
	}
	if p.parts != nil {
		if p.staysHome(e) {
			return p.parts.near.TryPublish(e)
		}
		return p.partFor(e).TryPublish(e)
	}
	if l == nil {
		err := s.publishSlow(nil, e, &p.acct.par) //nolint:staticcheck // no context: never waits
		runtime.KeepAlive(p)
		return err
	}
	if s.gates.Load() != 0 || e.deadline != 0 || s.bus.cloggedFor(e) {
		err := l.publish(nil, e) //nolint:staticcheck // no context: never waits
		runtime.KeepAlive(p)
		return err
	}
	err := l.put(nil, e) //nolint:staticcheck // no context: never waits
	runtime.KeepAlive(p)
	return err
}

// Close gives back what the handle holds; what it has published is safe. A
// publish after Close works like Stage.Publish.
func (p *Producer) Close() {
	if p.parts != nil {
		p.closeParts()
		return
	}
	if l := p.lane; l != nil {
		p.lane, p.batch.lane = nil, nil
		l.close()
	}
	p.acct.close()
}
