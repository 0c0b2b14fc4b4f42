package bus

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"time"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/invalid"
	"github.com/sedabus/seda/internal/names"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// StageConfig configures a stage. The zero value is valid: a zero field means its
// documented default. If values are out of bounds, [Bus.Stage] returns one error that names
// each field, its value and the bound. Fields marked live can be changed with [Stage.Tune]
// while the bus runs. Most stages need only Capacity, Concurrency, Full and Retry. The
// package documentation explains terms such as hop, parked and claim.
type StageConfig struct {
	// Capacity limits the stage's depth: the envelopes that are queued, delayed or parked
	// here. With Full set to Credit, those in handlers count too, so it also limits the
	// Concurrency. Default 1024, at most 1<<30. Live.
	//
	// Places are reserved for hops that are about to arrive. The Depth in the statistics does
	// not show them, so a publish may find no room below the Capacity. If the hops do not come
	// because a call takes long, the places are freed after a few milliseconds.
	//
	// Work that is already under way is never refused, so the depth can exceed the Capacity.
	// On each shard, arriving hops and copies may exceed it by one. Envelopes that leave a
	// handler to be retried or parked may exceed it by the Concurrency, or by the handlers'
	// claims if fast handlers change slips. A topic parks everything that travels on after its
	// subscribers. The stages of a ring that has been full take a few more per handler, to
	// keep it moving. On shards a full ring can also shift work from a large stage to a small
	// one, which then has several times its Capacity parked.
	//
	// In a topic, each copy that waits for a subscriber with LagWait also takes a place, see
	// [StageStats].Lagging. An accepted envelope is copied even if no place is free. So each
	// such subscriber can have Capacity copies waiting, plus one claim per shard (see Batch).
	Capacity int
	// Concurrency is how many calls of the handler run at once. Default 1, in sharded mode one
	// per shard; at most 1<<20. Live: raising it starts waiting work at once, and lowering it
	// cancels nothing.
	//
	// For handlers that only compute, use GOMAXPROCS. With many more, an overload makes callers
	// wait for a processor, where neither Capacity nor a shedder sees them.
	//
	// In sharded mode the stage uses at most that many shards, so 1 is truly serial. Calls
	// beyond the number of shards run outside the shards' loops, still one at a time for each
	// key. While it is unset, Tune shows the number in effect; writing that same number leaves
	// it unset, see [StageConfig.FixConcurrency].
	Concurrency int
	// Batch is how many envelopes an executor claims from the queue at once. The handler is
	// still called for each one; to process several together, use Pull and
	// [Stage.ReceiveBatch]. Default 0 adapts to the handler's speed and to near deadlines:
	// from 1 (above 20 µs) to 64, or 128 below 2 µs. Slow handlers may get more where they
	// share a wait for the [Journal]. Another value, at most 64, is fixed, except that with
	// Classes it is the limit up to which the size adapts. Behind a rare slow call, the rest of
	// its claim waits until the bus notices the delay; a Batch of 1 rules that out. Live.
	Batch int
	// EgressCap passes backpressure upstream: once this many envelopes are parked for one next
	// stage, this stage starts no more envelopes that are bound for it. Default 0 means the
	// Concurrency. Live.
	//
	// It cannot hold back hops that handlers add with [Envelope.Push], deliveries that pull
	// consumers hold, or what a topic's subscribers have yet to handle. Everything in such a
	// stage may end up parked, so give the next stage a HopTimeout that covers it. Envelopes
	// that the cap does hold back take turns with these. A topic keeps its order, so it waits
	// as a whole.
	//
	// In sharded mode each shard has a share of the cap, at least one, towards each other
	// shard. It has the whole cap in a topic, and towards a stage of a ring in which hops have
	// had to wait. If the next stage leads back here, all handlers may start while nothing is
	// parked, so that one long call does not stop the ring. That may fail if more than 64
	// stages lead here.
	EgressCap int
	// Delivery is PointToPoint (default) or PubSub, which makes the stage a topic; see
	// [Stage.Subscribe]. A topic cannot have Pull, ByKey, Classes or a Concurrency above 1:
	// set these on its subscribers. In sharded mode subscribers get the copies of each key in
	// publish order; for one order over all keys, or among envelopes without a key, give the
	// topic InOrder.
	Delivery Delivery
	// Full is what a publish does when the stage is full. Default Block. Live.
	Full FullPolicy
	// Credit is how the stage grants credits to its producers while Full is
	// Credit. Live.
	Credit CreditConfig
	// Order is Unordered (default), ByKey or InOrder. With ByKey, the envelopes behind one that
	// is being retried keep their places, so one failing key can fill the stage and lock out
	// all others. The default shedder prevents that by refusing only that key. It may do so
	// from about twenty envelopes behind a retry, so keep the first pause of Retry short.
	Order Order
	// Classes are the priority classes, highest first; an envelope names its own in
	// Meta.Class. At most 16, and not together with Order. Default is a single class. In
	// sharded mode a key is handled one at a time, and in order among envelopes with the same
	// class and next stage. Priority then applies within each shard: shards take turns
	// whatever their classes.
	Classes []Class
	// Retry says how often and when a failed envelope is handled again. After the last attempt
	// it becomes a dead letter. Default is one attempt: nothing is retried unless MaxAttempts
	// is above 1. Live. A topic retries nothing: each subscriber has its own policy.
	// Decorrelated jitter is based on the previous wait without jitter, since the actual one
	// is not stored; so Factor says how fast these waits grow.
	Retry retry.Policy
	// HopTimeout limits how long an envelope from another stage stays parked waiting for room
	// in this one. It then becomes a dead letter with the reason hop_timeout, even with the
	// full policy Block or Credit. With a shedder, the room for hops ends at its bound, which
	// may be far below the Capacity.
	//
	// HopTimeout also limits how long a publish to this stage waits if it is made from inside a
	// handler, that is, on the handler's goroutine or with its context. Default 5 s. Live:
	// raising it gives parked envelopes more time, lowering it takes none away, and a publish
	// that is already waiting keeps its limit.
	HopTimeout time.Duration
	// HandlerTimeout cancels a handler's context after that time, or up to 1 % earlier. The
	// delivery is settled only when the handler returns. Default none. Live, for calls that
	// are claimed afterwards. It has no effect with Pull (use Lease) or in a topic (set it on
	// the subscribers).
	//
	// While handlers are fast, a call's timeout may include time before its start, during
	// which its claim waited for a processor or the process was paused. ExactTiming prevents
	// that.
	HandlerTimeout time.Duration
	// NoHandler is what happens to envelopes while the stage has no handler. Default
	// NoHandlerDeadLetter; a Pull stage keeps them queued.
	NoHandler NoHandler
	// DeadLetterTo names the stage that gets this stage's dead letters, see [Envelope.Letter].
	// Default "" is the bus's store. That stage must be registered first, and cycles are
	// refused. A copy that a subscriber gives up follows the subscriber's DeadLetterTo, not
	// the topic's. A letter never waits for that stage: if it is full, or its ShedInside or the
	// journal refuses the letter, that goes to the store.
	DeadLetterTo string
	// Accepts is the payload type that the stage takes; an interface type accepts all that
	// implement it, and nil accepts everything. See [TypeOf].
	Accepts reflect.Type
	// DedupWindow is how many idempotency keys (Meta.Idempotency) of accepted envelopes the
	// stage remembers. A publish with a remembered key is refused with ErrDuplicate. Default 0
	// is off; at most 1<<24. The stage keeps a copy of each key, however long it is. So limit the
	// length of keys that clients choose, or pass a hash of them.
	//
	// While one publish of a key is in progress, perhaps waiting for room or the journal, a
	// second Publish waits for its outcome, and a TryPublish is refused as full even if there
	// is room. Only publishes count: hops, a topic's copies, dead letters and redrives are
	// neither refused nor remembered.
	DedupWindow int
	// MaxWaiters limits how many publishers may wait for a full stage with Block or Credit,
	// over all shards. Any further one is refused like a TryPublish. With Credit, the same
	// number again may wait because a later stage of their slip has no room. Default 10,000,
	// at most 1<<24. Live.
	MaxWaiters int
	// Blocking says that the handlers wait for something, such as I/O. In sharded mode they
	// then run outside the shard's loop, which they would otherwise hold up. It has nothing to
	// do with the full policy Block. Waits inside the bus, as in Publish or Call on the
	// handler's goroutine or with its context, need it only with Config.Pin.
	Blocking bool
	// Spread lets all shards handle envelopes of the same key, concurrently and in any order.
	// Use it against a hot key in a stage that does not need order by key. It has no effect
	// without shards, and cannot be combined with Order. The next stage goes by the key again;
	// Envelope.Rekey changes the key for good. Between two Spread stages work stays on its
	// shard while both handlers take less than 2 µs.
	Spread bool

	anyShard    bool // Concurrency is not set: one a shard
	isPart      bool // of a stage in sharded mode, whose shedder it shares
	egressShare int  // of a part: its share of the egress cap
	// Pull makes consumers fetch envelopes with [Stage.Receive] instead of having a handler
	// called. They can hold up to MaxOutstanding at once, whatever the Concurrency. Keep them
	// receiving until they get ErrClosed: Shutdown needs them to empty the stage.
	Pull bool
	// MaxOutstanding limits the deliveries that pull consumers have received and not yet
	// settled. Default is the Capacity at registration, at most 1<<30; only with Pull. Live.
	MaxOutstanding int
	// Lease is how long a pull consumer may hold a delivery. If it runs out, the attempt has
	// failed: the envelope is delivered again if Retry allows it, and becomes a dead letter
	// otherwise, as it does with the default Retry. Default is no limit; only with Pull. Live,
	// for deliveries that are made afterwards.
	Lease time.Duration
	// ExactTiming reads the clock for every envelope instead of every chunk.
	ExactTiming bool
	// Shedder refuses new work under overload, when it is published: both work published to
	// this stage and work published elsewhere whose slip leads here. Default nil asks
	// Config.NewShedder for one. A shedder serves one stage only, and has its own settings:
	// see Shedder.Tune.
	//
	// Stages that a handler adds to a slip are not known at the publish. They are predicted
	// from where the recent work of the handler's stage went, if that stage has a shedder too
	// and at least three quarters of that work goes on to a backlog. A smaller branch that
	// handlers choose is not shed at the publish: give it ShedInside. To judge a deadline,
	// later stages without a shedder are estimated from their queues and recent service times.
	//
	// No publish is refused for a subscriber with LagDrop or LagDetach. Its copies fill the
	// whole Capacity and wait accordingly, unless it has ShedInside.
	Shedder *shedder.Shedder
	// ShedInside also asks the Shedder about arriving hops and about retries. Those that it
	// refuses become dead letters with its reason, such as shed or shed_deadline; hops no
	// longer wait at its bound. Default off: work under way finishes. It needs a shedder, from
	// Shedder or Config.NewShedder.
	//
	// The default policy still refuses at the publish what it can foresee there, and inside
	// only the rest: work for a small branch or a hot key that handlers choose. Fairness
	// between senders applies at the publish only. A retry is judged while its failed call
	// still counts as running, and pushes no other work out. If a custom policy panics, the
	// work is admitted. It must not call runtime.Goexit, which would lose the accepted work.
	//
	// In mode Observe, work that would have been refused at the publish still arrives and is
	// asked about again, so the shedder may count it as shed twice.
	ShedInside bool
}

