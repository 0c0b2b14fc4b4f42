package bus

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/sedabus/seda/internal/clock"
	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/layout"
	"github.com/sedabus/seda/internal/names"
	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/internal/timer"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// Bus owns stages, their life cycle and the account. Make one with New. All
// methods are safe for concurrent use.
type Bus struct {
	cfg       Config // as given to New
	clock     *clock.Clock
	epoch     int64           // the clock's origin, as clock.Steady counts
	root      context.Context //nolint:containedctx // the root of the handlers' contexts, cancelled by Close
	cancel    context.CancelCauseFunc
	chunks    *queue.Shared[Envelope]
	arrs      *queue.Shared[arrival]
	waiters   *sync.Pool
	askings   *sync.Pool
	results   *sync.Pool    // *call
	clogs     atomic.Int32  // edges that are clogged, see credit_path.go
	edgesMade atomic.Uint32 // between stages, so far
	left      atomic.Uint64 // subscriptions that have ended, so far; each Call reads it

	phase    atomic.Int32
	watching atomic.Bool
	// In sharded mode: the stall detector is armed; the number of shards follows
	// GOMAXPROCS; it is being changed for that.
	detecting, auto, following atomic.Bool
	stalling                   atomic.Bool                 // a spell lasts
	spells                     []*spell                    // of the detector alone
	stages                     atomic.Pointer[stageTable]  // replaced, never changed
	refused                    [reason.Count]atomic.Uint64 // publishes to stages that do not exist

	loops         atomic.Pointer[[]*runLoop]    // of a bus in sharded mode, else nil: of all shards that ever were
	layout        atomic.Pointer[layout.Layout] // of the shards that there are, or that a change is about to bring
	shards        atomic.Int32                  // their number; that of a change once it cannot be refused any more
	moves         atomic.Uint32                 // of stages in sharded mode, counted before they show
	spread        spread                        // of envelopes without a key
	rekeyed       atomic.Pointer[rekeyed]       // nil until Rekey is used
	crewed        atomic.Bool                   // some rest, and a timer looks after them
	backlogs      backlogs
	_             [64]byte // above read for each envelope, below written for each turn
	ids           atomic.Uint64
	tickets       atomic.Uint64 // of parts that wait for permits
	timers        timers
	permits       permits
	callbacks     callbacks
	letters       Letters
	drops         dropQueue
	panics        atomic.Uint64 // outside handlers
	journalErrors atomic.Uint64 // entries that the journal refused
	accepting     acceptTime
	untold        atomic.Int64 // ends that are counted, and that someone is still being told of
	panicLog      logLimit     // of panics outside stages
	changes       changeLog
	callers       callers
	crews         [crews]crew
	looks         struct{ watchdog, crews, detector timer.Item[task] } // in the timers, each while its flag above is set
	pullWaits     *sync.Pool                                           // of each bus, as waiters
	journalCalls  *sync.Pool
	workers       sync.Map //nolint:forbidigo // goroutine.ID to *worker: read without a lock before each wait, and rarely written
	watchers      atomic.Pointer[[]*func(StateInfo)]

	joining changeLock // one Subscribe at a time, so that no ring comes about; before mu and Stage.mu
	tuning  changeLock // serialises Tune; held around the user's func
	shape   sync.Mutex // in sharded mode: of what the parts of a stage have in common, see together; before mu
	live    atomic.Pointer[liveConfig]

	wake    chan struct{} // something has settled while a shutdown waits
	over    atomic.Bool   // its report is written: what comes now is given up by who brings it
	late    atomic.Int32  // how often something has come since the last look; see abandonLate
	cutNow  chan struct{} // closed when a second shutdown has less time
	cutOnce sync.Once
	noTime  atomic.Bool  // Close was called, or a Shutdown whose context had ended, first or not
	cutBy   atomic.Int64 // bus clock: the earliest deadline of those who call Shutdown; 0 is none; written under mu

	mu struct {
		sync.Mutex
		holds   holds
		report  *Report
		sheds   bool            // some stage has a shedder
		shedOff bool            // the kill switch
		kept    []PanicInfo     // see containLocked
		givenUp []AbandonedInfo // during the drain and after it, see abandonedAfter and lookForLate
	}
	ended   chan struct{}                 // closed when the shutdown's report is there
	noStage atomic.Pointer[RejectedError] // the latest refusal of a publish to a stage that does not exist
	turns   permitClock
	tenants tenants

	byTimers   sync.WaitGroup // see changeByTimer
	watchList  watchList
	journalUse journalUse
}

