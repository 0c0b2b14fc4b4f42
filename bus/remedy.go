package bus

import (
	"cmp"
	"context"
	"slices"

	"github.com/sedabus/seda/shedder"
)

// remedy is what makes a stage get on, for the texts of refusals.
type remedy uint8

const (
	moreHandlers remedy = iota
	moreForKeys
	shorterCalls
	morePermits
	moreConsumers
	moreToHold
	morePlaces
	moreCredits
	moreOfBoth
	higherLimit
	moreToLetIn
	lessOrder
	quickerSubscribers
	noHold
	anyHandler
	anySubscriber
)

func (r remedy) String() string {
	return [...]string{
		moreHandlers:       "raise Concurrency",
		moreForKeys:        "raise Concurrency if more keys than that have work",
		shorterCalls:       "make the calls shorter (its Local allows one at a time on each shard)",
		morePermits:        "raise Config.MaxHandlers",
		moreConsumers:      "add consumers or raise MaxOutstanding",
		moreToHold:         "add consumers or, if they hold all credits, raise Credit.Window or Capacity",
		morePlaces:         "raise Capacity, which with Credit bounds the handlers at work too",
		moreCredits:        "raise Credit.Window, which bounds the handlers at work too",
		moreOfBoth:         "raise both Capacity and Credit.Window, which bound the handlers at work too",
		higherLimit:        "raise the shedder's limit, which bounds the handlers at work too",
		moreToLetIn:        "add consumers or, if they hold all that it lets in, raise the shedder's limit",
		lessOrder:          "order ByKey instead of InOrder",
		quickerSubscribers: "look for a slow subscriber (StageStats.Lagging)",
		noHold:             "end the suspension (Stage.Holds, Resume)",
		anyHandler:         "set a handler (Handle)",
		anySubscriber:      "add a subscriber (Subscribe)",
	}[r]
}

// remedy needs the lock of no stage.
func (s *Stage) remedy() remedy {
	if parts := s.parts(); parts != nil {
		return parts[0].remedy() // holds and the handler are theirs
	}
	whole := cmp.Or(s.whole, s)
	info := whole.info.Load()
	more := whole.handlerRemedy(info)
	switch stopped := stoppage(s.stopped.Load()); {
	case stopped == stoppedByHold:
		return noHold
	case stopped == stoppedUnhandled:
		return anyHandler
	case info.Delivery == PubSub && len(*s.mu.topic.subs.Load()) == 0: // topic is immutable
		return anySubscriber
	case info.Full == Credit && info.Credit.Window == CreditNone:
		return moreCredits
	case info.Delivery == PubSub:
		return quickerSubscribers
	case info.Order == InOrder:
		return lessOrder
	case info.Pull:
		return pullRemedy(info)
	case s.capped():
		return morePermits
	case info.Full == Credit:
		return creditRemedy(info.Credit.Window, info.Capacity, info.Concurrency, more)
	}
	return more
}

// handlerRemedy is remedy for a stage, not a part, that lacks nothing but handlers.
func (s *Stage) handlerRemedy(c *StageConfig) remedy {
	switch {
	case s.hasLocal.Load() && c.Concurrency >= s.bus.Shards():
		return shorterCalls
	case c.Order == ByKey:
		return moreForKeys
	}
	return moreHandlers
}

// shedRemedy is remedy for what the shedder of s has refused with v. A fixed limit counts the calls, too.
func (s *Stage) shedRemedy(v *shedder.Verdict) remedy {
	r, c := s.remedy(), cmp.Or(s.whole, s).info.Load()
	most := c.mostInFlight()
	if c.Full == Credit {
		most = min(most, c.Capacity, cmp.Or(c.Credit.Window, most))
	}
	switch {
	case v.Rule != shedder.RuleFixed || v.Limit > float64(most):
	case r == moreConsumers || r == moreToHold:
		return moreToLetIn
	case slices.Contains([]remedy{moreHandlers, moreForKeys, shorterCalls, morePlaces, moreCredits, moreOfBoth, lessOrder}, r):
		return higherLimit
	}
	return r
}

