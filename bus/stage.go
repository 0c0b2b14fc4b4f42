package bus

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/list"
	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/internal/spin"
	"github.com/sedabus/seda/internal/stat"
	"github.com/sedabus/seda/internal/yield"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// Handler handles one envelope. It returns nil to acknowledge it, or an error to fail the
// attempt; [RetryAfter], [RetryNow], [DeadLetter] and [Discard] return errors that ask for a
// specific outcome. A panic or runtime.Goexit counts as an error, and a panic with one of those
// special errors has that error's effect.
//
// The context is cancelled when the handler timeout or the envelope's deadline passes, when
// [Stage.Cancel] cancels the delivery, and when the bus abandons its work. Without a timeout or
// deadline it may outlive the call. With one it ends with the call, but if it was never checked
// (Deadline does not count) it may be reused for a later call. So work that continues after the
// call must not wait until then to check it for the first time.
//
// A publish with this context counts as coming from inside the bus: it waits for room no longer
// than the hop timeout, and is accepted during a shutdown. Other publishes, such as a
// TryPublish, are refused during a shutdown. If the handler then returns an error that matches
// ErrClosed, this is not a failed attempt: the envelope is abandoned. A shedder may refuse a
// handler's publish like any other; to pass work on regardless, use the slip.
//
// The goroutine goes on to run other handlers, of other stages too, so leave it as you found it.
// A thread that stays locked and profile labels that stay set pass on to them. Do work that
// changes a thread for good, such as entering a namespace, on a goroutine of your own.
type Handler func(ctx context.Context, e *Envelope) error

// Middleware wraps a handler.
type Middleware func(Handler) Handler

type (
	chunk = queue.Chunk[Envelope]
	fifo  = queue.FIFO[Envelope]
)

// gates are the conditions under which a publish takes the long way.
type gates uint32

const (
	gateClosed gates = 1 << iota
	gateNotStarted
	gatePaused
	gateAccepts
	gateDedup
	gateShed // some stage has a shedder
	gateJournal
	gateTracer
	gateNoHandler
	gateShedInside
	gateSharded
)

// gatesOfBus are set and cleared for all stages at once.
const gatesOfBus = gateClosed | gateNotStarted | gatePaused

