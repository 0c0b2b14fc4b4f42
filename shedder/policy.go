package shedder

import (
	"time"

	"github.com/sedabus/seda/reason"
)

// Policy decides which work is admitted. It is called by one goroutine at a time, and must
// neither block nor call runtime.Goexit. It takes all times from its arguments. They come from
// one monotonic clock of the caller and may stand still; a step backwards has no meaning. Embed
// [Passive] in a policy that needs no feedback.
type Policy interface {
	// Admit decides about one unit of work.
	Admit(r *Request) Verdict
	// Undo takes back the admission of r, because another rule or the queue itself has refused
	// it.
	Undo(r *Request)
	// Done reports work that has ended.
	Done(d *Done)
	// Bound returns how many units may wait before work of the lowest class is refused; 0 is no
	// bound. It is for work that is admitted without asking, such as hops.
	Bound() int
	// Inspect fills in the fields of st that the policy knows.
	Inspect(now time.Duration, st *State)
}

// Load describes the work that a stage currently has.
type Load struct {
	// Waiting is the number of accepted units that have not started, without
	// those that are delayed on purpose.
	Waiting int
	// Ahead is how many of Waiting start before this request: those of its own class and of
	// higher ones. Without classes it equals Waiting.
	Ahead int
	// Evictable is how many of Waiting have a lower class and can be pushed out. Work that
	// arrived by a hop cannot. If both kinds are waiting, it is an estimate.
	Evictable int
	// Inbound is the number of units accepted elsewhere that are expected to arrive here before
	// this one. While several publishes wait for the bus's journal, as many as the workers
	// finish in that time are counted here instead of in Waiting.
	Inbound int
	// Busy is the number of units in service.
	Busy int
	// Concurrency is how many can be in service at once; at least 1.
	Concurrency int
	// Capacity bounds Waiting; 0 is no bound.
	Capacity int
	// Held says that the stage is deliberately starting nothing: it is suspended, or has no
	// handler. The queue is then no sign of overload.
	Held bool
}

// Request describes one unit of work that asks to be admitted.
type Request struct {
	// Now is the time of the decision.
	Now time.Duration
	// Deadline is when the work must be done in this stage, on the same clock as Now; 0 is
	// none. For the last shedder of an itinerary, the bus subtracts the time that the later
	// stages will need. For every shedder it subtracts the wait in a journal's queue, and a
	// margin for the waits in earlier stages that have no shedder.
	Deadline time.Duration
	// Transit is how long the work needs to get here: the waits and service times of the
	// earlier stages of its itinerary, and the time that a journal takes.
	Transit time.Duration
	// Later says that this is not the first stage of the itinerary. The work is not arriving
	// now; the question is whether it will find room when it does.
	Later bool
	// Again says, with Later, that the itinerary returns to this stage: the same work has just
	// been admitted for an earlier visit.
	Again bool
	// Hop says that the work was accepted earlier and is now arriving from another stage. The
	// bus asks about hops only with ShedInside, and may have asked before with Later.
	Hop bool
	// Provisional says, with Later, that the stage has ShedInside: the same work will be asked
	// about again when it arrives, with Hop and without a Sender.
	Provisional bool
	// Passes says that the work would start at once although other work is waiting: the other
	// work waits for its key or its shard, while a worker is free for this one. With Later,
	// Inbound work may still take that worker.
	Passes bool
	// Paused says that those in Behind are not being worked off: their key is held by a retry
	// that waits for its time, or by a handler or pull consumer that is stuck. The bus sets it
	// with Aside.
	Paused bool
	// Stuck says that the key is Paused by a stuck handler or consumer. The units in Behind are
	// then part of Waiting, not of Aside.
	Stuck bool
	// Obstructs says, with Later, that the work would take a place from other branches. The
	// previous stage has work for those too, and what waits there for room in a next stage,
	// such as this one, has as many places as are left. Or that stage keeps an order, and this
	// one is down and nearly full.
	Obstructs bool
	// Starting is how many of Waiting have woken a worker that has not taken them yet, as in a
	// burst that arrives faster than goroutines start. The bus sets it if handlers take 20 µs
	// or more.
	Starting int
	// Gathered is how many of Waiting the stage needs in order to work efficiently: to use its
	// turns on shards or handlers that it shares with a slower stage, to keep a wider next
	// stage busy, to supply consumers that poll or take batches, or to share the calls of a
	// slow journal.
	//
	// [Adaptive] does not count them as a queue, as far as its Budget and Guards.MaxTarget
	// allow. The bus subtracts their time from Deadline, unless the deadline is less than one
	// such turn on a shard away.
	Gathered int
	// Behind is how many units with the same key are served before this one, one at a time,
	// however many workers are free. They are part of Waiting, or of Aside if they are behind a
	// retry. It is 0 if unknown. The bus sets it for work with a Deadline, and for all work
	// while a worker is free, the key is Paused, or few places are left.
	Behind int
	// Aside is how many places of Capacity are taken by work that is not in Waiting, such as
	// work behind stuck keys. The bus sets it together with Behind.
	Aside int
	// Place is the work's position, from 1, in the queue of the only worker that can serve it.
	// That applies if each worker has its own queue, as shards do for keys, and fast handlers
	// for a group of keys. 0 means that any worker can serve it.
	Place int
	// Class is the priority class, with 0 the highest, and Classes the number of classes.
	Class, Classes int
	// Share is the minimum fraction of starts, 0 to 1, that the class gets; 0 is none.
	Share float64
	// Sender and Key are for policies that are fair to, or limit, each of them.
	Sender, Key string
	// Full is set for Undo if the queue refused the work for lack of room. With Later, that
	// means the queue of the first stage refused it, while this stage is full as well, or half
	// full of work ahead of its Place. For Decide, it is set together with Later and Behind
	// while hops are waiting for room here.
	Full bool
	// Guards are the guard rails in force; the shedder sets it.
	Guards *Guards

	asked  bool   // the policy admitted it, so that it has to hear of an Undo
	policy uint32 // which one that was: how often the policy had been replaced
	took   taken  // from Guards.FloorRate, which an Undo gives back

	Load
}

