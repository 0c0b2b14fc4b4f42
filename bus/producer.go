package bus

import (
	"context"
	"runtime"
	"weak"

	"github.com/sedabus/seda/internal/layout"
)

// Producer publishes to one stage. It belongs to one goroutine at a time, and must not be
// copied.
//
// It keeps the order of its envelopes: handlers claim them in that order, even if several run
// at once; see [Unordered]. In sharded mode that holds for each key, and among envelopes
// without a key, unless the stage has Spread.
//
// When many goroutines publish at once, it is several times faster than Stage.Publish. It has
// its own lane into the stage, and it asks a shedder about many envelopes at once while the
// queue is far below the shedder's bound. Only the first 256 producers of a stage get a lane,
// and there are no lanes in a stage with InOrder, with DropOldest, or with both Credit and
// Classes. A producer without a lane publishes like Stage.Publish.
//
// Envelopes in a lane may overtake those that arrive another way, or be overtaken by them, even
// if they have the same key. Where that matters, publish each key through one Producer or
// through none, or give the stage InOrder. After a change to DropOldest, envelopes from lanes
// count as younger than all others that wait, and changing back does not restore the lanes.
type Producer struct {
	stage *Stage
	lane  *lane
	// usual is lane, or in sharded mode that of parts.near; nil is none. A publish waits for each
	// pointer that it follows, since the one before has ended with a fence.
	usual         *lane
	place         *placement // in sharded mode, as of the last publish
	byKey         keyLanes   // for that placement
	acct          *account   // the lane's, or one of its own
	batch         Batch
	home          int       // in sharded mode: where what has no key belongs, see placement.of
	weight, class int       // in sharded mode, for its parts
	parts         *siblings // in sharded mode, one a part; made when needed
}

// Producer returns a handle for publishing to the stage. Close it when it is no longer needed.
// Forgetting to do so loses nothing: what it has published is handled, and after it is garbage
// collected, its lane is closed when the stage next needs room or creates a Producer.
func (s *Stage) Producer() *Producer {
	if s.place.Load() != nil {
		return s.producerOfParts()
	}
	p := &Producer{stage: s, lane: s.newLane()}
	if p.lane != nil {
		p.usual, p.acct = p.lane, &p.lane.acct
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
func (p *Producer) Publish(ctx context.Context, e *Envelope) (err error) {
	if ctx == nil || e == nil {
		return p.stage.Publish(ctx, e) // says what is wrong
	}
	e.checkValid()
	over := ctx.Err() != nil
	l := p.usual
	switch {
	case p.parts == nil:
	case !p.knowsItsWays():
		l = nil
	case e.Key != "":
		l = p.byKey.of(layout.Hash(e.Key)).lane
	}
	switch {
	case l == nil || over:
		err = p.publish(ctx, e, over)
	case !l.takesAtOnce(e):
		err = l.publish(ctx, e, false)
	case !l.putLeased(e):
		err = l.put(ctx, e)
	}
	runtime.KeepAlive(p) // or the lane could be closed under way
	return err
}

// TryPublish is Stage.TryPublish.
func (p *Producer) TryPublish(e *Envelope) error {
	if e == nil {
		return p.stage.TryPublish(e) // says what is wrong
	}
	e.checkValid()
	return p.publish(nil, e, false) //nolint:staticcheck // no context: never waits
}

// publish never waits with a nil ctx; over says that ctx has ended.
func (p *Producer) publish(ctx context.Context, e *Envelope, over bool) (err error) {
	switch {
	case p.parts == nil:
	case p.parts.near != nil && e.Key == "" && p.knowsItsWays():
		p = p.parts.near
	default:
		p = p.partFor(e)
	}
	switch l := p.lane; {
	case l == nil && !over && p.stage.needsOnlyAPlace(e):
		err = p.stage.enter(ctx, e, &p.acct.par)
	case l == nil:
		err = p.stage.publishSlow(ctx, e, &p.acct.par)
	case over || !l.takesAtOnce(e):
		err = l.publish(ctx, e, over)
	case !l.putLeased(e):
		err = l.put(ctx, e)
	}
	if err != nil {
		p.acct.unsecure()
	}
	runtime.KeepAlive(p) // or the lane could be closed under way
	return err
}

// Close releases what the producer holds; envelopes that it has published are not affected. A
// publish after Close works like Stage.Publish.
func (p *Producer) Close() {
	p.usual, p.byKey = nil, keyLanes{}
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
