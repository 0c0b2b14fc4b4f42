package bus

import (
	"context"
	"math"
	"sync/atomic"
	"weak"

	"github.com/sedabus/seda/internal/layout"
)

// producerOfParts is Stage.Producer in sharded mode: a handle that has one of its
// own for each part that it publishes to. What has no key goes to one of them.
func (s *Stage) producerOfParts() *Producer {
	last := max(0, len(s.info.Load().Classes)-1)
	home := 1 + (s.index+s.turns.producer.take()%mostTags)%mostTags
	return &Producer{stage: s, home: home, class: last, parts: &siblings{run: spreadState{to: home}}}
}

// mostTags is how many producers can be told apart in what has no key: those with
// the same tag share a shard.
const mostTags = math.MaxUint8

// siblings are the handles of a producer, by shard; nil where there is none yet.
type siblings struct {
	list   atomic.Pointer[[]*Producer]
	closed atomic.Bool // and so are those that are made from now on
	// The producer's goroutine alone uses these.
	near     *Producer // the one for what has no key, as long as the stage has not moved; nil until there is some
	acquired *Producer // where it has acquired credits last; nil is nowhere
	spent    *Producer // where it has published last, once anybody has acquired
	begun    *Producer // whose batch it has begun last
	away     bool      // credits may have stayed where it acquired before, or where a publish took them

	run spreadState // in a stage with Spread
}

// of returns the handle of the i-th shard, or nil.
func (l *siblings) of(i int) *Producer {
	if all := l.all(); i < len(all) {
		return all[i]
	}
	return nil
}

// all returns them; some may be nil.
func (l *siblings) all() []*Producer {
	if all := l.list.Load(); all != nil {
		return *all
	}
	return nil
}

// add adds one and reports whether there was none.
func (l *siblings) add(i int, p *Producer) bool {
	for {
		old := l.list.Load()
		next := make([]*Producer, max(i+1, len(l.all())))
		if old != nil {
			copy(next, *old)
		}
		if next[i] != nil {
			return false
		}
		next[i] = p
		if l.list.CompareAndSwap(old, &next) {
			return true
		}
	}
}

// keyLanes says where a producer's keys have gone under one placement. The way there over the
// stage, its placement and the siblings is twice as many pointers, each of which waits for the last.
type keyLanes struct {
	keys *layout.Layout // nil until there is a key
	to   []keyLane      // by what keys says of a hash
}

type keyLane struct {
	part *Producer // nil is not yet known
	lane *lane     // of part; nil is none
}

func (k *keyLanes) of(hash uint64) keyLane {
	if k.keys == nil {
		return keyLane{}
	}
	return k.to[k.keys.Of(hash)]
}

// knowsItsWays says that an envelope goes where the last one like it went, with nothing else to
// be done for that.
func (p *Producer) knowsItsWays() bool {
	return p.place == p.stage.place.Load() && !p.stage.holdsCredit.Load()
}

func (p *Producer) partFor(e *Envelope) *Producer {
	if e.Key != "" && p.knowsItsWays() {
		if to := p.byKey.of(layout.Hash(e.Key)).part; to != nil {
			return to // as partIn would say, but quicker
		}
	}
	return p.partIn(p.stage.place.Load(), e)
}

// partOfKey is the handle for a key under p.place.
func (p *Producer) partOfKey(key string) *Producer {
	k := &p.byKey
	if k.keys == nil {
		k.keys, k.to = p.place.keys, make([]keyLane, p.place.keys.Shards())
	}
	i := k.keys.Of(layout.Hash(key))
	part := p.part(p.place.at(i).home.index)
	k.to[i] = keyLane{part, part.lane}
	return part
}

// partIn is partFor by that placement.
func (p *Producer) partIn(place *placement, e *Envelope) *Producer {
	s, to := p.stage, p.parts.near
	if place != p.place { // the first time, and after a change
		to, p.parts.near, p.parts.spent, p.usual, p.place, p.parts.away = nil, nil, nil, nil, place, true
		p.byKey = keyLanes{}
	}
	switch {
	case place.spread:
		to = p.spreadOut(place)
	case place.keyed(e.Key):
		to = p.partOfKey(e.Key)
	case to == nil:
		to = p.part(place.at(p.home).home.index)
		p.parts.near, p.usual = to, to.lane
	}
	if e.Key == "" && !place.spread {
		to.stage.noteProduced()
	}
	if s.holdsCredit.Load() {
		p.moveCredit(to, e.Key)
	}
	return to
}

