package bus

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/clock"
	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// topic is what a pub/sub stage has instead of a handler. Its queue is worked
// off by the stage's executor, which copies each envelope to every subscriber.
// A subscriber is a stage of its own: it has its own queue, concurrency,
// retries, dead letters and statistics.
//
// The fan-out waits for no slow subscriber, so that one delays no other: it only
// lets one of fast handlers catch up, which takes less than a millisecond or
// two; one that does not is slow from then on. Copies for
// which a subscriber with LagWait has no room wait parked at it and hold places
// of the topic, so that its publishers are held back in the end.
type topic struct {
	endings   []ending                        // the first is being ended, see endInTurn; guarded by Stage.mu
	waiting   atomic.Int32                    // their number
	endRest   func()                          // Stage.endRest, bound once: go would allocate for that each time
	made      map[*Stage]bool                 // stages made by Subscribe; guarded by Bus.joining
	subs      atomic.Pointer[[]*subscription] // replaced, never changed
	last      atomic.Pointer[[]*subscription] // the latest subs that were not empty
	held      bool                            // waits for a subscriber to make room; guarded by Stage.mu
	overdrawn bool                            // a subscriber has come back with more parked copies than there was room for; guarded by Stage.mu
	lagging   int                             // parked copies that hold places; guarded by Stage.mu
	behind    map[*Stage]arrears              // all parked copies, by subscriber (no part); guarded by Stage.mu
	out       int                             // publishes whose copies have not all ended; guarded by Stage.mu
	left      map[*Stage]uint64               // former subscribers, with Bus.left as they left; guarded by Stage.mu
}

// arrears are the copies that are parked at one subscriber.
type arrears struct {
	n     int  // below zero if they were quicker than their own booking
	holds bool // they hold places of the topic: it is subscribed with LagWait
}

// subscription binds a subscriber to a pub/sub stage.
type subscription struct {
	from *Stage
	to   *Stage
	lag  Lag
	own  bool          // the stage was made for the subscription
	of   *subscription // of a part: the whole's
}

func newTopic(s *Stage) *topic {
	t := &topic{endRest: s.endRest, made: map[*Stage]bool{}, behind: map[*Stage]arrears{}}
	t.subs.Store(&[]*subscription{})
	return t
}

// setSubs replaces the subscriptions. Stage.mu is held.
func (t *topic) setSubs(subs []*subscription) {
	if len(subs) > 0 {
		t.last.Store(&subs)
	}
	t.subs.Store(&subs)
}

// Subscribe adds a subscriber to a topic. The subscriber is a stage named "<stage>.<name>" with
// the settings c. It gets a copy of every envelope published from then on. The copy has its own
// headers, and shares the payload unless that is a [Cloner]. lag says what happens when the
// subscriber's queue is full. While a topic has no subscriber, each publish becomes a dead
// letter by default; see [NoHandler].
//
// h is the subscriber's handler, wrapped in mw as by Handle. h must be nil and mw empty if c is
// itself a topic or has Pull. With Pull, the subscriber's own Receive hands out the copies.
//
// A copy ends at its subscriber: if the handler pushes hops, the copy is dead-lettered. The
// published envelope travels on when all its copies have completed. With several subscribers
// such envelopes travel on one after the other, so a slow hook for one of them holds up the
// rest. So does a slow [Journal], which records all that are waiting in one call.
//
// A name that was unsubscribed or detached can be subscribed again. Its stage is reused with
// its queue and its account, and h and lag replace the earlier ones; c must equal that stage's
// current settings. The tuning API, and so an operator or an agent, may have changed these:
// pass the [Stage.Config] of that stage, not the c of the first time. With LagWait, copies that
// are still parked for it take places in s again. If there are too few, s makes no copies until
// it is within its capacity.
//
// So h may first get copies that were made for the previous subscriber of that name. If
// subscribers come and go, such as the clients of a server, take names from a pool, use Pull,
// and empty the queue with TryReceive after Unsubscribe. Ack the client's open leases first:
// TryReceive does not find the copies that they hold back, nor a retry that is not due yet.
// Subscribing and unsubscribing take time in proportion to the number of subscribers times the
// number of shards.
//
// Subscribe returns ErrConflict and changes nothing if the name is already subscribed, if a
// stage of that name was registered another way, if the settings differ, or if a DeadLetterTo
// leads back to s.
func (s *Stage) Subscribe(name string, c StageConfig, lag Lag, h Handler, mw ...Middleware) (*Stage, error) {
	err := s.checkSubscribe(lag)
	if errors.Is(err, ErrClosed) {
		return nil, err
	}
	h, unfit := s.subscriberHandler(&c, h, mw) // all that could fail later, so that nothing is half done
	if err := errors.Join(err, unfit, s.bus.checkStage(s.name+"."+name, &c)); err != nil {
		return nil, err
	}
	defer s.bus.reportKept()
	to, err := s.subscribeOwn(name, &c, lag, h)
	if err == nil {
		to.tellClamped() // without the lock: the hook may subscribe
	}
	return to, err
}

