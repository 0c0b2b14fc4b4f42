package bus

import (
	"time"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/reason"
)

// settleRange settles the finished envelopes a to b of the claim.
func (ex *executor) settleRange(a, b int) {
	c := ex.c
	if b-a == 1 && ex.single {
		if e := &c.Items[a]; (e.Slip.route == nil && ex.stage.endOne(e, &ex.tally)) || (e.Slip.route != nil && ex.handOn(e)) {
			return
		}
	}
	if a == c.Rd && b == c.N && b-a > 1 && ex.stage.bus.cfg.Journal == nil && ex.settleWhole() {
		return
	}
	ex.stage.settleChunk(ex, c, a, b, &ex.resv, &ex.tally)
}

// settleWhole settles all of the claim at once, if the same is to be done with each
// envelope.
func (ex *executor) settleWhole() bool {
	c := ex.c
	if c.Items[c.Rd].Slip.route == nil {
		return ex.endWhole(c.Items[c.Rd:c.N])
	}
	items := c.Items[c.Rd:c.N]
	if c.Alike = goingAlike(items) == len(items); c.Alike {
		if to, there := ex.partOfAll(items[0].Slip.resolve(ex.stage.bus), items); to != nil {
			return ex.passWhole(to, there)
		}
	}
	to := ex.sameNext(items)
	return to != nil && ex.passWhole(to, nil)
}

// endWhole completes the envelopes if all were acknowledged at the end of their way, and
// nobody waits for them but the one group of which they are copies.
func (ex *executor) endWhole(items []Envelope) bool {
	par, first := items[0].par, int(items[0].member)
	if par != nil && items[0].flags&flagCopy == 0 {
		return false
	}
	for i := range items {
		e := &items[i]
		if e.disp != dispAck || e.Slip.route != nil || e.OnDone != nil || e.par != par || (par != nil && int(e.member) != first+i) {
			return false
		}
	}
	ex.tally.completed[copyIndex(&items[0])] += uint64(len(items))
	if par != nil {
		ex.countSettling(par.group.tells)
		par.group.end(ex.stage, span(first, first+len(items)))
	}
	return true
}

// passWhole hands the whole chunk to the next stage if it holds a place there
// for each envelope. chosen is the placement by which they go there; nil is unknown.
func (ex *executor) passWhole(to *Stage, chosen *placement) bool {
	n := ex.c.Size()
	if !to.takesAll(ex.c.Items[ex.c.Rd:ex.c.N]) || ex.stage.diverts(to) {
		return false
	}
	got := ex.resv.use(to, n)
	if got < n {
		ex.resv.add(to, got)
		return false
	}
	c, parked, ok := to.arriveWhole(ex.stage, ex, ex.c, chosen, &ex.tally)
	if !ok {
		ex.resv.add(to, got)
		return false
	}
	ex.c = c
	if parked > 0 {
		ex.stage.addParked(to, parked)
	}
	return true
}

// sameNext returns the next stage if each of the envelopes was acknowledged and goes to
// the same one, else nil.
func (ex *executor) sameNext(items []Envelope) *Stage {
	s, slip := ex.stage, items[0].Slip
	next := slip.resolve(s.bus)
	to := s.partAhead(next, &items[0])
	if to == nil {
		return nil
	}
	stays := ex.place != nil && !items[0].rekeyed() && ex.place.staysIn(next.place.Load())
	for i := range items {
		e := &items[i]
		if e.disp != dispAck || e.flags&flagCopy != 0 || e.Slip.route == nil || (e.Slip != slip && e.Slip.resolve(s.bus) != next) {
			return nil
		}
		if slip = e.Slip; ex.place != nil && (!stays || e.rekeyed()) && s.partAhead(next, e) != to {
			return nil
		}
	}
	return to
}

// goingAlike returns how many of the envelopes, from the first on, were acknowledged and
// go on with the same slip and their keys.
func goingAlike(items []Envelope) int {
	slip := items[0].Slip
	for i := range items {
		if e := &items[i]; e.disp != dispAck || e.flags&flagCopy != 0 || e.Slip != slip || e.rekeyed() {
			return i
		}
	}
	return len(items)
}