// capped says that the stage of s would start more, but for Config.MaxHandlers.
func (s *Stage) capped() bool {
	return slices.ContainsFunc(cmp.Or(s.whole, s).workers(), s.bus.permits.awaited)
}

// creditRemedy names what bounds the calls of a stage in which each holds a credit; more, if that is the concurrency.
func creditRemedy(window, capacity, concurrency int, more remedy) remedy {
	switch {
	case window != 0 && window < capacity && window <= concurrency:
		return moreCredits
	case capacity > concurrency:
		return more
	case window == capacity:
		return moreOfBoth
	}
	return morePlaces
}

// pullRemedy names what bounds the deliveries of a pull stage. With Credit, each of them holds one.
func pullRemedy(c *StageConfig) remedy {
	if c.Full == Credit && creditRemedy(c.Credit.Window, c.Capacity, c.MaxOutstanding, moreConsumers) != moreConsumers {
		return moreToHold
	}
	return moreConsumers
}

// jam is the line of full stages in which a stage's work stands. Only its head can help.
type jam struct {
	next, head string // "" if there is none
	remedy     remedy // of the head
	subscriber bool   // next is one of the stage's
}

// jam follows the stages that wait for each other, until one does not or a ring closes. It needs the lock of none.
func (s *Stage) jam() jam {
	head := s.nextInJam()
	if head == nil {
		return jam{}
	}
	var few [8]string
	passed, subscriber := append(few[:0], s.name, head.name), s.mu.topic != nil && s.mu.topic.waitsFor(cmp.Or(head.whole, head)) // topic is immutable
	for head.stopped.Load() == uint32(notStopped) {
		to := head.nextInJam()
		if to == nil || !to.shutsHopsOut() || slices.Contains(passed, to.name) {
			break
		}
		head, passed = to, append(passed, to.name)
	}
	return jam{next: passed[1], head: head.name, remedy: head.remedy(), subscriber: subscriber}
}

// nextInJam is inTheWay, or where hops are parked that have most of the places that are taken. No claim finds
// that stage in its way if nothing waits for a start, or handlers choose it. No lock is needed.
func (s *Stage) nextInJam() *Stage {
	if to := s.inTheWay(); to != nil {
		return to
	}
	whole, parked, fullest := cmp.Or(s.whole, s), 0, s
	for _, p := range whole.workers() {
		n := p.mu.parkedNow.Load()
		if parked += int(n); n > fullest.mu.parkedNow.Load() {
			fullest = p
		}
	}
	if e := fullest.mu.parkedMost.Load(); e != nil && parked > max(0, whole.takenInAll()/2) {
		return e.to
	}
	return nil
}

// noteParkedLocked is called after each change of e.parked.
func (e *edge) noteParkedLocked() {
	m := &e.from.mu
	m.parkedNow.Store(int32(max(0, m.parked)))
	switch most := m.parkedMost.Load(); {
	case most == nil || e.parked > most.parked:
		m.parkedMost.Store(e)
	case e == most && 2*e.parked < m.parked:
		m.parkedMost.Store(slices.MaxFunc(m.edges, func(a, b *edge) int { return cmp.Compare(a.parked, b.parked) }))
	}
}

// waitedBy returns the refusal for a handler, which may be nil, or a consumer that has waited for room with ctx in vain.
// If its own stage has to make that room, more of them there would only wait as well.
func (b *Bus) waitedBy(ctx context.Context, handler *executor, err error) error {
	e, ok := err.(*RejectedError) //nolint:errorlint // the bus's own, never wrapped
	if !ok || e.hopTimeout == 0 {
		return err
	}
	maker, from := cmp.Or(e.jam.head, e.At, e.Stage), b.stageOf(ctx)
	if (handler == nil || handler.stage.name != maker) && (from == nil || from.name != maker) {
		return err
	}
	own := *e // e is shared
	own.ownRoom = true
	return &own
}
