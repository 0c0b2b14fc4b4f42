package bus

import (
	"context"
	"slices"
	"time"

	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/shedder"
)

// allowance is what may be published without asking the shedders on the way about
// each envelope: a lot, for which they were asked at once. They answer with one only
// while each envelope would be admitted, and any of them ends it by its door. What
// has come of it they are told when it is over, and so count it late but exactly.
type allowance struct {
	left  int
	until int64 // bus clock
	slip  Slip
	way   time.Duration // what is predicted from here to the end of the slip
	stops []stop        // in visiting order
	came  [lotClasses]lotTally
	retry int64 // bus clock, when to ask for the next lot after there was none
	out   bool  // somebody asks for the next one, without the lock: nobody else may look at the rest
}

// lots are the lots of those who publish together: of a lane, where its producer alone
// uses them, or of all who have none, where the stage's lock guards them. Each is for
// one itinerary.
type lots []*allowance

// mostLots is how many itineraries have one at a time: so many fit below a shedder's bound.
const mostLots = 16

// pick returns the lot for e, if there is one that lasts. Else it returns one to renew
// for e, or nil if they have to be asked about e by itself.
func (l *lots) pick(e *Envelope, now int64) (a *allowance, lasts bool) {
	switch a = l.of(e.Slip); {
	case a == nil:
		return l.spare(now), false
	case !a.ended(now):
		return a, true
	case now < a.retry:
		return nil, false
	}
	return a, false
}

// of returns the one for that itinerary, or nil.
func (l *lots) of(slip Slip) *allowance {
	for _, a := range *l {
		if !a.out && a.slip == slip {
			return a
		}
	}
	for _, a := range *l { // slips may be made for each publish
		if !a.out && slices.Equal(a.slip.ahead(), slip.ahead()) {
			return a
		}
	}
	return nil
}

// spare returns one that is not in use, or nil.
func (l *lots) spare(now int64) *allowance {
	for _, a := range *l {
		if !a.out && a.ended(now) && now >= a.retry {
			return a
		}
	}
	if len(*l) == mostLots {
		return nil
	}
	*l = append(*l, new(allowance))
	return (*l)[len(*l)-1]
}

// stop is a stage with a shedder on the way.
type stop struct {
	stage   *Stage
	later   bool
	transit time.Duration
}

// lotTally is how many envelopes of a class have come.
type lotTally struct {
	class string // by name: each stage has its own classes
	n     int
}

const (
	// lotLasts is how long a lot can be used.
	lotLasts = int64(time.Millisecond)
	// leastLot is the size from which one is worth its questions.
	leastLot = 8
	// lotClasses is how many classes a lot tells apart.
	lotClasses = 4
)

// publish publishes what may need more than a place. A nil ctx never waits; over says that ctx has ended.
func (l *lane) publish(ctx context.Context, e *Envelope, over bool) error {
	s := l.stage
	if err := s.shedAgain(ctx, e, nil); err != nil {
		return err
	}
	if over || !l.cleared(e) {
		return s.publishSlow(ctx, e, &l.par)
	}
	if l.putLeased(e) {
		return nil
	}
	err := l.put(ctx, e)
	if err != nil && l.taken != nil {
		l.taken.refused(e, s.stampHere())
	}
	return err
}

// cleared says whether e may enter like one in a bus without shedders and deadlines:
// its deadline has not passed, and if there are shedders on its way it is far, and each would let it in.
//
// hot: 0 allocs, no locks, no time while the lot lasts and the deadline is far
func (l *lane) cleared(e *Envelope) bool {
	s := l.stage
	l.taken = nil
	g := s.gatesFor(e)
	if g&^gateShed != 0 || s.bus.mustCheckWay(e) {
		return false
	}
	now := s.stampHere()
	left := s.bus.timeLeft(e, now)
	if !s.asksShedders(e, g) {
		return s.bus.inTime(e, left)
	}
	if left < soon {
		return false
	}
	a, lasts := l.lots.pick(e, now)
	if a == nil || (!lasts && !a.renew(s, e, now)) || left < soon+a.way || !a.take(e) {
		return false
	}
	l.taken = a
	return true
}

// timeLeft is how far e's deadline is away.
func (b *Bus) timeLeft(e *Envelope, now int64) time.Duration {
	if e.deadline == 0 {
		return maxDuration
	}
	return time.Duration(e.deadline - b.epoch - now)
}

// inTime says that the deadline of e has not passed, of which so much is left by the coarse clock.
func (b *Bus) inTime(e *Envelope, left time.Duration) bool {
	return left >= soon || !b.expired(e.deadline, b.clock.Now())
}

// ended says whether the lot is used up or over, or some shedder wants to be asked
// about each envelope again.
func (a *allowance) ended(now int64) bool {
	if a.left == 0 || now >= a.until {
		return true
	}
	for i := range a.stops {
		if a.stops[i].stage.door.strict.Load() {
			return true
		}
	}
	return false
}