// Stage is a named bounded queue with handlers. All methods are safe for
// concurrent use.
type Stage struct {
	// Read by every publish and seldom written.
	bus   *Bus
	name  string
	index int
	takes reflect.Type // StageConfig.Accepts, read without mu

	gates atomic.Uint32
	// laneless says that producers must not use lanes any more.
	laneless atomic.Bool
	// slow says that handlers take long: times are exact, claims are single.
	slow atomic.Bool
	// slowOnAverage says that they do in the mean, whatever the last call took.
	slowOnAverage atomic.Bool
	// flowing says that they are so many that places come back as often as with fast ones.
	flowing atomic.Bool
	// seat is where it was last found among the subscribers of a topic: a hint.
	seat atomic.Int32
	// quota is, of a part, how many places go with its fraction of the work; 0 is unknown, or no keys.
	quota atomic.Int32
	// unattended says that no executor looks at the clock although lanes have something, or one is held up outside its handler.
	unattended  atomic.Bool
	info        atomic.Pointer[StageConfig]   // settings in force, for who has no lock; replaced when they change
	shed        *shedder.Shedder              // immutable; nil is none
	door        *door                         // beside it
	home        *runLoop                      // of a part; nil is none
	whole       *Stage                        // of a part
	blocking    bool                          // of a part: its handlers run beside the shard's loop
	dealtSingly atomic.Bool                   // of a part: publishes without a key are not to come in runs
	place       atomic.Pointer[placement]     // of a whole: its parts, and who has which work
	moving      atomic.Pointer[chan struct{}] // of a whole: closed at the end of the move under way; nil is none
	gate        atomic.Int32                  // of a whole: reasons for which nothing of it starts
	hopReserve  atomic.Int32                  // what it leaves to hops by a HopReserve that is set
	locals      []localState                  // guarded by Bus.tuning
	ordered     bool                          // immutable: Order is not Unordered
	barred      atomic.Int32                  // beyond and hopReserve in one word: a change may lower the one and raise the other
	marks       atomic.Pointer[keyed]         // marks who belongs to which slot; nil is no need
	produced    atomic.Bool                   // of a whole: envelopes of a Producer without a key have come here
	holdsCredit atomic.Bool                   // not of a part: some producer has acquired credits
	lowered     atomic.Int64                  // of any but a part: the highest Capacity that it has had before
	owed        atomic.Int64                  // of a whole: places to be given up when they come back
	most        atomic.Int32                  // with Credit: what one producer can have of the part's own places
	mostEver    atomic.Int32                  // and in an adaptive window at its largest
	acquires    atomic.Int32                  // the largest Acquire that waits there
	fits        atomic.Int32                  // of a whole: how often its windows have to be fitted anew
	stretched   atomic.Bool                   // of a whole: some window is larger than usual for an Acquire
	keeps       atomic.Int32                  // of a part with Spread: what stays on its shard, see noteBriefLocked

	_ [56]byte // a line with the word before

	// Written when room runs out or comes back, and read by neighbours and siblings.

	// hopPlaces is, of a part, how many of its places may be taken before hops stop at the shedder's bound; 0 is all.
	hopPlaces atomic.Int32
	// tied is, of a part that starves, what tiedLocked says.
	tied atomic.Int32
	// needs is, of such a part, how many free places it takes at least to serve anybody there.
	needs atomic.Int32
	// followers is, of a part, what mostOfOneKey has last said to behindKeysLocked.
	followers atomic.Int32
	// blockedOn is the next stage for whose room everything here waits.
	blockedOn atomic.Pointer[Stage]
	// upstream are the edges into this stage.
	upstream   upstreams
	lent       atomic.Int64 // of a part: places that it has beyond its Capacity
	lastHop    atomic.Int32 // the place of the last hop among the arrivals, from 1; 0 is none
	circles    atomic.Bool  // not of a part: hops have waited all round a ring with it, or it has been in a roundabout
	wedged     atomic.Bool  // see wedgedLocked
	toWatch    atomic.Bool  // the watchdog is to look here next time
	tight      atomic.Bool  // no lease, claim or producer has a place that it could give back
	funnels    atomic.Bool  // of a part: its hops are not spread, see setSomeAsideLocked
	backlogged atomic.Bool  // of a part: among Bus.backlogs
	starves    atomic.Bool  // of a part: somebody waits for room there
	hungry     atomic.Int32 // of a whole: how many starve
	wanting    atomic.Int32 // of a whole: edges whose stages wait for room in some part
	thieves    atomic.Int32 // of a part: its executors that run in the loops of other shards; written under mu
	lining     atomic.Int32 // of a part: publishers that wait for room there
	// slack is by how many places hops stop short of the capacity, and beyond
	// how many of them are outside the window of a stage with Credit.
	slack  atomic.Int64
	beyond atomic.Int64

	_ [56]byte // a line with the word before

	// Written for each turn.
	ticket atomic.Uint64 // of a part: its place among those that wait for permits; 0 is none
	limits limits        // of a whole
	load   partLoad      // of a part

	refused   [reason.Count]atomic.Uint64
	snapshots [reason.Count]snapshot
	tooMany   variant                 // of refusals by MaxWaiters
	overdue   variant                 // and by the HopTimeout
	shedSnaps [shedSnapshots]snapshot // by the stage whose shedder refused
	stopped   atomic.Uint32           // a stoppage, for refusals
	timedOut  atomic.Int32            // of any but a part: see endsByTime
	panicLog  logLimit
	root      context.Context //nolint:containedctx // of the handlers' contexts, with profile labels if they are on
	// Guarded by the permits' own locks.
	permits [permitKinds]permitBook
	// idle says that no executor is at work.
	idle atomic.Bool
	// atWork says that one of fast handlers has made a claim since it was started, or is expected to.
	atWork atomic.Bool
	// entering counts publishers that try to get the lock.
	entering atomic.Int32
	// waiting counts, for a whole, the publishers that wait for room in its parts.
	waiting atomic.Int32
	// atEdges counts the publishers that wait for a clogged edge; those of a whole do in its parts.
	atEdges atomic.Int32
	// postponed counts the publishes for later that wait, with overdue.room; a whole counts those of all its parts.
	postponed atomic.Int32

	// feed is until when, by the bus's clock, a processor has its run of publishes here.
	feed atomic.Int64

	turns     struct{ publish, producer, receive, await turns } // of a whole
	gathering gathering                                         // with shards
	ways      ways                                              // with Credit; not of a part

	_ [56]byte // a line with the first word of free

	// free is the number of free places: the capacity less what holds a token.
	// Taken by anyone; given back with mu held, so that those who wait come
	// first. Requeues and parked hops may bring it below zero.
	free freePlaces
	mu   stageMu // follows free: both change hands together

	// timed is the latest of its envelopes in the timers, whose lock guards it. Who looked for them
	// among those of all stages would take seconds to close or move thousands of stages.
	timed *delayedEnvelope

	sizer   *sizer   // of a whole: what its parts know together of their windows
	arbiter *arbiter // of a whole: whose turn it is at credits
	tag     int64    // of a part: see fairClock

	branches  atomic.Bool  // of a part: much of its work passes a slow next stage by, see slowBranchLocked
	contested atomic.Bool  // see noteContestLocked
	retuning  atomic.Bool  // of a whole: its parts are getting new settings
	arriving  atomic.Int32 // of a part: the hops and copies that were parked there; a hint, which a calm unlock leaves as it is
	saved     savedRoom
	shortfall shortfall     // in sharded mode that of the whole counts
	permitted permitTime    // likewise
	stints    atomic.Uint32 // of a whole: how many with keys its parts have ended
	keeping   keptPermit
	unspent   unspentRoom  // not of a part
	tried     atomic.Int32 // likewise; see stretchToTry
	leisure   leisure
	topics    topicsEver // not of a part

	crampedUntil int64    // bus clock, see crampedLocked; guarded by mu
	savesAt      []*Stage // next stages that it has asked to save places; likewise

	handBacks atomic.Uint64 // not of a part: how often any of its desks has taken all credits back

	sharing sharing // with a journal; guarded by mu

	forPaused  atomic.Int32 // not of a part: the pausedRoom of all its desks
	hasLocal   atomic.Bool  // not of a part: there are locals, for who has no lock
	pacedUntil atomic.Int64 // not of a part: bus clock, see pacedByNextLocked; not 0 while its timer is set
	failing    *failingKeys // nil unless the retry budget is in force; guarded by mu

	yields yield.Pacer // of executors without a loop
	baton  baton       // not of a part
}