// Delivery is how a stage hands envelopes out.
type Delivery uint8

// Deliveries.
const (
	PointToPoint Delivery = iota // each envelope to one handler call
	PubSub                       // a copy to each subscriber
)

// String returns the setting's name.
func (d Delivery) String() string { return enumName(d, "point-to-point", "pub/sub") }

// FullPolicy is what a publish does when the stage is full.
//
// With DropOldest an arriving hop evicts too, in sharded mode from its own shard if it can.
// Retries, publishes for later and parked hops are never evicted, and envelopes that an
// executor has claimed only if nothing else is waiting. If there is nothing to evict, the
// publish returns ErrFull. With ByKey, envelopes that have waited for their key move to the
// front when it becomes free, and may then be evicted before older ones of other keys. So does
// the rest of a claim that a slow call holds up, even ahead of the rest of an earlier claim.
type FullPolicy uint8

// Full policies.
const (
	Block      FullPolicy = iota // wait, first come first served, until the context ends
	Reject                       // refuse at once with ErrFull
	DropNewest                   // refuse at once with ErrDropped
	DropOldest                   // accept, and drop the oldest envelope that was never started
	Credit                       // wait until the stage grants a credit, see CreditConfig
)

// String returns the setting's name.
func (p FullPolicy) String() string {
	return enumName(p, "block", "reject", "drop-newest", "drop-oldest", "credit")
}

