package bus

import (
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/sedabus/seda/internal/clock"
	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/layout"
)

// Header is a name and a value that travel with an envelope.
type Header struct {
	Name, Value string
}

// Meta holds an envelope's rarely used properties. Envelopes may share one
// Meta, and a publish does not copy it: the bus never changes it, and from then on neither the
// publisher nor a handler may. Give an envelope another one instead.
type Meta struct {
	// ID is the user's own identity of the envelope, beside the bus's number.
	ID string
	// Sender names who published it. The default shedder gives each an equal share in an overload.
	// Work without one has no share: name all senders of a stage, or none.
	Sender string
	// Class names a priority class of the stage. Empty, or a name that a stage
	// does not know, means its last class.
	Class string
	// Idempotency is the key by which a stage with a DedupWindow recognises an
	// envelope that it has seen.
	Idempotency string
	// Values, if set, answers the handler context's Value for keys that the bus
	// does not know; set it to a context's Value method to pass its values on.
	Values func(key any) any

	newKey string // for the next hop
	hash   uint64 // of newKey; 0 is none
}

// Envelope is one unit of work. The caller fills the exported fields and
// publishes it; the bus copies it, so the caller may reuse it at once, but not write to
// its Meta or to the elements of its Headers, which the copy shares.
//
// A handler gets the bus's own copy, which is valid only until the handler
// returns. Use Clone to keep it, and to publish it elsewhere: published as it is, it
// takes OnDone along, which is then called for both. What a handler writes to
// Payload, Headers and Slip travels on to the next stage, and stays for a retry.
//
// A handler must not write Key, or the order of keys is lost: use Rekey. Nor OnDone, or who waits for its
// Result may never get it. Nor must it overwrite the envelope as a whole (*e = ...): the bus puts back what
// it was when the handler returns, and makes a dead letter that says so. A normal build does not catch all of that.
// One that is abandoned before its handler returns gets no Result. And in a stage at its quickest one without
// OnDone, Call or Journal that is no subscriber's copy may go on as what was written, Slip included: if that is
// another envelope of the bus, and no Clone, that one ends twice, which can hang or crash the bus.
//
// With the race detector or the build tag invariants, an envelope that was kept for too long, from a
// handler, a [Batch], the [Journal] or the drop hook, is poisoned: its Payload says so, and
// its methods and a publish of it panic.
type Envelope struct {
	// Payload is the work. A pointer costs nothing; another value is boxed once.
	Payload any
	// Key groups envelopes that must be handled one at a time and in order. It has that effect
	// in a stage with Order ByKey, and in sharded mode. There the statistics keep up to 16
	// keys per stage and shard, so use strings.Clone on a key that is cut from a large string.
	Key string
	// Headers travel along. The elements are not copied: once published nobody may write to
	// them, neither the publisher nor a handler. SetHeader and append are safe in a handler.
	Headers []Header
	// Slip names the stages to visit after this one.
	Slip Slip
	// OnDone, if set, is called exactly once with the Result of an accepted envelope. One
	// goroutine of the bus runs all these callbacks in turn, so keep it short. Hand anything
	// slow, or anything that waits for a stage whose envelopes have an OnDone, to your own
	// goroutine or to another stage.
	//
	// [Stats].CallbacksPending says how many callbacks wait. From 8,192 on, Receive and the
	// stages that handle envelopes with an OnDone slow down to the pace of the callbacks. They
	// never stop, since a callback may be waiting for them: behind one that does not return,
	// the backlog keeps growing ever more slowly, down to one claim per second and handler.
	// From 262,144 on, TryReceive finds nothing, and an envelope with an OnDone is refused
	// with ErrFull if it would evict another, would become a dead letter for lack of a
	// handler, or is published for later.
	OnDone func(Result)
	// Meta holds what is rarely used; nil is valid. It is not copied: once published nobody may write to it.
	Meta *Meta

	par      *parent // who waits for the end: a call or a pub/sub group
	id       uint64
	deadline int64 // as clock.Steady counts, so that no setting of the wall clock moves it; 0 is none
	entered  int64 // bus clock, when the envelope entered the stage
	attempt  uint16
	failures uint16
	member   uint8 // of a copy: its index in the pub/sub group; else keyed.mark, or in sharded mode the tag of its Producer
	disp     disp  // what to do at the end of the chunk
	redrives uint8 // how often it came back from the dead-letter store
	flags    flags // last, so that the compiler can set those before it in one go
}

type flags uint8