// stageMu is what Stage.mu guards. Lock order: Bus.mu, Stage.mu, then the
// leaves permits.mu, timers.mu, callbacks.mu, letters.mu. Two stages' locks
// are never held together.
type stageMu struct {
	spin.Mutex

	// Written for nearly every chunk by publishers and executors: kept on few
	// cache lines, since each one that changes hands costs as much as several
	// envelopes.
	active      int   // executors at work or started
	looping     bool  // one of them has the shard's permit, or the loan of it
	lined       bool  // waits for a permit for one more
	told        bool  // of a part: a sibling has places to lend
	given       bool  // the places that are being released come from a sibling
	unasked     bool  // somebody has come to want room, and the siblings have not been called back for that
	keyAhead    bool  // of a part: what is next to be started is taken to have a key
	worked      bool  // a claim was made since the stage was last without an executor
	watched     int32 // of those at work: whose claim keeps more than the envelope in the handler
	executed    int   // executors inside a claim
	claimed     int   // unstarted envelopes in claims of more than one
	laned       int   // envelopes in lanes that are in the books
	batch       int   // current claim size
	maxInFlight int
	maxDepth    int
	unsampled   int64    // claims, see sampleLanesLocked
	passed      int64    // publishes without a Producer or a class that the ledger of credits has not heard of
	shut        int64    // places that publishes must leave free: beyond the window of a stage with Credit
	q           fifo     // plain stages
	ready       laneList // lanes with something to claim
	pool        queue.Pool[Envelope]
	ids         idBlock
	leased      bool         // some lane has got places since they were last called back
	laneTurn    bool         // the next claim is from a lane
	passers     int32        // publishes that have passed parked hops, see paysForPassersLocked
	escape      bool         // a hop uses the place above capacity
	stalled     bool         // nothing in the queue starts until a next stage tells of room
	returning   atomic.Int32 // executors that wait for the lock after a claim; changed without it
	claims      uint64       // made so far
	count       counters

	// Seldom written.
	cfg      StageConfig
	handler  Handler
	draining bool      // no publishes from outside
	moved    bool      // of a part: not all that comes here belongs here, see strayLocked
	emptied  bool      // of a part: its stage is moving, and it has given up what waited
	closed   bool      // nothing starts any more: the bus has cut its work off
	desk     *desk     // who holds credits of a stage with Credit, or nil
	classes  *lanes    // priority classes, or nil
	locks    *keyLocks // of a part with classes, or nil
	keyed    *keyed    // ordered stages, or nil
	hot      *hotKeys  // of a part that has had keys
	heat     heat      // of a whole and its parts
	stalls   uint64    // of a part: how often a handler has held up its shard
	lanes    []*lane   // of producers
	back     fifo      // claimed, and given back: comes before q and the lanes
	due      fifo      // retries whose time has come: started first, unless an egress cap holds them back

	arrivals  queue.FIFO[arrival] // hops that wait for room here
	arrPool   queue.Pool[arrival]
	parkTimer int64 // when a timer looks for arrivals that wait too long; 0 is never
	round     roundabout
	waiters   list.List[waiter]    // publishers, in the order of their coming
	room      *list.List[receiver] // those in AwaitRoom; nil is nobody
	edges     []*edge
	moves     uint32     // of the bus, at the last claim
	sources   []source   // what has entered from other stages
	ring      []*Stage   // the ring that a forced claim is to move, while it is being made
	strays    []Envelope // of a part: to be entered at others, when the lock is released
	notes     []note     // upstreams to tell that their parked hops entered
	grants    []grant    // permits to pass on, when the lock is released

	delayed    int          // retries and later publishes that hold a token
	postponed  int          // of them: later publishes
	parked     int          // own envelopes that wait for room elsewhere
	journaled  int          // admitted, but the journal is still being written
	telling    int          // calls of the journal and the like that envelopes wait for before they end or go on
	lettering  bool         // what was queued without a handler is being made dead letters
	delayedNow atomic.Int32 // delayed, for refusals, which are made without the lock
	forced     uint64       // the id of the envelope being admitted, if it has one already

	parkedNow  atomic.Int32         // parked, for refusals, too
	parkedMost atomic.Pointer[edge] // at which about the most of them wait

	keys       *keyWindow
	pull       *pullState
	topic      *topic      // pub/sub
	lots       lots        // for publishes without a Producer, with shedders on their way
	extensions *extensions // nil until a handler has added to an itinerary beside a shedder
	holds      holds       // suspensions
	orphans    atomic.Bool // some producer was collected; set without the lock

	execs      []*executor   // at work
	claimsSeen uint64        // claims at the watchdog's last look, see watchQueueLocked
	pacedUntil int64         // see stillPacedLocked
	heldUp     int           // of them: those that the watchdog found held up in a handler or in settling
	idle       []*executor   // kept for the next burst
	per        time.Duration // service time of the last claim's envelopes
	timed      timedClaims
	pace       pace
	again      float64 // retries that an overloaded stage may still make
	sparing    bool    // it was overloaded, and has not earned all of them since
	slack      slack
	wait       stat.Histogram
	svc        stat.Histogram
	total      stat.Histogram
	fedAt      int64 // when the last claim was made, if more waited then; see feedsLocked
	feedsUntil int64
	turn       turnSize
	savings    savings
	contest    contest

	unrecorded []failure // the first are being recorded, see recordFailures

	stint stint // of a part
}