// Order is the order in which a stage handles its queued envelopes. A publisher's envelopes
// enter the queue in order if it waits for each publish before making the next, and makes all
// of them through one [Producer] or through none.
type Order uint8

// Orders.
const (
	// Unordered starts envelopes first in, first out, and lets several run at once. An envelope
	// that is retried, or whose next stage is full, can be overtaken. Each executor works
	// through its claim at its own pace, so with several of them a later claim may overtake an
	// earlier one, unless Batch is 1.
	Unordered Order = iota
	// ByKey handles the envelopes of each key one at a time and in order. An envelope that is
	// retried holds up its key, but not other keys. Envelopes without a key share the empty
	// key.
	//
	// A dead letter releases its key, and later envelopes go on without it. That includes a
	// hop that found no room within the next stage's HopTimeout, 5 s by default: raise it to
	// cover the longest outage that the order has to survive.
	//
	// While an envelope cannot start because its next stage is full (see EgressCap), other keys
	// may have to wait with it, even if they go elsewhere. So give a branch that may stall its
	// own ordered stage. With shedders in both stages, a branch that the slip names and that is
	// down usually refuses publishes before it is full; see docs/overload.md.
	ByKey
	// InOrder handles all envelopes one at a time and in order, whatever the concurrency and
	// across all Producers. An envelope that is retried holds up all others.
	InOrder
)