// subscribeOwn makes the stage of a subscriber, or takes it up again, and subscribes it.
func (s *Stage) subscribeOwn(name string, c *StageConfig, lag Lag, h Handler) (*Stage, error) {
	t := s.mu.topic
	s.bus.joining.Lock()
	defer s.bus.joining.Unlock()
	full := s.name + "." + name
	switch old := s.bus.lookup(full); {
	case old == nil:
	case s.feeds(old):
		return nil, s.subscribedAlready(old)
	case !t.made[old]:
		return nil, fmt.Errorf("%w: there is a %s already; choose another name, or use SubscribeStage", ErrConflict, old.where())
	case old.leadsTo(s):
		return nil, s.ringThrough(old)
	}
	if box := s.bus.lookup(c.DeadLetterTo); box != nil && box.leadsTo(s) {
		return nil, fmt.Errorf("%w: the dead letters of %q would come back to %s", ErrConflict, full, s.where())
	}
	to, err := s.bus.register(full, *c) // the old one if the settings are the same
	if err != nil {
		return nil, err
	}
	t.made[to] = true
	if h != nil {
		if err := to.replaceHandler(h); err != nil {
			return nil, err
		}
	}
	return to, s.subscribe(&subscription{from: s, to: to, lag: lag, own: true})
}

// subscriberHandler is compose for a subscriber with these settings, which may have to be without.
func (s *Stage) subscriberHandler(c *StageConfig, h Handler, mw []Middleware) (Handler, error) {
	switch without := c.Pull || c.Delivery == PubSub; {
	case h == nil && without && len(mw) > 0:
		return nil, fault(s.where(), "len(middleware)", len(mw), "must be 0 for a subscriber with Pull or PubSub, which has no handler to wrap")
	case h == nil && without:
		return h, nil
	case h == nil:
		return nil, fault(s.where(), "handler", "nil", "must not be nil, unless the subscriber has Pull or PubSub")
	case without:
		return nil, fault(s.where(), "handler", "given", "must be nil for a subscriber with Pull or PubSub")
	default:
		return s.compose(h, mw)
	}
}

// SubscribeStage makes an existing stage of the bus a subscriber. It returns ErrConflict if
// that stage's copies or dead letters lead back to s.
func (s *Stage) SubscribeStage(to *Stage, lag Lag) error {
	if err := s.checkSubscribe(lag); err != nil {
		return err
	}
	const bound = "must be another stage of the same bus"
	switch {
	case to == nil:
		return fault(s.where(), "subscriber", "nil", bound)
	case to == s:
		return fault(s.where(), "subscriber", "the stage itself", bound)
	case to.bus != s.bus:
		return fault(s.where(), "subscriber", fmt.Sprintf("%s of bus %q", to.where(), to.bus.Name()), bound)
	}
	s.bus.joining.Lock()
	defer s.bus.joining.Unlock()
	if to.leadsTo(s) {
		return s.ringThrough(to)
	}
	if err := s.subscribe(&subscription{from: s, to: to, lag: lag}); err != nil {
		return err
	}
	return to.together((*Stage).takeShareBack)
}