// Action is what a policy wants done with a request.
type Action uint8

// Actions.
const (
	Admit   Action = iota // let it in
	PushOut               // admit it in place of the newest waiting unit of the lowest class
	Refuse                // do not let it in
)

// String returns the action's name.
func (a Action) String() string {
	switch a {
	case Admit:
		return "admit"
	case PushOut:
		return "push_out"
	case Refuse:
		return "refuse"
	}
	return "unknown"
}

// Rule names the rule that decided, for display and for counters. Values are constants: a
// policy must not build them at run time.
type Rule string

// Rules of this package.
const (
	RuleNone      Rule = ""
	RuleBound     Rule = "bound"      // the queue is longer than the drain rate allows
	RuleDeadline  Rule = "deadline"   // the deadline would be missed
	RuleCongested Rule = "congested"  // deadlines were missed when more ran at once
	RuleDeserted  Rule = "deserted"   // with a longer queue, most callers left before their work was done
	RuleFair      Rule = "fair_share" // the sender has more than its share
	RuleKey       Rule = "key"        // too much waits for its key, or for the one worker that can serve it
	RuleFixed     Rule = "fixed"      // the fixed limit is reached
	RuleCPU       Rule = "cpu"        // the processors are used up
	RulePushedOut Rule = "pushed_out" // a higher class took the place
	RuleTarget    Rule = "max_target" // the bound is that of Guards.MaxTarget
	RuleBaseline  Rule = "baseline"   // the bound follows from Guards.Baseline
	RuleFloor     Rule = "floor"      // admitted: below Guards.FloorInFlight or FloorRate
	RuleShare     Rule = "max_share"  // admitted: Guards.MaxShare was shed already
	RuleExempt    Rule = "exempt"     // admitted: the class is exempt
	RuleTrial     Rule = "trial"      // admitted to test whether such a deadline can be met; not doomed
	RulePanic     Rule = "panic"      // admitted: the policy panicked
)

// Verdict is a policy's answer. The zero value admits.
type Verdict struct {
	Action Action
	// Rule is what decided.
	Rule Rule
	// Reason says why it was refused; None with Refuse counts as Shed.
	Reason reason.Reason
	// Limit and Value are the deciding limit and the value compared with it. The rules of this package
	// count units of work, with two exceptions. With RuleFair they are units a second: the sender's share
	// and what it asks for. With RuleDeadline they are nanoseconds on the clock of Request.Now: the deadline
	// and when the work is expected to end, so that only their difference has a meaning.
	Limit, Value float64
	// Wait is how long the work is expected to wait here if admitted, and
	// Service how long its service takes; 0 where the policy does not know.
	Wait, Service time.Duration
	// RetryAfter is how long to wait before another try may succeed; 0 is unknown.
	RetryAfter time.Duration
}