// String returns the setting's name.
func (o Order) String() string { return enumName(o, "unordered", "by-key", "in-order") }

// NoHandler is what happens to envelopes of a stage without handler.
//
// It also applies to a topic without subscribers. So if nobody may be listening, choose
// NoHandlerReject and ignore ErrNoHandler, or each publish leaves a dead letter. What is queued
// when the last subscriber leaves then waits for the next one, and holds up a shutdown. To
// avoid both, keep one subscriber whose handler only returns nil.
//
// A hop has been accepted already, so it becomes a dead letter with NoHandlerReject too.
type NoHandler uint8

// No-handler policies.
const (
	NoHandlerDeadLetter NoHandler = iota // accepted, then dead-lettered at once
	NoHandlerReject                      // refused, even if published for later; queued envelopes wait
	NoHandlerHold                        // accepted and kept until there is one
)

// String returns the setting's name.
func (n NoHandler) String() string { return enumName(n, "dead-letter", "reject", "hold") }

// Class is a priority class of a stage.
type Class struct {
	// Name is the name by which Meta.Class selects the class.
	Name string
	// MinShare is the minimum percentage of starts that the class gets while it has work, from
	// 1 to 100; default 5. The shares of all classes must not add up to more than 100. Retries
	// count as starts of their class, but do not wait for its turn. Among envelopes that wait
	// for room in a full next stage, it is the class's share of that room.
	//
	// In sharded mode the share applies to each shard on which the class has work, so its share
	// of all starts can be smaller. With a shedder and several shards, a class without work
	// saves up its share, up to four starts per shard.
	//
	// A shedder admits less than the share, and may push out some of what it admitted. When a
	// class's fast calls turn slow, it may lose its share of what the handlers have claimed at
	// that moment.
	MinShare int
	// Strict gives the class no minimum share: it is served only when nothing
	// waits in a higher one. Its retries start when they are due.
	Strict bool
}