const (
	flagCopy     flags = 1 << iota // a subscriber's copy: not part of the bus's own account
	flagTimed                      // start and end need the clock: a deadline or a handler timeout
	flagRequeued                   // was started once: not evictable, not refused
	flagRedelive                   // redelivered after a lapsed lease
	flagRedriven                   // came back from the dead-letter store
	flagLetter                     // is a dead letter in a dead-letter stage
	flagHopped                     // came from another stage
	flagGuarded                    // has Values, or its end is awaited: by a callback, a Call, a group or the journal
)

type disp uint8

const (
	dispAck      disp = iota // acknowledged: hop on or complete
	dispGone                 // settled already
	dispPoisoned             // of a loan that has ended, see loan.go
)

// keepFlags are the flags that survive a hop.
const keepFlags = flagCopy | flagRedriven | flagLetter | flagGuarded

// ID returns the number that the bus gave to the envelope at publish: unique
// in the life of a bus and never 0. It is 0 before. A subscriber's copy has a
// number of its own; what it shares with the publish is the TextID.
func (e *Envelope) ID() uint64 {
	e.checkValid()
	return e.id
}

// TextID returns the user's own identity, or "".
func (e *Envelope) TextID() string {
	e.checkValid()
	if e.Meta == nil {
		return ""
	}
	return e.Meta.ID
}

// Attempt returns which delivery at this stage it is: 1 for the first. It
// starts anew at each hop and saturates at 65,535.
func (e *Envelope) Attempt() int {
	e.checkValid()
	return int(e.attempt)
}

// notDelivered takes back the attempt that e was waiting for, for its Result.
func (e *Envelope) notDelivered() {
	if e.attempt > 0 {
		e.attempt--
	}
}

// Redelivered reports whether the envelope may have been handled before
// without a settlement: a lease has lapsed at this stage, or it was redriven from the
// dead-letter store, to this stage or an earlier one. A subscriber's copy starts anew, and
// so does what a program publishes again from its Journal.
func (e *Envelope) Redelivered() bool {
	e.checkValid()
	return e.flags&(flagRedelive|flagRedriven) != 0
}

// SetDeadline sets the time after which the envelope need not be handled any
// more: publishing it is refused then, and while it waits it is dropped. The
// zero time, or one from the year 2262 on, removes the deadline. Call it before publishing; in a handler it
// counts from the next hop on. The time that is left does not change when the
// wall clock is set afterwards. If it passes while the process stands still, quick handlers
// may get the envelope all the same, unless the stage has ExactTiming.
//
// A retry, or a [RetryAfter], that would be due after it is dropped at once, and leaves
// no dead letter. A last attempt that fails makes one, also if the deadline has ended it.
func (e *Envelope) SetDeadline(t time.Time) {
	e.checkValid()
	switch sec := t.Unix(); {
	case t.IsZero():
		e.deadline = 0
	case sec >= year2262:
		e.deadline = 0 // beyond what nanoseconds can say, and beyond any wait
	case sec < year1971:
		e.deadline = 1
	default:
		e.deadline = clock.Steady(t)
	}
}

// The Unix seconds between which instants are positive Unix nanoseconds.
const (
	year1971 = 31_536_000
	year2262 = 9_214_646_400
)

// Deadline returns the deadline and whether there is one.
func (e *Envelope) Deadline() (t time.Time, ok bool) {
	e.checkValid()
	if e.deadline == 0 {
		return time.Time{}, false
	}
	return clock.FromSteady(e.deadline), true
}

// Header returns the value of the first header of that name.
func (e *Envelope) Header(name string) (value string, ok bool) {
	e.checkValid()
	for _, h := range e.Headers {
		if h.Name == name {
			return h.Value, true
		}
	}
	return "", false
}

// SetHeader sets the first header of that name or adds it. It never writes to
// an array that another envelope may share.
func (e *Envelope) SetHeader(name, value string) {
	e.checkValid()
	hs := append(make([]Header, 0, len(e.Headers)+1), e.Headers...)
	for i := range hs {
		if hs[i].Name == name {
			hs[i].Value = value
			e.Headers = slices.Clip(hs)
			return
		}
	}
	e.Headers = append(hs, Header{name, value})
}

// Push puts stages before the rest of the slip, in the order given: the first
// one is visited next. They stay for a retry, which would push them once more: push when
// nothing can fail any more.
//
// hot: 0 allocs for a slip that others have got of late, as a rule
func (e *Envelope) Push(stages ...string) {
	e.checkValid()
	e.Slip = e.Slip.push(stages)
}