func (s *Stage) ringThrough(to *Stage) error {
	return fmt.Errorf("%w: %s already gets what %q is given, or its dead letters", ErrConflict, s.where(), to.name)
}

func (s *Stage) subscribedAlready(to *Stage) error {
	return fmt.Errorf("%w: %q is a subscriber of %s already; Unsubscribe it first", ErrConflict, to.name, s.where())
}

func (s *Stage) checkSubscribe(lag Lag) error {
	if s.mu.topic == nil {
		return fault(s.where(), "Delivery", PointToPoint, "must be pub/sub to have subscribers")
	}
	if err := checkEnum(s.where(), "lag", lag, LagDetach); err != nil {
		return err
	}
	if s.bus.state() >= stateDraining {
		return s.refusal(reason.Closed, nil)
	}
	return nil
}

// leadsTo says whether what s gets may come to to, as it is, as a copy or as a dead letter.
func (s *Stage) leadsTo(to *Stage) bool {
	seen := map[*Stage]bool{}
	for todo := []*Stage{s}; len(todo) > 0 && !seen[to]; todo = todo[1:] {
		at := todo[0]
		if at == nil || seen[at] {
			continue
		}
		seen[at] = true
		todo = append(todo, s.bus.lookup(at.info.Load().DeadLetterTo))
		if at.mu.topic != nil {
			for _, sub := range *at.mu.topic.subs.Load() {
				todo = append(todo, sub.to)
			}
		}
	}
	return seen[to]
}

// feeds says whether to is a subscriber of s itself.
func (s *Stage) feeds(to *Stage) bool {
	return slices.ContainsFunc(*s.mu.topic.subs.Load(), func(sub *subscription) bool { return sub.to == to })
}

func (s *Stage) subscribe(sub *subscription) error {
	s.mu.Lock()
	if s.feeds(sub.to) {
		s.mu.Unlock()
		return s.subscribedAlready(sub.to)
	}
	sub.to.topics.add(s)
	next := append(slices.Clone(*s.mu.topic.subs.Load()), sub)
	s.mu.topic.setSubs(next)
	s.setGateLocked(gateNoHandler, false)
	s.recountLaggingLocked()
	if faults.On(faults.HeldForgotten) {
		s.mu.Unlock()
		return nil
	}
	s.unlockAndStart() // it may have held what was published
	s.aimParts()
	return nil
}

// Unsubscribe removes a subscriber. name is looked up first as a stage's name, then as a name
// given to Subscribe. An unknown name returns ErrNoStage, and so does that of a subscriber
// which [LagDetach] has already removed.
//
// The subscriber gets no new copies, but still handles those that are queued or parked for it.
// These no longer hold publishers back, and later publishes may travel on before theirs do.
// With Pull, receive and settle the remaining copies. Otherwise they stay for the next
// subscriber of that name, and hold up a shutdown. So that none arrives later, Unsubscribe of a
// Pull subscriber waits for the copies that are being made, even if it was detached. It waits
// at most a second, in case a [Cloner] or a hook holds them up. Copies can still arrive after
// such a wait, and if that Cloner or hook is itself the caller.
//
// The subscriber's stage remains, so that Subscribe can reuse it. It takes about 32 KiB, plus
// 22 KiB per shard, so reuse names. It gives up its share of [Config].MaxHandlers within a
// second of finishing its work, unless it is a topic itself or was subscribed to another topic.
// It keeps its handler, and so all that the handler refers to, until the name is subscribed
// again. To free that sooner, call [Stage.RemoveHandler] once the remaining copies have ended.
// In sharded mode, thousands of such stages also take processor time from a bus with slow handlers.
func (s *Stage) Unsubscribe(name string) error {
	if s.mu.topic == nil {
		return s.checkSubscribe(LagWait)
	}
	gone := s.removeSubscription(func(sub *subscription) bool { return sub.to.name == name }) ||
		s.removeSubscription(func(sub *subscription) bool { return sub.own && sub.to.name == s.name+"."+name })
	if s.bus.pulledFrom(name) || s.bus.pulledFrom(s.name+"."+name) {
		if !gone {
			s.aimParts() // the part that has detached it may not have told the others yet
		}
		s.awaitCopies()
	}
	if !gone {
		return fmt.Errorf("%w: %s has no subscriber %q, see Stage.Subscribers", ErrNoStage, s.where(), name)
	}
	return nil
}

