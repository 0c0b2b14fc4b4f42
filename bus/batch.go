package bus

import (
	"context"
	"sync"

	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/internal/queue"
)

// Begin starts the producer's batch, with room for n envelopes. An n outside 1 to 64 is clamped
// to that range. If the batch of an earlier Begin was not published, it is discarded.
func (p *Producer) Begin(n int) *Batch {
	if p.parts != nil {
		p = p.partForBatch()
	}
	b := &p.batch.self.batch // p may be a copy
	b.limit = min(max(1, n), mostBatch)
	if b.c == nil {
		b.c = p.stage.bus.chunks.Get()
	}
	b.discard()
	return b
}

func (b *Batch) discard() {
	b.errs = b.errs[:0]
	b.c.Reset()
	if invariant.Enabled {
		b.endLoans()
	}
}

// Batch is a set of envelopes that is filled in place and published with one call. Pass it by
// pointer: publishing a copy of a Batch returns ErrInvalid.
type Batch struct {
	_     [0]sync.Mutex // so that go vet tells of copies, also of a Producer
	self  *Producer
	stage *Stage
	lane  *lane
	acct  *account
	c     *chunk
	limit int
	errs  []error
	ids   idBlock
	ready bool        // the envelopes are prepared
	wary  bool        // one of them needs more than a place
	alone int         // envelopes that go by themselves before a run is tried again
	stale bool        // it may have waited since: their times are old
	owner *Producer   // in sharded mode, of which its producer is one part
	loans []*Envelope // in the assertion build: what Next has returned
}

// Next returns the next empty envelope to fill, or nil if the batch already has the number
// given to Begin. The envelope is valid until Publish.
func (b *Batch) Next() *Envelope {
	if b.c == nil || b.c.N >= b.limit {
		return nil
	}
	b.c.N++
	if invariant.Enabled {
		return b.lend()
	}
	return &b.c.Items[b.c.N-1]
}

// Len returns the number of envelopes taken with Next.
func (b *Batch) Len() int {
	if b.c == nil {
		return 0
	}
	return b.c.N
}

// Publish publishes the envelopes in order and returns how many were accepted. It is not
// atomic: Errs has the outcome of each envelope, and err is the first refusal. The batch is
// empty afterwards; call Begin for the next one.
//
// Inside a handler, once one envelope was refused for lack of room, the rest no longer wait for
// room.
func (b *Batch) Publish(ctx context.Context) (accepted int, err error) {
	b.errs = b.errs[:0]
	if b.c == nil || b.c.N == 0 {
		return 0, nil
	}
	if b != &b.self.batch { // the original would keep the chunk that goes into the queue
		return 0, fault(b.stage.where(), "Batch", "a copy", "must be the pointer that Begin has returned")
	}
	if invariant.Enabled {
		b.takeLoans()
	}
	if b.owner != nil {
		return b.publishToParts(ctx)
	}
	return b.publish(ctx, true)
}

// publish is Publish; together says that all may enter the stage, or part, of b.
func (b *Batch) publish(ctx context.Context, together bool) (accepted int, err error) {
	n := b.c.N
	if together {
		b.moveCredits()
	}
	b.ready, b.wary, b.stale, b.alone = false, false, false, 0
	refused := 0
	var ahead []error
	for b.c.Size() > 0 {
		left := b.c.Size()
		var verdict error
		if together {
			verdict = b.enterMany(ctx)
		}
		if verdict == nil {
			if b.c.Size() < left {
				continue
			}
			verdict = b.stage.publishFirst(ctx, b.c.Items[b.c.Rd:b.c.N], b.route(), &ahead)
			b.stale, together = true, together && !b.mayGoElsewhere()
		}
		if verdict != nil {
			if err == nil {
				err = verdict
			}
			b.errs = append(b.errs, make([]error, n-b.c.Size()-len(b.errs))...)
			b.errs = append(b.errs, verdict)
			refused++
			ctx = b.stage.bus.afterRefusal(ctx, verdict) //nolint:fatcontext // once
		}
		b.c.Items[b.c.Rd] = Envelope{}
		b.c.Rd++
	}
	if err != nil {
		b.errs = append(b.errs, make([]error, n-len(b.errs))...)
	}
	b.acct.unsecure() // also accepted ones may have gone to other parts
	b.c.Reset()
	return n - refused, err
}