// The phases of a bus's life.
const (
	stateNew int32 = iota
	stateRunning
	stateDraining // no outside publishes
	stateClosed   // nothing starts any more
)

func (b *Bus) state() int32 { return b.phase.Load() }

// New returns a bus with the given configuration and no stages. If the configuration is
// invalid, the error lists every problem.
//
// End the bus with Shutdown or Close. Otherwise its idle worker goroutines stay for up to
// 0.1 s, and those of pinned shards stay forever. A testing/synctest bubble fails if one of
// them is left at its end.
func New(c Config) (*Bus, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	c.autoShards = c.autoShards && c.Shards == runtime.GOMAXPROCS(0) // in a copy of another's a number may have been set
	c.setDefaults()
	b := &Bus{
		cfg: c, clock: clock.New(), wake: make(chan struct{}, 1), cutNow: make(chan struct{}), ended: make(chan struct{}),
		chunks: queue.NewShared[Envelope](), arrs: queue.NewShared[arrival](), waiters: newWaiters(), askings: newAskings(), results: newResults(),
		pullWaits: new(sync.Pool), journalCalls: new(sync.Pool),
	}
	b.epoch = clock.Steady(b.clock.Wall(1)) - 1
	b.root, b.cancel = context.WithCancelCause(context.Background())
	b.tuning.token, b.joining.token = make(chan struct{}, 1), make(chan struct{}, 1)
	b.tuning.bus, b.joining.bus = b, b
	b.timers.clock = b.clock
	b.journalUse.logging = make(chan struct{}, 1)
	b.callbacks.init(b)
	b.permits.setLimit(c.MaxHandlers)
	b.stages.Store(&stageTable{})
	b.drops.bus, b.drops.loop = b, b.drops.run
	b.letters.init(b, c.DeadLetters)
	b.initShards()
	return b, nil
}

// Name returns the bus's name.
func (b *Bus) Name() string { return b.cfg.Name }

// Stage registers a stage, before or after Start, and returns it.
//
// A name has 1 to 128 ASCII letters, digits, '_', '-' and '.'. It must start with a letter or
// digit, must not end in '.' or contain "..", and must not be a Windows device name.
//
// Registering a name again with its current settings returns the existing stage; with other
// settings it returns ErrConflict. A bad name or settings out of bounds return ErrInvalid, in
// one error that lists every problem. During and after a shutdown the error is ErrClosed.
//
// A stage lives as long as its bus and has its own metrics, so name it after a kind of work,
// not after a customer or a request. A bus has at most 10,000 stages, including those of
// subscribers; registering another returns ErrInvalid.
func (b *Bus) Stage(name string, c StageConfig) (*Stage, error) {
	defer b.reportKept()
	s, err := b.register(name, c)
	if err == nil {
		s.tellClamped()
	}
	return s, err
}