// settleChunk settles the finished envelopes c.Items[a:b]: those at the end of
// their slip complete, the others go to their next stage, in order. The executor
// that has handled them may go on there; nil is none.
func (s *Stage) settleChunk(by *executor, c *chunk, a, b int, resv *reservations, t *tally) {
	if s.bus.cfg.Journal != nil {
		s.telling(1)
		defer s.telling(-1)
		began := s.bus.clock.Now()
		if s.journalAcks(c, a, b); by != nil {
			by.recording = time.Duration(s.bus.clock.Now() - began)
			by.afforded = s.bus.allowedAStage(c.Items[a:b])
		}
	}
	s.settleRecorded(by, c, a, b, resv, t)
}

// settleRecorded is settleChunk once the journal has been told, if there is one.
func (s *Stage) settleRecorded(by *executor, c *chunk, a, b int, resv *reservations, t *tally) {
	hops := make([]uint8, 0, queue.Len)
	leaving := departure{from: s, by: by}
	var group groupRun
	var done gathered
	for i := a; i < b; i++ {
		e := &c.Items[i]
		switch {
		case e.disp == dispGone:
		case e.flags&flagCopy != 0:
			if e.Slip.route != nil {
				leaving.fail(e, reason.Invalid)
				continue
			}
			t.completed[1]++
			by.countSettling(e.par.group.tells)
			group.add(s, e, resv)
		case e.Slip.route == nil:
			t.completed[0]++
			if (e.OnDone != nil || e.par != nil) && !faults.On(faults.AckSilent) {
				s.completed(&done, e)
			}
		default:
			hops = append(hops, uint8(i))
		}
	}
	group.flush(by)
	if len(hops) > 0 {
		leaving.send(c, hops, resv, t)
	}
	done.flush(s.bus)
	if leaving.failed != nil {
		s.letterHops(leaving.failed, by, resv, t)
	}
}

// completed ends e, which is not a copy, as completed.
func (s *Stage) completed(done *gathered, e *Envelope) {
	if e.par != nil && e.par.call != nil {
		e.par.call.finish(Result{ID: e.id, TextID: e.TextID(), End: Completed, Stage: s.name, Attempts: int(e.attempt)})
	}
	if e.OnDone != nil {
		cb := done.add(s.bus)
		cb.f = e.OnDone
		cb.r.ID, cb.r.TextID, cb.r.End, cb.r.Stage, cb.r.Attempts = e.id, e.TextID(), Completed, s.name, int(e.attempt)
	}
}

// finish gives an envelope's end to those who asked for it. No lock is held.
func (b *Bus) finish(e *Envelope, r Result) {
	r.ID, r.TextID = e.id, e.TextID()
	if r.Attempts == 0 {
		r.Attempts = int(e.attempt)
	}
	if e.flags&flagCopy != 0 {
		e.par.group.failed(e.par.group.stage.sibling(b.lookup(r.Stage)), e, &r)
		return
	}
	if p := e.par; p != nil && p.call != nil {
		p.call.finish(r)
	}
	if e.OnDone != nil {
		b.callbacks.add(e.OnDone, r)
	}
}

// dropped ends e, which was counted as dropped, and tells the drop hook.
func (s *Stage) dropped(e *Envelope, why reason.Reason) {
	e.notDelivered()
	s.droppedAfter(e, why, nil)
}

// droppedAfter is dropped for an envelope whose handler has returned err, unless it was
// not called for lack of time.
func (s *Stage) droppedAfter(e *Envelope, why reason.Reason, err error) {
	if wasTooLate(err) {
		e.notDelivered()
		err = nil
	}
	if s.bus.cfg.Journal != nil {
		s.journalEnd(e, Dropped, why)
	}
	s.tellDropped(e, why, err)
}

// tellDropped tells all but the journal.
func (s *Stage) tellDropped(e *Envelope, why reason.Reason, err error) {
	s.bus.drops.add(s, e, why, err)
	if !faults.On(faults.VictimSilent) {
		s.bus.finish(e, Result{End: Dropped, Reason: why, Stage: s.name, Err: err})
	}
	s.bus.told()
}