// Lag is what a topic does when a subscriber is full. If a copy is dropped, the published
// envelope does not travel on. Once its other copies have ended, it ends Dropped with the
// reason lag, or DeadLettered or Abandoned if one of those copies did.
//
// A subscriber that was detached gets no error: its handler is no longer called once its queue
// is empty, and its Receive keeps waiting. To close a client's connection then, watch for the
// state "detached" with [Hooks].State or [Bus.WatchStates].
type Lag uint8

// Lag policies.
const (
	LagWait   Lag = iota // the topic holds its publishers back; with DropOldest it refuses them
	LagDrop              // copies that do not fit are dropped and counted
	LagDetach            // as LagDrop, and the subscriber is unsubscribed and counted
)

// String returns the setting's name.
func (l Lag) String() string { return enumName(l, "wait", "drop", "detach") }

const (
	defaultCapacity    = 1024
	defaultConcurrency = 1
	defaultHopTimeout  = 5 * time.Second
	defaultMaxWaiters  = 10_000
	defaultMinShare    = 5
	maxCapacity        = 1 << 30
	maxConcurrency     = 1 << 20
	maxWindow          = 1 << 24
	maxClasses         = 16
)

func enumName[E ~uint8](e E, all ...string) string {
	if int(e) < len(all) {
		return all[e]
	}
	return "unknown(" + strconv.Itoa(int(e)) + ")"
}

func rangeText(most int) string { return "must be from 0 (default) to " + strconv.Itoa(most) }

// TypeOf returns the type for StageConfig.Accepts.
func TypeOf[T any]() reflect.Type { return reflect.TypeFor[T]() }

// withDefaults returns c with every zero field replaced by its default.
func (c *StageConfig) withDefaults() StageConfig {
	d := *c
	d.setDefaults()
	return d
}

func (c *StageConfig) setDefaults() {
	if !faults.On(faults.NoDefault) {
		setDefault(&c.Capacity, defaultCapacity)
	}
	setDefault(&c.Concurrency, defaultConcurrency)
	setDefault(&c.HopTimeout, defaultHopTimeout)
	setDefault(&c.MaxWaiters, defaultMaxWaiters)
	if c.Pull {
		setDefault(&c.MaxOutstanding, c.Capacity)
		c.NoHandler = NoHandlerHold
	}
	c.Retry = c.Retry.WithDefaults()
	c.Credit.setDefaults()
	classes := make([]Class, len(c.Classes))
	for i, cl := range c.Classes {
		if cl.MinShare == 0 && !cl.Strict {
			cl.MinShare = defaultMinShare
		}
		classes[i] = cl
	}
	c.Classes = classes
}

func setDefault[T comparable](v *T, d T) {
	var zero T
	if *v == zero {
		*v = d
	}
}

// egressCap is the effective cap per downstream edge.
func (c *StageConfig) egressCap() int {
	if c.EgressCap > 0 {
		return c.EgressCap
	}
	return c.Concurrency
}

// validate returns all faults of c, named for the stage.
func (c *StageConfig) validate(stage string) error {
	if faults.On(faults.ConfigUnchecked) {
		return nil
	}
	where := fmt.Sprintf("stage %q", stage)
	errs := []error{
		checkInt(where, "Capacity", c.Capacity, maxCapacity),
		checkInt(where, "Concurrency", c.Concurrency, maxConcurrency),
		checkInt(where, "Batch", c.Batch, mostBatch),
		checkInt(where, "EgressCap", c.EgressCap, maxConcurrency),
		checkInt(where, "DedupWindow", c.DedupWindow, maxWindow),
		checkInt(where, "MaxWaiters", c.MaxWaiters, maxWindow),
		checkInt(where, "MaxOutstanding", c.MaxOutstanding, maxCapacity),
		checkDuration(where, "HopTimeout", c.HopTimeout),
		checkDuration(where, "HandlerTimeout", c.HandlerTimeout),
		checkDuration(where, "Lease", c.Lease),
		checkEnum(where, "Delivery", c.Delivery, PubSub),
		checkEnum(where, "Full", c.Full, Credit),
		checkEnum(where, "Order", c.Order, InOrder),
		checkEnum(where, "NoHandler", c.NoHandler, NoHandlerHold),
	}
	for _, f := range invalid.Faults(c.Retry.Validate()) {
		errs = append(errs, fault(where, "Retry."+f.Field, f.Value, f.Bound))
	}
	errs = append(errs, c.validateClasses(where)...)
	errs = append(errs, c.Credit.validate(where)...)
	errs = append(errs, c.validateMix(where)...)
	return errors.Join(errs...)
}