// idBlock hands out envelope ids from blocks that the bus leases.
type idBlock struct{ next, end uint64 }

const idBlockSize = 1 << 12

func (b *idBlock) id(bus *Bus) uint64 {
	if b.next == b.end {
		b.end = bus.ids.Add(idBlockSize) + 1
		b.next = b.end - idBlockSize
	}
	b.next++
	return b.next - 1
}

// run hands out n ids in a row, at most a block's, and returns the first.
func (b *idBlock) run(bus *Bus, n int) uint64 {
	if b.end-b.next < uint64(n) {
		b.end = bus.ids.Add(idBlockSize) + 1
		b.next = b.end - idBlockSize
	}
	b.next += uint64(n)
	return b.next - uint64(n)
}

// Name returns the stage's name.
func (s *Stage) Name() string { return s.name }

// Config returns the settings in force.
func (s *Stage) Config() StageConfig {
	c := *s.info.Load()
	c.Classes = slices.Clone(c.Classes) // the caller may write to them
	return c
}

// Handle sets the stage's handler and starts any queued work. The handler is wrapped in the
// middleware, with the first outermost. Up to Concurrency calls run at once, and share the
// stage's queue. It is an error if the stage already has a handler, has Pull or is a topic, if
// h is nil, or if the bus is closed.
func (s *Stage) Handle(h Handler, mw ...Middleware) error {
	h, err := s.compose(h, mw)
	if err != nil {
		return err
	}
	return s.together(func(p *Stage) (func(), error) { return p.setHandler(h, false) })
}