// Done reports finished units of work to a policy. Units that were cancelled or whose caller
// went away are not reported, since their times say nothing, unless that happened at their
// deadline.
type Done struct {
	Now time.Duration
	// N is how many ended, of which Failed failed.
	N, Failed int
	// Service is the sum of their service times, not including the wait. Squares is the sum of
	// the squared service times, in square nanoseconds.
	Service time.Duration
	Squares float64
	// Shortest and Longest are the extremes of the service times. The bus leaves the wait in a
	// journal's queue out of Shortest.
	Shortest, Longest time.Duration
	// Wait is the shortest of their waits.
	Wait time.Duration
	// Allowed is the shortest time that any of them had from arrival to deadline, and Urgent is
	// the service time of that unit. Allowed is 0 if none had a deadline, or if it is unknown.
	Allowed, Urgent time.Duration
	// Patience is set for a single unit that was completed although its caller had left. It is
	// how long after the unit's arrival the caller left; otherwise it is 0.
	Patience time.Duration
	// Guards are the guard rails in force.
	Guards *Guards

	Load // after they ended

	gathered bool // they have ended one by one, as promises; else together, as the claim of one worker
}

// State is a snapshot of a shedder's measurements and of why it refuses work. Fields that a
// policy does not support are 0.
type State struct {
	Policy string // the policy's name
	Mode   Mode
	Killed bool // by the kill switch

	DrainRate    float64       // units per second that the stage completes when it has work
	Service      time.Duration // mean service time
	ServiceDev   time.Duration // and its standard deviation
	ServiceRatio float64       // recent mean divided by the long-term mean; above 1 the service has slowed
	Target       time.Duration // queueing time from which the bound is computed
	Bound        int           // how many may wait
	Window       int           // how many may be in progress while [RuleCongested] refuses; else 0
	Burst        float64       // part of the burst budget that is left, 0 to 1
	Warm         bool          // enough has ended to know the service time

	Load Load // as last seen

	Asked     uint64 // decisions: Admitted plus Shed
	Shed      uint64 // refused, or in Observe what would have been
	Admitted  uint64
	Undone    uint64 // of Admitted, and in Observe of Shed: taken back, because something else refused
	PushedOut uint64 // of Admitted: was to take the place of one of a lower class; a retry or a redrive for later takes none
	Rails     uint64 // of Admitted: by a guard rail although the policy refused
	Panics    uint64 // of the policy; a decision that ends so admits
	LastPanic string // text or type of the latest panic

	Last   Verdict       // the latest refusal
	At     time.Duration // when that was; in a flood up to 0.1 ms before the latest
	Recent []Refusal     // Last and up to 7 earlier ones, newest first; a run of one rule adds one per millisecond

	CPU      CPUState // of [CPU]
	Promises Promises // use without the bus
}

// Refusal is a refusal and its time.
type Refusal struct {
	At time.Duration
	Verdict
}

// Promises is the account of a shedder that is used without the bus: Admitted = Settled +
// PushedOut + Canceled + Doomed + Outstanding.
type Promises struct {
	Outstanding int           // promises that are not settled and calls that wait for one
	Oldest      time.Duration // how long the oldest of them has been out; see [Shedder.Leaks]
	Admitted    uint64        // let in
	Settled     uint64        // passed, failed or dropped
	PushedOut   uint64        // waited in Acquire until a higher class took the place
	Canceled    uint64        // waited in Acquire until the context or the deadline ended
	Doomed      uint64        // waited in Acquire; at its turn the deadline could not be met
	Expired     uint64        // refused without asking the policy: the deadline or context had ended
	Twice       uint64        // settled a second time; ignored, but a bug in the caller
}

// Passive is embedded by policies that need no feedback and give no bound.
type Passive struct{}

// Undo does nothing.
func (Passive) Undo(*Request) {}

// Done does nothing.
func (Passive) Done(*Done) {}

// Bound returns 0.
func (Passive) Bound() int { return 0 }

// Inspect does nothing.
func (Passive) Inspect(time.Duration, *State) {}