// spreadOut is the handle for one more envelope to a stage with Spread. A producer has runs of its own, and ends
// none before it has used the places that it has leased: for these the part may look full.
func (p *Producer) spreadOut(place *placement) *Producer {
	if place.homes == 1 || place.dealsSingly() {
		return p.part(place.spreadOut(&p.stage.bus.spread).home.index)
	}
	r := &p.parts.run
	if to := p.parts.of(place.at(r.to).home.index); to != nil && to.lane.hasLease() && !to.stage.slow.Load() {
		r.left--
		return to
	}
	return p.nextOfRun(place, 1)
}

// nextOfRun is the handle for the next n envelopes of the producer's run.
func (p *Producer) nextOfRun(place *placement, n int) *Producer {
	r := &p.parts.run
	to := r.next(place)
	if r.left -= n - 1; to.endsRuns() {
		to = r.evade(place)
	}
	return p.part(to.home.index)
}

// hasLease says whether l, which may be nil, has places for its producer, who asks.
func (l *lane) hasLease() bool {
	if l == nil || l.c == nil {
		return false
	}
	w := l.c.Mark.Load()
	return w&laneCountMask < w>>laneLimShift
}

// atHome is the part of what has no key.
func (p *Producer) atHome() *Producer { return p.part(p.stage.place.Load().at(p.home).home.index) }

// partForBatch is atHome for Begin. The last batch may be another part's, from before a move.
func (p *Producer) partForBatch() *Producer {
	part := p.atHome()
	part.stage.noteProduced()
	if last := p.parts.begun; last != nil && last != part {
		last.batch.discard()
	}
	p.parts.begun = part
	return part
}

// part is the producer's handle of the i-th part.
func (p *Producer) part(i int) *Producer {
	if part := p.parts.of(i); part != nil {
		return part
	}
	part := p.stage.parts()[i].Producer()
	part.batch.owner = p
	part.acct.weight, part.acct.class = p.weight, p.class
	part.acct.tag, part.acct.siblings = uint8(p.home), weak.Make(p.parts)
	if part.lane != nil {
		part.lane.tag = part.acct.tag
	}
	if p.parts.closed.Load() {
		part.Close()
	}
	if !p.parts.add(i, part) { // Credits may be called from anywhere
		part.Close()
	}
	return p.parts.of(i)
}

func (p *Producer) closeParts() {
	p.parts.closed.Store(true)
	for _, part := range p.parts.all() {
		if part != nil {
			part.Close()
		}
	}
}

// publishToParts is Publish in sharded mode. A batch that is dealt goes where the producer's single envelopes would.
func (b *Batch) publishToParts(ctx context.Context) (accepted int, err error) {
	place := b.stage.dealing()
	switch {
	case place == nil:
		return b.publish(ctx, !b.strays()) // else the lanes of the shards gather larger chunks than these few make
	case place.dealsSingly():
		return b.publish(ctx, false)
	}
	there := &b.owner.nextOfRun(place, b.c.N).batch
	b.trade(there)
	defer b.trade(there)
	return there.publish(ctx, true)
}

// mayGoElsewhere says that an envelope of the batch that goes by itself need not wait for room in the part of b. The
// others had better follow it than each find that part full.
func (b *Batch) mayGoElsewhere() bool {
	if b.owner == nil {
		return false
	}
	place := b.owner.stage.place.Load()
	return place.spread && place.homes > 1
}

// trade exchanges envelopes and verdicts with the batch of another part: the user has the pointer to b.
func (b *Batch) trade(o *Batch) {
	b.c, o.c = o.c, b.c
	b.errs, o.errs = o.errs, b.errs
}

// strays says whether some envelope of the batch belongs to another part.
func (b *Batch) strays() bool {
	place := b.owner.stage.place.Load()
	for i := range b.c.N {
		if e := &b.c.Items[i]; place.keyed(e.Key) && place.ofKey(e.Key) != b.stage {
			return true
		}
	}
	return false
}

// route is the producer that publishes a single envelope of the batch: the one that
// looks where it belongs, if there are several.
func (b *Batch) route() *Producer {
	if b.owner != nil {
		return b.owner
	}
	return b.self
}

// anyAstrayLocked says whether one of the envelopes i to n belongs to another part.
func (b *Batch) anyAstrayLocked(i, n int) bool {
	for ; i < n; i++ {
		e := &b.c.Items[i]
		if b.stage.strayLocked(e) {
			return true
		}
	}
	return false
}