// take uses one of the lot for e.
func (a *allowance) take(e *Envelope) bool {
	class := e.Meta.class()
	for i := range a.came {
		t := &a.came[i]
		if t.n == 0 {
			t.class = class
		}
		if t.class == class {
			t.n++
			a.left--
			return true
		}
	}
	a.left = 0 // tell of these first
	return false
}

// giveBack takes e out of it again, which was refused for another reason.
func (a *allowance) giveBack(e *Envelope) {
	for i := range a.came {
		if t := &a.came[i]; t.n > 0 && t.class == e.Meta.class() {
			t.n--
			a.left++
			return
		}
	}
}

// refused is giveBack for one that is not asked about by itself next. A full queue refuses blindly, and
// shedders hear of that only with a question: so if they can tell the work apart, lots pause.
func (a *allowance) refused(e *Envelope, now int64) {
	a.giveBack(e)
	if !e.likeAny() || slices.ContainsFunc(a.stops, func(at stop) bool { return at.stage.mu.classes != nil }) {
		a.left, a.retry = 0, now+lotLasts
	}
}

func (m *Meta) class() string {
	if m == nil {
		return ""
	}
	return m.Class
}

// renew ends the lot and asks for the next one into s, for envelopes that go where e does.
func (a *allowance) renew(s *Stage, e *Envelope, now int64) bool {
	a.tellCame(now)
	a.left, a.slip = 0, e.Slip
	n := a.visit(s, e, now)
	if n < leastLot {
		a.retry = now + lotLasts
		return false
	}
	a.left, a.until = n, now+lotLasts
	return true
}

// visit asks along the slip and returns the smallest of the lots.
func (a *allowance) visit(s *Stage, e *Envelope, now int64) int {
	a.stops = a.stops[:0]
	q, _ := s.bus.askings.Get().(*asking)
	defer s.bus.askings.Put(q)
	q.now = time.Duration(now)
	q.reset()
	n := queue.Len
	for st, slip := s, e.Slip; st != nil; q.later = true {
		q.on = slip.wayOn(st.bus)
		if n = a.stopAt(q, st, e, n, slip.Len() > 0 || len(a.stops) > 0); n < leastLot {
			return 0
		}
		if slip.Len() == 0 {
			break
		}
		st, slip = st.partAsked(slip.resolve(st.bus), e), slip.rest()
	}
	a.way = q.transit
	return n
}

// stopAt returns for how many of n st, or the subscribers that it waits for, have a lot. With counts its time
// is part of the way also if it has no shedder.
func (a *allowance) stopAt(q *asking, st *Stage, e *Envelope, n int, counts bool) int {
	switch {
	case st.mu.topic != nil:
		q.throughTopic(st, e, counts, func(to *Stage) bool {
			n = a.stopAt(q, to, e, n, true)
			return n >= leastLot
		})
	case len(a.stops) == askedStages || (st.shed != nil && st.door.looksFurther()):
		return 0 // these are asked one by one
	case st.shed != nil:
		var way shedder.Verdict
		n, way = st.askForLot(q, e, n)
		a.stops = append(a.stops, stop{stage: st, later: q.later, transit: q.transit})
		q.pass(way.Wait)
		q.pass(way.Service)
	case counts:
		q.guess(st, e)
	}
	return n
}

// askForLot asks s's shedder for a lot.
func (s *Stage) askForLot(a *asking, e *Envelope, most int) (n int, way shedder.Verdict) {
	if s.muchPauses() {
		return 0, way
	}
	q := &a.asked[0]
	s.describeLoad(a, e, 0, &q.req)
	n, way = s.shed.Lot(&q.req, most)
	s.door.asking.Add(-1)
	if n >= leastLot && s.door.strict.Load() {
		s.door.strict.Store(false)
	}
	*q = question{}
	return n, way
}

// muchPauses says that a quarter of the places wait behind retries or stuck handlers. Their keys will soon
// have to be refused, and a lot is for any key.
func (s *Stage) muchPauses() bool {
	if s.info.Load().Order != ByKey {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return 4*s.mu.keyed.paused() > s.mu.cfg.Capacity
}

// tellCame tells the shedders of what has come.
func (a *allowance) tellCame(now int64) {
	for i := range a.came {
		t := &a.came[i]
		if t.n == 0 {
			continue
		}
		for j := range a.stops {
			st := a.stops[j].stage
			r := shedder.Request{Now: time.Duration(now)}
			if cl := st.mu.classes; cl != nil { // immutable, but for what it holds
				r.Class, r.Classes = cl.indexOf(t.class), len(cl.classes)
				r.Share = float64(cl.classes[r.Class].MinShare) / wholeOne
			}
			st.shed.Came(&r, t.n)
			if a.stops[j].later {
				st.door.coming.addMany(time.Duration(now), a.stops[j].transit, t.n)
			}
		}
		*t = lotTally{}
	}
}

// strictLocked ends the lots of all lanes once more than half of what the shedder
// lets wait is there, so that each envelope is asked about before it is reached.
func (s *Stage) strictLocked(waiting int) {
	bound := s.shed.Bound()
	if bound == 0 || 2*waiting <= bound || s.door.strict.Load() {
		return
	}
	s.door.strict.Store(true)
	s.revokeLanesLocked()
}