func (c *StageConfig) validateClasses(where string) []error {
	var errs []error
	if len(c.Classes) > maxClasses {
		errs = append(errs, fault(where, "Classes", len(c.Classes), "at most "+strconv.Itoa(maxClasses)))
	}
	seen := map[string]bool{}
	shares := 0
	for i, cl := range c.Classes {
		field := fmt.Sprintf("Classes[%d]", i)
		if rule := names.Broken(cl.Name); rule != "" {
			errs = append(errs, fault(where, field+".Name", names.Quote(cl.Name), rule))
		}
		if seen[cl.Name] {
			errs = append(errs, fault(where, field+".Name", names.Quote(cl.Name), "must be unique"))
		}
		seen[cl.Name] = true
		if cl.MinShare < 0 || cl.MinShare > 100 {
			errs = append(errs, fault(where, field+".MinShare", cl.MinShare, "must be from 0 (default 5) to 100 percent"))
		}
		if cl.Strict && cl.MinShare > 0 {
			errs = append(errs, fault(where, field+".MinShare", cl.MinShare, "a strict class has none"))
		}
		if cl.MinShare == 0 && !cl.Strict {
			shares += defaultMinShare
		}
		shares += max(0, cl.MinShare)
	}
	if shares > 100 {
		errs = append(errs, fault(where, "the sum of Classes[].MinShare", shares, "must not exceed 100 percent; one that is not set counts as 5, unless it is Strict"))
	}
	return errs
}

// validateMix checks settings that exclude each other.
func (c *StageConfig) validateMix(where string) []error {
	var errs []error
	add := func(bad bool, field string, v any, bound string) {
		if bad {
			errs = append(errs, fault(where, field, v, bound))
		}
	}
	add(len(c.Classes) > 0 && c.Order != Unordered, "Order", c.Order, "cannot be combined with Classes")
	add(c.Delivery == PubSub && c.Pull, "Pull", true, "a pub/sub stage has no pull consumers of its own; subscribe a stage with Pull")
	add(c.Delivery == PubSub && c.Order == ByKey, "Order", c.Order, "a pub/sub stage keeps the publish order; set Order on its subscribers")
	add(c.Delivery == PubSub && len(c.Classes) > 0, "Classes", len(c.Classes), "set them on the subscribers of a pub/sub stage")
	add(c.Delivery == PubSub && c.Concurrency > 1, "Concurrency", c.Concurrency, "a pub/sub stage fans out one chunk at a time; set it on the subscribers")
	add(c.Spread && c.Order != Unordered, "Spread", true, "cannot be combined with Order, which keeps keys together")
	add(!c.Pull && c.MaxOutstanding > 0, "MaxOutstanding", c.MaxOutstanding, "needs Pull")
	add(!c.Pull && c.Lease > 0, "Lease", c.Lease, "needs Pull")
	add(c.Delivery == PubSub && c.Shedder != nil, "Shedder", "set", "a pub/sub stage hands on at once; set it on the subscribers, which the stage asks")
	return errs
}

func checkEnum[E interface {
	~uint8
	fmt.Stringer
}](where, field string, v, most E) error {
	if v > most {
		return fault(where, field, v, fmt.Sprintf("must be one of 0 (%v) to %d (%v)", E(0), most, most))
	}
	return nil
}

// checkComparable refuses what could not be told from another value later.
func checkComparable(where, field string, v any) error {
	if v != nil && !reflect.ValueOf(v).Comparable() {
		return fault(where, field, reflect.TypeOf(v), "must be of a comparable type, such as a pointer")
	}
	return nil
}

// mostInFlight bounds what a stage has in flight; nothing does in a topic.
func (c *StageConfig) mostInFlight() int {
	switch {
	case c.Order == InOrder:
		return 1
	case c.Pull:
		return c.MaxOutstanding
	}
	return c.Concurrency
}