// pulledFrom says whether there is a stage of that name with Pull.
func (b *Bus) pulledFrom(name string) bool {
	s := b.lookup(name)
	return s != nil && s.info.Load().Pull
}

// copiesPatience is how long awaitCopies waits at most.
const copiesPatience = time.Second

// awaitCopies waits until the topic has copied the claims that it has now: they may be for subscribers that have left.
// It does not poll, since the time of a testing/synctest bubble stands still while a publisher is busy.
func (s *Stage) awaitCopies() {
	var open []chan struct{}
	held := s.bus.heldByCaller()
	copying := held != nil && held.stage.mu.topic != nil
	if copying { // a hook waits neither for itself nor for another that may be waiting for it
		held.awaits.Add(1)
		defer held.awaits.Add(-1)
	}
	for _, p := range s.workers() {
		p.mu.Lock()
		for _, ex := range p.mu.execs {
			if !ex.working || ex.dealt == ex.seq || (copying && ex.awaits.Load() > 0) {
				continue
			}
			if ex.copied == nil {
				ex.copied = make(chan struct{})
			}
			open = append(open, ex.copied)
		}
		p.mu.Unlock()
	}
	if len(open) == 0 {
		return
	}
	defer held.lendLoop().resume()
	limit := clock.NewTimer(copiesPatience)
	defer limit.Stop()
	for _, copied := range open {
		select {
		case <-copied:
		case <-limit.C:
			return
		}
	}
}

// noteDealtLocked tells awaitCopies that ex has made all copies of its claim.
func (ex *executor) noteDealtLocked() {
	ex.dealt = ex.seq
	if ex.copied != nil {
		close(ex.copied)
		ex.copied = nil
	}
}

// removeSubscription removes the first subscription for which f holds.
func (s *Stage) removeSubscription(f func(*subscription) bool) bool {
	s.mu.Lock()
	old := *s.mu.topic.subs.Load()
	i := slices.IndexFunc(old, f)
	if i < 0 {
		s.mu.Unlock()
		return false
	}
	if old[i].own {
		old[i].to.noteLeaving() // while Subscribe cannot take the stage up again
	}
	next := slices.Delete(slices.Clone(old), i, i+1)
	s.mu.topic.setSubs(next)
	s.mu.topic.held = false // it may have waited for that one
	if len(next) == 0 {
		s.setGateLocked(gateNoHandler, s.mu.cfg.NoHandler != NoHandlerHold)
	}
	s.recountLaggingLocked()
	s.unlockAndStart()
	s.aimParts()
	s.noteLeft(old[i].to)
	if old[i].own {
		old[i].to.giveUpShare(false)
	}
	return true
}

// Subscribers names the stages that get copies, in the order of subscription.
func (s *Stage) Subscribers() []string {
	if s.mu.topic == nil {
		return nil
	}
	var out []string
	for _, sub := range *s.mu.topic.subs.Load() {
		out = append(out, sub.to.name)
	}
	return out
}