// Reply sets the value that a waiting Call returns at the end of the
// itinerary. The last one set counts; without a Call, and in a subscriber's copy, it does nothing.
func (e *Envelope) Reply(v any) {
	e.checkValid()
	if e.par != nil && e.par.call != nil {
		e.par.call.reply = v
	}
}

// Rekey sets the key that the envelope has from the next hop on. Until then that is kept in
// a new Meta: replace e.Meta, or give it to other envelopes, before the call and not after it.
//
// hot: 0 allocs for a key that others have got of late, unless the envelope has a Meta
func (e *Envelope) Rekey(key string) {
	e.checkValid()
	if faults.On(faults.RekeyIgnored) {
		return
	}
	var m *Meta // others may have the old one, too
	if e.Meta == nil || e.Meta.empty() {
		if next := e.Slip.known(); next != nil {
			m = next.bus.metaFor(key, e.id)
		}
	}
	if m == nil {
		m = newMeta(key, layout.Hash(key))
		if e.Meta != nil {
			m.ID, m.Sender, m.Class, m.Idempotency, m.Values = e.Meta.ID, e.Meta.Sender, e.Meta.Class, e.Meta.Idempotency, e.Meta.Values
		}
	}
	atomic.StorePointer(e.meta(), unsafe.Pointer(m)) //nolint:forbidigo,gosec // see outline
}

// outline returns a copy with what may be read while a handler has e and may be
// writing to it: no payload, headers, slip or deadline.
func (e *Envelope) outline() Envelope {
	return Envelope{
		Key: e.Key, Meta: (*Meta)(atomic.LoadPointer(e.meta())), //nolint:forbidigo // Rekey writes it
		OnDone: e.OnDone, par: e.par, id: e.id, attempt: e.attempt, flags: e.flags, member: e.member,
	}
}

func (e *Envelope) meta() *unsafe.Pointer { return (*unsafe.Pointer)(unsafe.Pointer(&e.Meta)) } //nolint:gosec // a pointer to a pointer

// takeKey gives the envelope the key that it is to have from this hop on.
func (e *Envelope) takeKey() {
	e.Key, e.Meta = e.Meta.newKey, e.Meta.withoutKey()
}

// withoutKey is what m, which has a new key, has besides; nil is nothing.
func (m *Meta) withoutKey() *Meta {
	if m.empty() {
		return nil
	}
	rest := *m
	rest.newKey, rest.hash = "", 0
	return &rest
}

// nextKey is the key that e has from the next hop on.
func (e *Envelope) nextKey() string {
	if e.rekeyed() {
		return e.Meta.newKey
	}
	return e.Key
}

// rekeyed says whether e gets another key at the next hop.
func (e *Envelope) rekeyed() bool { return e.Meta != nil && e.Meta.hash != 0 }

// empty says whether m has nothing but a new key.
func (m *Meta) empty() bool {
	return m.ID == "" && m.Sender == "" && m.Class == "" && m.Idempotency == "" && m.Values == nil
}

// Clone returns a copy that stays valid after the handler has returned. It has
// its own headers and no completion callback, and is a new envelope when
// published: a Rekey of e does not hold for it. The payload is shared.
func (e *Envelope) Clone() Envelope {
	e.checkValid()
	meta := e.Meta
	if e.rekeyed() {
		meta = meta.withoutKey()
	}
	return Envelope{
		Payload: e.Payload, Key: e.Key, Headers: slices.Clone(e.Headers),
		Slip: e.Slip, Meta: meta, id: e.id, deadline: e.deadline,
		attempt: e.attempt, flags: e.flags &^ (flagCopy | flagRequeued | flagTimed | flagGuarded),
	}
}

// Cloner is implemented by payloads that must not be shared between the
// subscribers of a pub/sub stage: each gets what ClonePayload returns. It is
// called once a subscriber, and may run concurrently with handlers. A panic or a
// runtime.Goexit in it is contained and told to Hooks.Panic; that subscriber then gets the
// payload itself, shared.
type Cloner interface {
	ClonePayload() any
}

// timedFlag says whether e's calls need a look at the clock or a context of
// their own. Values keep it out of the tight loops, too.
func timedFlag(e *Envelope) flags {
	if e.Meta != nil && e.Meta.Values != nil {
		return flagTimed | flagGuarded
	}
	if e.deadline != 0 {
		return flagTimed
	}
	return 0
}

// hop prepares the envelope for the next stage.
func (e *Envelope) hop() {
	e.step()
	e.attempt, e.failures, e.member, e.disp = 0, 0, 0, dispAck
	e.flags = e.flags&keepFlags | flagHopped
	if e.rekeyed() {
		e.takeKey()
	}
}