// Errs returns the error of each envelope of the last Publish, in order. A nil slice means that
// all were accepted. The slice is valid until the next Begin.
func (b *Batch) Errs() []error {
	if len(b.errs) == 0 {
		return nil
	}
	return b.errs
}

// enterMany moves the envelopes in as a chunk, as far as there is room. If there
// is none it waits where that is what the full policy says; what it returns is
// the verdict on the first envelope left. Where one of them needs more than a place it is enterRun.
func (b *Batch) enterMany(ctx context.Context) error {
	s := b.stage
	if ctx == nil || b.c.Size() < 2 || (s.mu.classes != nil && b.lane == nil) || ended(ctx) {
		return nil
	}
	if s.gates.Load() != 0 || b.c.Items[b.c.Rd].deadline != 0 || !b.prepare() {
		b.enterRun()
		return nil
	}
	s.mu.LockPatiently()
	if s.mu.moved && b.anyAstrayLocked(b.c.Rd, b.c.N) {
		s.mu.Unlock()
		return nil
	}
	k := b.takePlacesLocked(b.c.Size())
	if k == 0 && b.mayWaitLocked() {
		err := b.waitLocked(ctx) // unlocks
		b.stale = true
		return err
	}
	if k > 0 {
		b.enterLocked(k)
	}
	s.unlockAndStart()
	return nil
}

// enterRun moves the first envelopes in, as far as they are a batchRun. It leaves slow stages to
// Producer.Publish, which reads the clock for each.
func (b *Batch) enterRun() {
	s, items := b.stage, b.c.Items[b.c.Rd:b.c.N]
	if b.alone > 0 {
		b.alone--
		return
	}
	if b.alone = runAgain; s.slow.Load() {
		return
	}
	r := s.runOf(items)
	if r.n < leastRun {
		return
	}
	b.ready = false
	b.beginFirst(r.n, r.now)
	s.mu.LockPatiently()
	k := s.placeRunLocked(r, items, func(n int) int {
		if s.mu.moved && b.anyAstrayLocked(b.c.Rd, b.c.Rd+n) {
			return 0
		}
		return b.takePlacesLocked(n)
	})
	if k > 0 {
		b.alone = 0
		b.moveInLocked(k)
	}
	s.unlockAndStart()
}

// ended says whether ctx is over; nil never is.
func ended(ctx context.Context) bool { return ctx != nil && ctx.Err() != nil }

// prepare is beginFirst for all, once. It is false if one of them needs more than a place.
func (b *Batch) prepare() bool {
	if !b.ready && !b.wary {
		b.ready = b.beginFirst(b.c.Size(), b.stage.stampHere())
		b.wary = !b.ready
	}
	return b.ready
}

// beginFirst sets what the bus owns in the first n envelopes, before the stage's lock is taken. It
// reports whether none has a deadline, or a way that is to be checked.
func (b *Batch) beginFirst(n int, now int64) (plain bool) {
	s, items := b.stage, b.c.Items[b.c.Rd:b.c.Rd+n]
	id, slip := b.ids.run(s.bus, n), items[0].Slip
	tag, marks := b.acct.tag, s.marks.Load()
	plain, b.c.Alike = true, true
	for i := range items {
		e := &items[i]
		if e.deadline != 0 || s.bus.mustCheckWay(e) {
			plain = false
		}
		if e.Slip != slip || e.rekeyed() {
			b.c.Alike = false
		}
		e.begin(id+uint64(i), nil, now)
		e.member = tag
	}
	if marks != nil {
		marks.markAll(b.c, b.c.Rd, b.c.Rd+n)
	}
	return plain
}

// mayWaitLocked says whether the whole rest of the batch may wait for room: in sharded
// mode there is more to ask.
func (b *Batch) mayWaitLocked() bool {
	m := &b.stage.mu
	return (m.cfg.Full == Block || m.cfg.Full == Credit) && b.stage.whole == nil && !m.draining && !m.closed
}