// replaceHandler gives the stage a handler in place of the one that it may
// have: calls that run may finish, and none of the old one starts afterwards.
// Unlike RemoveHandler and Handle it leaves no moment without a handler.
func (s *Stage) replaceHandler(h Handler) error {
	return s.together(func(p *Stage) (func(), error) { return p.setHandler(h, true) })
}

func (s *Stage) setHandler(h Handler, replace bool) (then func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.mu.handler
	if replace {
		s.mu.handler = nil
	}
	if err := s.checkHandleLocked(); err != nil {
		s.mu.handler = old
		return nil, err
	}
	s.mu.handler = s.lending(s.traced(h))
	s.noteStoppageLocked()
	s.setGateLocked(gateNoHandler, false)
	s.countLocked(true)
	var jobs []job
	if old != nil {
		jobs = s.stopLocked() // claims were made for the old one
	}
	return func() {
		s.goOn(nil)
		s.runJobsApart(jobs)
	}, nil
}

// goOn lets the stage look for work after a change of what it may start, and settles
// what others had finished. It waits for no journal or hook: the change may be made by
// one, or because one hangs.
func (s *Stage) goOn(jobs []job) {
	s.mu.Lock()
	s.unlockAndStart()
	if s.bus.tellsOfEnds() {
		s.runJobsApart(jobs)
		return
	}
	s.runJobs(jobs)
}