func (b *Bus) register(name string, c StageConfig) (*Stage, error) {
	if err := b.checkStage(name, &c); err != nil {
		return nil, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if l := b.layout.Load(); l != nil {
		c.anyShard = c.anyShard && c.Concurrency == c.unsetConcurrency(l.Shards()) // in a copy of another's it may have been set
		shardDefaults(&c, l.Shards())
	}
	c = c.withDefaults()
	if b.state() >= stateDraining {
		return nil, &RejectedError{Stage: name, Reason: reason.Closed}
	}
	old := b.stages.Load()
	if s := old.find(name); s != nil {
		return s, s.sameSettings(&c)
	}
	if len(old.list) >= mostStages {
		return nil, fault(fmt.Sprintf("bus %q", b.cfg.Name), "number of stages", len(old.list)+1, fmt.Sprintf(
			"at most %d; stage %q was not made: stages stay until the bus ends, so use names again", mostStages, name))
	}
	s, err := b.newStage(name, c, len(old.list))
	if err != nil {
		return nil, err
	}
	if err := b.split(s, c); err != nil {
		return nil, err
	}
	if c.Delivery == PubSub {
		s.mu.topic = newTopic(s)
		s.countLocked(true)
	}
	b.stages.Store(old.with(s))
	if s.shed != nil && !b.mu.sheds {
		b.mu.sheds = true
		b.setGates(gateShed, true)
	}
	return s, nil
}

// mostStages bounds what a program that makes up names can use up, here and in
// what scrapes its metrics.
const mostStages = 10_000

// checkStage returns all faults of a stage's name and settings. Stages stay, so that what
// it finds of others holds without the lock.
func (b *Bus) checkStage(name string, c *StageConfig) error {
	var unshed error
	if c.ShedInside && c.Shedder == nil && b.cfg.NewShedder == nil {
		unshed = fault(fmt.Sprintf("stage %q", name), "ShedInside", true, "needs a Shedder, or Config.NewShedder")
	}
	return errors.Join(checkName(name), c.validate(name), b.stages.Load().checkLetterRing(name, c.DeadLetterTo), unshed)
}

func checkName(name string) error {
	if err := names.Check(name); err != nil {
		return fmt.Errorf("%w: stage name: %w", ErrInvalid, err)
	}
	return nil
}

// sameSettings returns an error that names the settings in which a second
// registration differs.
func (s *Stage) sameSettings(c *StageConfig) error {
	have := s.Config()
	if faults.On(faults.ConflictIgnored) {
		return nil
	}
	if have.anyShard && c.anyShard { // not set, both: the number of shards may be changing
		c.Concurrency = have.Concurrency
	}
	frozen, live := frozenDiff(&have, c).texts, liveDiff(&have, c).texts
	if len(frozen)+len(live) == 0 {
		return nil
	}
	remedy := "use Tune to change it"
	if len(frozen) > 0 {
		remedy = "give the new one another name"
	}
	return fmt.Errorf("%w: %s is registered with other settings: %s; %s", ErrConflict, s.where(), strings.Join(append(frozen, live...), ", "), remedy)
}

// checkLetterRing refuses a dead-letter stage that does not exist, is the
// stage itself, or leads back to it. Since a stage must exist to be named, a
// ring could only be closed by the newcomer.
func (t *stageTable) checkLetterRing(name, to string) error {
	if to == "" {
		return nil
	}
	where := fmt.Sprintf("stage %q", name)
	if to == name {
		return fault(where, "DeadLetterTo", fmt.Sprintf("%q", to), "must not be the stage itself")
	}
	if t.find(to) == nil {
		return fault(where, "DeadLetterTo", fmt.Sprintf("%q", to), "must be a registered stage")
	}
	return nil
}

func (b *Bus) newStage(name string, c StageConfig, index int) (*Stage, error) {
	s := &Stage{bus: b, name: name, index: index, takes: c.Accepts, root: b.rootOf(name)}
	var err error
	if s.shed, err = b.shedderFor(name, &c); err != nil {
		return nil, err
	}
	if s.shed != nil {
		s.door = &door{}
	}
	m := &s.mu
	m.cfg = c
	m.again = retriesAtFirst
	m.pool = queue.NewPool[Envelope](b.chunks)
	m.arrPool = queue.NewPool[arrival](b.arrs)
	m.arrPool.Sparing = true
	s.free.Add(int64(c.Capacity))
	s.laneless.Store(c.Order == InOrder || c.Full == DropOldest)
	s.idle.Store(true)
	s.slow.Store(true) // until it is known to be fast
	s.info.Store(&c)
	if s.ordered = c.Order != Unordered; s.ordered {
		m.keyed = newKeyed(c.Order, c.Concurrency)
		m.keyed.marked = !c.isPart
		s.markSlotsLocked()
	}
	if len(c.Classes) > 0 {
		m.classes = newLanes(c.Classes)
	}
	m.setBatch(1)
	m.tuneBatch(0, c.fixedBatch())
	if c.DedupWindow > 0 {
		m.keys = newKeyWindow(c.DedupWindow)
	}
	if c.Pull {
		m.pull = newPullState()
	}
	s.tuneCreditLocked() // nobody else knows it yet
	s.noteStoppageLocked()
	s.gates.Store(uint32(b.gatesFor(&c)))
	return s, nil
}

// shedderFor returns the new stage's shedder: its own, or one that
// Config.NewShedder makes. b.mu is held.
func (b *Bus) shedderFor(name string, c *StageConfig) (*shedder.Shedder, error) {
	sh := c.Shedder
	if c.isPart {
		return nil, nil //nolint:nilnil // it uses that of the whole
	}
	if sh == nil && b.cfg.NewShedder != nil && c.Delivery != PubSub {
		b.containLocked("shedder", name, func() { sh = b.cfg.NewShedder(name) })
	}
	switch {
	case sh != nil:
	case c.ShedInside:
		return nil, fault(fmt.Sprintf("stage %q", name), "ShedInside", true, "needs a Shedder, and Config.NewShedder made none")
	default:
		return nil, nil //nolint:nilnil // none is wanted
	}
	switch err := sh.Attach(b.policyPanicked(name)); {
	case errors.Is(err, shedder.ErrInvalid):
		return nil, fault(fmt.Sprintf("stage %q", name), "Shedder", "a zero value", "must be made by shedder.New or shedder.Default")
	case err != nil:
		return nil, fmt.Errorf("%w: stage %q: its Shedder must be its own: %w", ErrConflict, name, err)
	}
	if b.mu.shedOff {
		sh.Kill(true)
	}
	return sh, nil
}

// gatesFor returns the gates of a new stage. b.mu is held.
func (b *Bus) gatesFor(c *StageConfig) gates {
	var g gates
	set := func(on bool, bit gates) {
		if on {
			g |= bit
		}
	}
	set(b.state() == stateNew, gateNotStarted)
	set(b.state() >= stateDraining, gateClosed)
	set(b.mu.holds.any(), gatePaused)
	set(c.Accepts != nil, gateAccepts)
	set(c.DedupWindow > 0, gateDedup)
	set(b.mu.sheds, gateShed)
	set(b.cfg.Journal != nil, gateJournal)
	set(b.cfg.Tracer != nil, gateTracer)
	set(c.NoHandler != NoHandlerHold, gateNoHandler)
	set(c.ShedInside, gateShedInside)
	return g
}

// setGates sets or clears gates of all stages. b.mu is held.
func (b *Bus) setGates(g gates, on bool) {
	for _, s := range b.stages.Load().work {
		s.setGateLocked(g, on) // a compare-and-swap: no lock needed
	}
}

// Lookup returns the stage of that name, or nil and false.
func (b *Bus) Lookup(name string) (*Stage, bool) {
	s := b.lookup(name)
	return s, s != nil
}

// Stages returns all stages in the order of their registration.
func (b *Bus) Stages() []*Stage { return slices.Clone(b.named()) }

// Publish publishes e to the stage of that name; see Stage.Publish.
func (b *Bus) Publish(ctx context.Context, to string, e *Envelope) error {
	if s := b.lookup(to); s != nil {
		return s.Publish(ctx, e)
	}
	why, cause := reason.NoStage, nilArgument(ctx, e)
	if cause != nil {
		why = reason.Invalid
	} else if b.state() >= stateDraining {
		why = reason.Closed
	}
	b.refused[why].Add(1)
	r := b.noStage.Load()
	if r == nil || r.Stage != to || r.Reason != why || r.Cause != cause { //nolint:errorlint // the bus's own, never wrapped
		r = &RejectedError{Stage: strings.Clone(to), Reason: why, Cause: cause}
		b.noStage.Store(r)
	}
	return r
}

// expired says whether a deadline has passed at now.
func (b *Bus) expired(deadline, now int64) bool {
	return now+b.epoch >= deadline && !faults.On(faults.DeadlineIgnored)
}

// told ends what began with endLocked: the journal, the hooks and the callback
// know of that end.
func (b *Bus) told() {
	b.untold.Add(-1)
	b.settled()
}

// retired is settled for an executor that ends. One whose claim was lost has brought nothing to any
// stage, and there may be thousands of both.
func (b *Bus) retired(lost bool) {
	if !lost || !b.over.Load() {
		b.settled()
	}
}

// settled tells a waiting shutdown that something has ended.
func (b *Bus) settled() {
	if b.state() < stateDraining {
		return
	}
	if b.over.Load() {
		b.abandonLate()
		return
	}
	select {
	case b.wake <- struct{}{}:
	default:
	}
}
