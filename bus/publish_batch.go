package bus

import (
	"context"
	"fmt"
)

// PublishBatch publishes es in order and returns how many were accepted. It is
// not atomic: each envelope has its own verdict in verdicts, which may be nil
// or must be as long as es. err is the first refusal. From inside a handler none waits
// any more once one was refused for want of room, or for another publish of its idempotency key.
func (s *Stage) PublishBatch(ctx context.Context, es []Envelope, verdicts []error) (accepted int, err error) {
	if verdicts != nil && len(verdicts) != len(es) {
		return 0, fault(s.where(), "len(verdicts)", len(verdicts), fmt.Sprintf("must be %d, the number of envelopes, or verdicts nil", len(es)))
	}
	clear(verdicts)
	var ahead []error
	for i, alone := 0, 0; i < len(es); i++ {
		verdict := s.publishFirst(ctx, es[i:], nil, &ahead)
		if verdict == nil {
			if accepted++; i >= alone {
				n := s.enterRun(ctx, es[i+1:min(len(es), i+mostBatch)])
				if accepted, i = accepted+n, i+n; n == 0 {
					alone = i + runAgain
				}
			}
			continue
		}
		if verdicts != nil {
			verdicts[i] = verdict
		}
		if err == nil {
			err = verdict
		}
		ctx = s.bus.afterRefusal(ctx, verdict) //nolint:fatcontext // once
	}
	return accepted, err
}

const (
	leastRun = 4  // envelopes that are worth a chunk
	runAgain = 16 // that are published by themselves after a run has come to nothing
)

// enterRun enters the first of es as one chunk, as far as they need nothing but places that are free, and returns how
// many. It leaves slow and idle stages to Publish, which reads the clock and chooses a shard for each.
func (s *Stage) enterRun(ctx context.Context, es []Envelope) int {
	to, es, spread := s.partOfRun(es)
	if len(es) < leastRun || to.slow.Load() || to.idle.Load() || ended(ctx) {
		return 0
	}
	c := s.bus.chunks.Get()
	to.fillRun(c, es[:max(0, min(len(es), to.roomForCopies()))])
	n := 0
	if c.N > 0 {
		to.mu.LockPatiently()
		c, n = to.admitRunLocked(c)
		to.unlockAndStart()
	}
	if s.bus.chunks.Put(c); spread {
		s.bus.spread.count(n)
	}
	return n
}

// partOfRun returns the first of es that go to the same part, or stage, and whether they are spread.
func (s *Stage) partOfRun(es []Envelope) (to *Stage, run []Envelope, spread bool) {
	p := s.place.Load()
	switch {
	case p == nil:
		return s, es, false
	case p.homes == 1:
		return p.at(0), es, false
	case p.empty || p.dealsSingly():
		return nil, nil, false
	case !p.spread:
		es = es[:keyless(es)]
	}
	if len(es) == 0 {
		return nil, nil, false
	}
	return p.spreadOut(&s.bus.spread), es, true
}

// fillRun copies es to c, up to the first that needs a look of its own. Under the lock that would take as long as
// to publish them one by one.
func (s *Stage) fillRun(c *chunk, es []Envelope) {
	now := s.stamp()
	c.Alike = true
	for i := range es {
		e, slot := &es[i], &c.Items[i]
		e.checkValid()
		if !s.needsOnlyAPlace(e) && !s.passesUnasked(e, now) {
			break
		}
		if slot.fill(e, 0, now); e.hasExtras() {
			slot.fillExtras(e)
		}
		c.N, c.Alike = i+1, c.Alike && e.Slip == es[0].Slip && !e.rekeyed()
	}
	if k := s.marks.Load(); k != nil {
		k.markAll(c, 0, c.N)
	}
}

// passesUnasked says that e has the right type, a deadline that is far if any, and no shedder on its way.
func (s *Stage) passesUnasked(e *Envelope, now int64) bool {
	g := s.gatesFor(e)
	return g&^gateShed == 0 && !s.asksShedders(e, g) && s.bus.timeLeft(e, now) >= soon && !s.bus.mustCheckWay(e)
}

// admitRunLocked enters the first n of c, for which there are places, and returns a chunk for it.
func (s *Stage) admitRunLocked(c *chunk) (spare *chunk, n int) {
	m := &s.mu
	if !m.admitsAtOnce() || (m.desk != nil && m.classes != nil) { // a ledger is told of each class
		return c, 0
	}
	for n < c.N && (!m.moved || !s.strayKeyLocked(c.Items[n].Key)) {
		c.Items[n].id = m.ids.id(s.bus) // from the same block as those of Publish: ids decide which is older
		n++
	}
	if n = s.takeLeaving(m.shut, 1, n); n == 0 {
		return c, 0
	}
	clear(c.Items[n:c.N])
	c.N = n
	m.passed += int64(n)
	return m.admitChunk(c), n
}
