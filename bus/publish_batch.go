package bus

import (
	"context"
	"fmt"
)

// PublishBatch publishes es in order and returns how many were accepted. It is not atomic: err
// is the first refusal, and the outcome of each envelope is written to verdicts, which must be
// nil or as long as es.
//
// Inside a handler, once one envelope was refused for lack of room or because another publish
// of its idempotency key was in progress, the rest no longer wait.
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

// runAgain is how many envelopes are published by themselves after a run has come to nothing.
const runAgain = 16

// enterRun enters the first of es as one chunk, as far as they are a batchRun, and returns how
// many. It leaves slow and idle stages to Publish, which reads the clock and chooses a shard for each.
func (s *Stage) enterRun(ctx context.Context, es []Envelope) int {
	to, es, spread := s.partOfRun(es)
	if len(es) < leastRun || to.slow.Load() || to.idle.Load() || ended(ctx) {
		return 0
	}
	r := to.runOf(es)
	if r.n < leastRun {
		return 0
	}
	c := s.bus.chunks.Get()
	to.fillRun(c, es[:r.n], r.now)
	to.mu.LockPatiently()
	n := to.placeRunLocked(r, c.Items, func(n int) int { return to.placesForLocked(c.Items[:n]) })
	if n > 0 {
		c = to.admitRunLocked(c, n)
	}
	to.unlockAndStart()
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

// fillRun copies es to c. Under the lock that would take as long as to publish them one by one.
func (s *Stage) fillRun(c *chunk, es []Envelope, now int64) {
	alike := true
	for i := range es {
		e, slot := &es[i], &c.Items[i]
		if slot.fill(e, 0, now); e.hasExtras() {
			slot.fillExtras(e)
		}
		alike = alike && e.Slip == es[0].Slip && !e.rekeyed()
	}
	c.N, c.Alike = len(es), alike
	if k := s.marks.Load(); k != nil {
		k.markAll(c, 0, c.N)
	}
}

// placesForLocked takes places for the first of es, and returns how many.
func (s *Stage) placesForLocked(es []Envelope) int {
	m := &s.mu
	if !m.admitsAtOnce() || (m.desk != nil && m.classes != nil) { // a ledger is told of each class
		return 0
	}
	for i := 0; m.moved && i < len(es); i++ {
		if s.strayKeyLocked(es[i].Key) {
			es = es[:i]
		}
	}
	return s.takeLeaving(m.shut, 1, len(es))
}

// admitRunLocked enters the first n of c, which have places, and returns a chunk for it.
func (s *Stage) admitRunLocked(c *chunk, n int) (spare *chunk) {
	m := &s.mu
	for i := range n {
		c.Items[i].id = m.ids.id(s.bus) // from the same block as those of Publish: ids decide which is older
	}
	clear(c.Items[n:c.N])
	c.N = n
	m.passed += int64(n)
	return m.admitChunk(c)
}