// waitLocked takes what room there is, and without any waits for some. It
// unlocks s.mu.
func (b *Batch) waitLocked(ctx context.Context) error {
	s := b.stage
	s.helpLocked() // leases and claims may hold places that nobody uses
	if s.mu.waiters.Len() == 0 && s.mu.arrivals.Len() == 0 {
		if k := b.takeAtLeastLocked(1, b.c.Size()); k > 0 {
			b.enterLocked(k)
			s.unlockAndStart()
			return nil
		}
	}
	return s.wait(ctx, &b.c.Items[b.c.Rd], b.parent(), false, b)
}

// parent leads an envelope that takes the long way back to its producer.
func (b *Batch) parent() *parent {
	if b.lane != nil {
		return &b.lane.par
	}
	return &b.acct.par
}

// enterLocked enters the first k envelopes, which have places.
func (b *Batch) enterLocked(k int) {
	if b.stale {
		b.feedLocked(k)
		return
	}
	b.moveInLocked(k)
}

// feedLocked lets the first k envelopes of the batch in, which waits for room and has
// got as many places; it reports whether that was all of it.
func (b *Batch) feedLocked(k int) bool {
	now := b.stage.stampHere()
	for i := b.c.Rd; i < b.c.Rd+k; i++ {
		b.c.Items[i].entered = now
	}
	b.moveInLocked(k)
	return b.c.Size() == 0
}

// moveInLocked enters the first k envelopes, which have places: all by pointer,
// some as a copy.
func (b *Batch) moveInLocked(k int) {
	m := &b.stage.mu
	if k == b.c.Size() {
		b.c = b.moveLocked(b.c)
		return
	}
	part := m.pool.Get()
	part.Append(b.c, b.c.Rd, b.c.Rd+k)
	part.Alike = b.c.Alike
	clear(b.c.Items[b.c.Rd : b.c.Rd+k])
	b.c.Rd += k
	m.pool.Put(b.moveLocked(part))
}

// takePlacesLocked takes up to n places, or none if there are too few.
func (b *Batch) takePlacesLocked(n int) int {
	s := b.stage
	m := &s.mu
	switch {
	case m.draining:
		return 0
	case m.desk == nil && (m.waiters.Len() > 0 || m.arrivals.Len() > 0):
		return 0
	default:
		return b.takeAtLeastLocked(min(n, worthMoving), n)
	}
}

func (b *Batch) takeAtLeastLocked(least, n int) int {
	if b.stage.mu.desk != nil {
		return b.stage.spendManyLocked(b.acct, least, n)
	}
	return b.stage.takeAtLeast(least, n)
}

// worthMoving is the number of envelopes from which moving a part of a batch is
// cheaper than waiting for more room.
const worthMoving = 16

// moveLocked enters the whole chunk, behind what the producer's lane has, and
// returns an empty one.
func (b *Batch) moveLocked(c *chunk) *chunk {
	s := b.stage
	m := &s.mu
	if l := b.lane; l != nil && !l.off && !s.laneless.Load() {
		if l.unreadLocked() > 0 {
			l.sealLocked()
		}
		s.countLanedLocked(c.Size())
		c = pushAlike(&l.full, &m.pool, c)
		l.listLocked()
		return c
	}
	if m.keyed != nil && m.cfg.Full == DropOldest { // ids decide which is older, so all are of one block
		for i := c.Rd; i < c.N; i++ {
			c.Items[i].id = m.ids.id(s.bus)
		}
	}
	return m.admitChunk(c)
}

// admitChunk enters all of c, which are new and have places, into the account and the queue, and returns an empty chunk.
func (m *stageMu) admitChunk(c *chunk) *chunk {
	m.count.accepted += uint64(c.Size())
	m.count.entered += uint64(c.Size())
	if m.keyed == nil && m.classes == nil {
		return pushAlike(&m.q, &m.pool, c)
	}
	var one fifo
	c = one.PushChunk(&m.pool, c)
	m.enqueueAll(&one)
	return c
}

// pushAlike is q.PushChunk that leaves the last chunk alike if c joins it and is like it.
func pushAlike(q *fifo, p *queue.Pool[Envelope], c *chunk) *chunk {
	last := q.Open()
	alike := last != nil && last.Alike && c.Alike && last.Items[last.N-1].Slip == c.Items[c.Rd].Slip
	if c = q.PushChunk(p, c); alike {
		last.Alike = true
	}
	return c
}