// compose wraps h in the middleware, the first of which is the outermost.
func (s *Stage) compose(h Handler, mw []Middleware) (Handler, error) {
	if h == nil {
		return nil, fault(s.where(), "handler", "nil", "must not be nil")
	}
	for i, m := range mw {
		if m == nil {
			return nil, fault(s.where(), fmt.Sprintf("middleware[%d]", i), "nil", "must not be nil")
		}
	}
	for i, m := range slices.Backward(mw) {
		if h = m(h); h == nil {
			return nil, fault(s.where(), fmt.Sprintf("middleware[%d]", i), "a func that returned nil", "must return a handler")
		}
	}
	return h, nil
}

func (s *Stage) checkHandleLocked() error {
	switch {
	case s.mu.closed || s.bus.state() >= stateClosed:
		return s.refusal(reason.Closed, nil)
	case s.mu.cfg.Pull:
		return fmt.Errorf("%w: %s is used for pulling and cannot have a handler", ErrConflict, s.where())
	case s.mu.topic != nil:
		return fmt.Errorf("%w: %s is pub/sub and has subscribers instead of a handler", ErrConflict, s.where())
	case s.mu.handler != nil:
		return fmt.Errorf("%w: %s has a handler already; remove it first", ErrConflict, s.where())
	}
	return nil
}

// RemoveHandler removes the handler, if there is one. Running calls may finish, and no call
// starts after it has returned. The NoHandler policy then applies, also to queued envelopes.
// With a Journal or a DeadLetter hook, these become dead letters only as they are reported
// there; RemoveHandler does not wait for that.
//
// A call is running from just before the [Tracer] and the handler are entered. So wait until
// [Stage.InFlight] is empty before you release what the handler uses.
func (s *Stage) RemoveHandler() error {
	return s.together(func(p *Stage) (func(), error) { return p.unsetHandler(), nil })
}

func (s *Stage) unsetHandler() (then func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.handler == nil {
		return nothing
	}
	s.mu.handler = nil
	s.noteStoppageLocked()
	s.setGateLocked(gateNoHandler, s.mu.cfg.NoHandler != NoHandlerHold)
	gone := s.countLocked(false)
	jobs := s.stopLocked()
	return func() {
		s.goOn(jobs)
		settleGrants(gone, nil, false)
	}
}

func (s *Stage) where() string { return fmt.Sprintf("stage %q", s.name) }

func (s *Stage) setGateLocked(g gates, on bool) {
	for {
		old := s.gates.Load()
		v := old | uint32(g)
		if !on {
			v = old &^ uint32(g)
		}
		if s.gates.CompareAndSwap(old, v) {
			return
		}
	}
}

// enqueueLocked puts e behind what waits already. It holds a token.
func (s *Stage) enqueueLocked(e *Envelope) {
	if s.mu.moved && s.strayLocked(e) {
		s.passOnLocked(e)
		return
	}
	switch {
	case s.mu.keyed != nil:
		s.mu.keyed.push(&s.mu.pool, e)
	case s.mu.classes != nil:
		s.mu.classes.push(&s.mu.pool, e)
	default:
		s.mu.q.Push(&s.mu.pool, e)
	}
}

// queuedLocked is the number of envelopes that wait in the queue itself.
func (s *Stage) queuedLocked() int {
	switch {
	case s.mu.keyed != nil:
		return s.mu.keyed.n + s.mu.laned
	case s.mu.classes != nil:
		return s.mu.classes.n + s.mu.locks.Len() + s.mu.laned
	default:
		return s.mu.back.Len() + s.mu.q.Len() + s.mu.laned
	}
}

// heldLocked is the number of envelopes set aside because their next stage has
// no room.
func (s *Stage) heldLocked() int {
	n := 0
	for _, e := range s.mu.edges {
		n += e.held.Len() + e.due.Len()
	}
	return n
}

// depthLocked is the number of envelopes that wait here; exact after
// helpLocked.
func (s *Stage) depthLocked() int {
	return s.queuedLocked() + s.mu.due.Len() + s.heldLocked() +
		s.mu.delayed + s.mu.parked + s.mu.claimed
}
