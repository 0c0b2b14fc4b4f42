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

// StageConfig configures a stage. The zero value is valid; every zero field
// means its documented default, and a value out of its bounds is an error at
// registration that names field, value and bound, all faults at once. Fields
// marked live can be changed with Stage.Tune while the bus runs.
type StageConfig struct {
	// Capacity bounds the stage's depth: what waits, is delayed or parked here.
	// With Full Credit what is in handlers counts too, so that it bounds the Concurrency.
	// Default 1024, at most 1<<30. Live.
	//
	// Places are kept for hops that are about to come. They are in no Depth of the statistics,
	// so a publish may find no room below the Capacity. Where the hops do not come, because
	// a call takes long, the places are free again after a few milliseconds.
	//
	// Work under way is never refused, and may exceed it on each shard: arriving hops and copies by one, and
	// what comes out of handlers to be retried or parked by the concurrency, or by their claims
	// where fast handlers change slips. A topic parks whatever travels on from its subscribers. The
	// stages of a ring that has been full take a few more for each handler, so that it moves.
	//
	// In a topic each copy that waits for a subscriber with LagWait takes a place as well, see [StageStats].Lagging.
	// What the topic has accepted is copied even if there is none. So for each such subscriber as many
	// copies may wait as the Capacity, and on each shard those of one claim more (see Batch).
	Capacity int
	// Concurrency is how many handlers run at once. Default 1, in sharded mode one
	// a shard; at most 1<<20. In sharded mode one that is set gives the stage as
	// many homes: 1 is truly serial, and what is above the number of shards runs
	// beside their loops, one at a time for each key.
	// Live: raising starts waiting work at once, lowering cancels nothing. Writing
	// the number that is shown while it is not set changes nothing: it stays unset.
	Concurrency int
	// Batch is how many envelopes an executor claims at a time. Default 0 adapts
	// from 1 (handlers above 20 µs) to 64, or 128 below 2 µs, and to deadlines that are near; else fixed, at most 64. With
	// Classes it adapts in any case, up to what is set. Slow handlers may get more where they share a wait for the [Journal]. Live.
	Batch int
	// EgressCap is how many envelopes may wait parked for one next stage before
	// this stage starts no more of those that go there. Default 0 is the
	// concurrency. Live. In sharded mode each shard has a share of it, one at least, towards each other;
	// all of it in a topic, and towards a stage of a ring in which hops have had to wait.
	// It cannot hold back hops that handlers push, what pull consumers hold, nor what subscribers of a
	// topic have yet to handle: all that these stages hold may be parked, so let the next one's HopTimeout cover that.
	// What it does hold back takes turns with those. A topic keeps its order, and so waits as a whole.
	// Towards a stage that leads back here all handlers may start while nothing is parked, so that a long call
	// stops no ring. That may fail where over 64 stages lead here.
	EgressCap int
	// Delivery is PointToPoint (default) or PubSub, which excludes Pull, ByKey,
	// Classes and a Concurrency above 1: set them on the subscribers. In sharded mode subscribers
	// get the copies of each key in the order of the publishes, and all of them only with InOrder here.
	Delivery Delivery
	// Full is what a publish does when the stage is full. Default Block. Live.
	Full FullPolicy
	// Credit is how the stage grants credits to its producers while Full is
	// Credit. Live.
	Credit CreditConfig
	// Order is Unordered (default), ByKey or InOrder.
	Order Order
	// Classes are the priority classes, highest first; at most 16, not together
	// with Order. None is one class. In sharded mode a key is handled one at a time,
	// and in order within each class and next stage; classes order what waits on each
	// shard, and the shards take turns whatever classes they have.
	Classes []Class
	// Retry says how often and when a failed envelope is handled again. Default
	// one attempt. Live. For Decorrelated jitter the previous wait is not kept: the one
	// without jitter stands for it, so that Factor says how fast these waits grow.
	// A pub/sub stage retries nothing: each subscriber has its own.
	Retry retry.Policy
	// HopTimeout bounds how long an envelope that comes to this stage may wait
	// parked for room, and how long a publish from inside a handler waits: one on its goroutine,
	// whatever the context, or with its context.
	// Default 5 s. Live: what is parked gets the time of a higher one and loses none
	// by a lower one; a publish that waits keeps its limit.
	HopTimeout time.Duration
	// HandlerTimeout cancels a handler's context after that time, or up to a
	// hundredth earlier; the delivery settles when the handler returns. Default
	// none. Live, for calls that are claimed afterwards. It does nothing with Pull,
	// which has Lease, nor in a pub/sub stage: each subscriber has its own.
	//
	// While handlers are quick, a call may also lose time from before its start: that for which its claim
	// has had to wait for a processor, or the process has stood still. With ExactTiming none does.
	HandlerTimeout time.Duration
	// NoHandler is what happens to envelopes while the stage has no handler.
	// Default NoHandlerDeadLetter; a Pull stage holds.
	NoHandler NoHandler
	// DeadLetterTo names the stage that gets this stage's dead letters. Default
	// "" is the bus's store. The stage must exist, and rings are refused. See [Envelope.Letter].
	// A copy that a subscriber gives up goes where the subscriber's says, not the pub/sub stage's.
	DeadLetterTo string
	// Accepts is the payload type that the stage takes, an interface for all
	// that implement it; nil takes everything. See TypeOf.
	Accepts reflect.Type
	// DedupWindow is how many idempotency keys of accepted envelopes are remembered:
	// another one with such a key is refused as a duplicate. While one is being
	// published, which may wait for room or the journal, a Publish of its key waits for the outcome,
	// and a TryPublish is refused as full even if there is room. Only publishes count: hops, a topic's
	// copies, dead letters and redrives are neither refused nor remembered. Default 0 is off; at most 1<<24.
	DedupWindow int
	// MaxWaiters bounds the publishers that wait in a full stage with Block or Credit,
	// over all shards; the next one is refused as if it could not wait. With Credit
	// as many again may wait because a later stage of their slip has no room.
	// Default 10,000, at most 1<<24. Live.
	MaxWaiters int
	// Blocking says that handlers wait for something: in sharded mode they run
	// beside the loop of their shard, which else would stand still meanwhile. A wait in the bus itself,
	// on the handler's goroutine or with its context, as in Publish or Call, needs it with Config.Pin only.
	Blocking bool
	// Spread lets all shards handle envelopes of the same key, at the same time and
	// in any order: the answer to a hot key, for a stage to which keys mean nothing.
	// Without shards it does nothing; not with an Order. The next stage has the key again;
	// Envelope.Rekey changes it for good. Between two such stages work stays on its
	// shard while the handlers of both take less than 2 µs.
	Spread bool

	anyShard    bool // Concurrency is not set: one a shard
	isPart      bool // of a stage in sharded mode, whose shedder it shares
	egressShare int  // of a part: its share of the egress cap
	// Pull hands envelopes out through Receive instead of to handlers: as many at once
	// as consumers ask for, up to MaxOutstanding, whatever the Concurrency.
	Pull bool
	// MaxOutstanding bounds the deliveries that pull consumers hold unsettled.
	// Default the capacity at registration, at most 1<<30; only with Pull. Live.
	MaxOutstanding int
	// Lease is how long a pull consumer may hold a delivery before it goes back
	// to the stage, which costs an attempt. Default none; only with Pull. Live, for
	// deliveries that are made afterwards.
	Lease time.Duration
	// ExactTiming reads the clock for every envelope instead of every chunk.
	ExactTiming bool
	// Shedder decides at the door which new itineraries are let in: those that
	// are published here, and those published elsewhere whose slip leads here.
	// What a handler adds to a slip is guessed from where the stage's work went of late, if
	// that stage has a shedder too, and three quarters of the work meet a backlog. A smaller
	// branch that handlers choose is not shed at the door: give it ShedInside.
	// Later stages without a shedder count against a deadline by their queues and
	// their service times of late.
	// It serves this stage only. Default nil: Config.NewShedder is asked for
	// one. Its settings are its own: see Shedder.Tune.
	Shedder *shedder.Shedder
	// ShedInside asks the Shedder about arriving hops and about retries, too:
	// those that it refuses become dead letters with its reason, such as shed or shed_deadline. It is not
	// told their Sender: fairness acts at the door alone. A retry is asked about while its failed call
	// still counts as in service, and pushes nobody out. Hops do not wait at its
	// bound then. The default law still refuses at the door what it can foresee there,
	// and inside what it could not: work for a small branch or a hot key that handlers choose.
	// The policy is asked with accepted work in hand: if it calls runtime.Goexit, which
	// it must not, that work is lost. A panic admits.
	// Default off: work under way finishes. Needs a shedder, this one or that of Config.NewShedder.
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

// FullPolicy is what a publish does when the stage is full. With DropOldest a hop evicts as well, in
// sharded mode on its own shard if it can. Retries, publishes for later and parked hops are never evicted,
// and what an executor has claimed only if nothing else waits; with none to evict a publish is ErrFull.
type FullPolicy uint8

// Full policies.
const (
	Block      FullPolicy = iota // wait, first come first served, until the context ends
	Reject                       // refuse at once with ErrFull
	DropNewest                   // refuse at once with ErrDropped
	DropOldest                   // accept; the oldest that was never started is dropped
	Credit                       // wait until the stage grants a credit, see CreditConfig
)

// String returns the setting's name.
func (p FullPolicy) String() string {
	return enumName(p, "block", "reject", "drop-newest", "drop-oldest", "credit")
}

// Order is the order in which a stage handles envelopes. Publishers that wait
// for one publish before the next see their order kept up to the queue, if all of it
// goes through one [Producer] or through none; this says what happens behind it.
type Order uint8

// Orders.
const (
	// Unordered starts envelopes first in, first out, lets several run at once
	// and lets others pass one that is retried, or whose next stage is full. Where several run, each
	// starts what it has claimed at its own pace: only with Batch 1 is none passed by a later claim.
	Unordered Order = iota
	// ByKey handles the envelopes of one key one at a time and in order; an
	// envelope that is retried holds its key, other keys pass. Envelopes without
	// a key share the empty one. While one cannot start because its next stage is full, see EgressCap,
	// other keys may have to wait with it, even if they go elsewhere: give a branch that may stand an ordered stage of its own.
	ByKey
	// InOrder handles all envelopes one at a time and in order, whatever the
	// concurrency and over all Producers; one that is retried holds all.
	InOrder
)

// String returns the setting's name.
func (o Order) String() string { return enumName(o, "unordered", "by-key", "in-order") }

// NoHandler is what happens to envelopes of a stage without handler.
type NoHandler uint8

// No-handler policies.
const (
	NoHandlerDeadLetter NoHandler = iota // accepted, then dead-lettered at once
	NoHandlerReject                      // refused, also if published for later; what is queued waits
	NoHandlerHold                        // accepted and kept until there is one
)

// String returns the setting's name.
func (n NoHandler) String() string { return enumName(n, "dead-letter", "reject", "hold") }

// Class is a priority class of a stage.
type Class struct {
	// Name is what Meta.Class says.
	Name string
	// MinShare is the percentage of starts that the class gets at least while it
	// has work, from 1 to 100; default 5. The shares of all classes must not
	// exceed 100. Retries count as starts of their class, but do not wait for its turn.
	// Of what waits for room in a full next stage, it is the share of that room.
	// With a shedder and several shards a class without work saves it up, to four starts on each.
	//
	// With shards it is a share of the starts of each shard on which the class has work, so it can be less of all.
	// A shedder admits less than the share, and may push out some of that. When quick calls of a
	// class turn slow, it may lose its share of what the handlers have claimed at that moment.
	MinShare int
	// Strict gives the class no minimum share: it is served only when nothing
	// waits in a higher one. Its retries start when they are due.
	Strict bool
}

// Lag is what a subscriber's fullness does. A publish of which a copy was
// dropped ends Dropped with the reason lag when its other copies have ended, or
// DeadLettered or Abandoned if one of those was, and does not travel on.
type Lag uint8

// Lag policies.
const (
	LagWait   Lag = iota // the pub/sub stage holds its publishers back; with DropOldest it refuses them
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
