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

// Meta holds an envelope's rarely used properties. Envelopes may share one Meta, and a publish
// does not copy it. The bus never changes it, and after the publish neither the publisher nor a
// handler may: give the envelope a new Meta instead.
type Meta struct {
	// ID is your own identifier for the envelope, in addition to the number that the bus
	// assigns.
	ID string
	// Sender names the publisher. Under overload the default shedder gives each sender an equal
	// share. Work without a sender has no share, so name all senders of a stage or none.
	Sender string
	// Class names a priority class of the stage. Empty, or a name that a stage
	// does not know, means its last class.
	Class string
	// Idempotency is the key by which a stage with a DedupWindow recognises duplicates.
	Idempotency string
	// Values, if set, answers the handler context's Value for keys that the bus
	// does not know; set it to a context's Value method to pass its values on.
	//
	// It keeps that context in memory, and a handler's context keeps the Values of its envelope.
	// So a handler that publishes its own successor again and again must pass on Meta.Values,
	// not its context's Value method: that would keep the contexts of all earlier rounds.
	Values func(key any) any

	newKey string // for the next hop
	hash   uint64 // of newKey; 0 is none
}

// Envelope is one unit of work. The caller fills the exported fields and publishes it. The bus
// copies it, so the caller may reuse it at once, but must not write to its Meta or to the
// elements of its Headers, which the copy shares. Strings are not copied either, and may be kept
// after the envelope has ended: use strings.Clone on one that points into a buffer which is
// reused, as those of some HTTP servers do.
//
// A handler gets the bus's own copy, which is valid only until the handler returns. Use Clone
// to keep it or to publish it elsewhere. If it is published without Clone, OnDone goes along
// and is called for both envelopes, and a Rekey applies to both. A handler's changes to Payload,
// Headers and Slip travel on to the next stage, and remain for a retry.
//
// A handler must not write:
//
//   - Key, or order by key is lost. Use Rekey.
//   - OnDone, or the Result may never be delivered.
//   - The whole envelope (*e = ...). The bus restores it when the handler returns, and makes it
//     a dead letter that says so.
//
// A normal build does not catch every such overwrite. An overwritten envelope that is abandoned
// before its handler returns gets no Result. And on a stage's fastest path, an envelope that
// has no OnDone, Call or Journal and is not a subscriber's copy may travel on as what was
// written, Slip included. If that was another envelope of the bus, rather than a Clone, that
// envelope ends twice, which can hang or crash the bus.
//
// With the race detector or the build tag invariants, an envelope from a handler, a [Batch],
// the [Journal] or the drop hook is poisoned once it is no longer valid: its Payload says so,
// and calling its methods or publishing it panics.
type Envelope struct {
	// Payload is the work. A pointer costs nothing; another value is boxed once.
	Payload any
	// Key groups envelopes that must be handled one at a time and in order. It has that effect
	// in a stage with Order ByKey, and in sharded mode unless the stage has Pull or Spread.
	// In sharded mode the statistics keep up to 16 keys per stage and shard, so use
	// strings.Clone on a key that is cut from a large string.
	Key string
	// Headers travel with the envelope. The elements are not copied, so after the publish
	// neither the publisher nor a handler may write to them. SetHeader and append are safe in a
	// handler. But a handler that shortens Headers must clip them, as in e.Headers[:n:n], or
	// an append, even in a later stage, overwrites a header that other envelopes share.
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
	// Meta holds rarely used properties; nil is valid. It is not copied, so it must not be
	// written to after the publish.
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

// ID returns the number that the bus assigned when the envelope was published, or 0 before
// that. It is unique for the life of the bus and never 0. A subscriber's copy has its own
// number, but the same TextID as the original.
func (e *Envelope) ID() uint64 {
	e.checkValid()
	return e.id
}

// TextID returns Meta.ID, or "" if there is none.
func (e *Envelope) TextID() string {
	e.checkValid()
	if e.Meta == nil {
		return ""
	}
	return e.Meta.ID
}

// Attempt returns the number of this delivery at the current stage, starting at 1. It starts
// again after each hop, and saturates at 65,535.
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

// Redelivered reports whether the envelope may have been handled before without being settled:
// a lease has expired at this stage, or the envelope was redriven from the dead-letter store to
// this stage or an earlier one. A subscriber's copy does not inherit this mark, nor does an
// envelope that a program publishes again from its Journal.
func (e *Envelope) Redelivered() bool {
	e.checkValid()
	return e.flags&(flagRedelive|flagRedriven) != 0
}

// SetDeadline sets the time after which the envelope no longer needs to be handled. After that
// time a publish of it is refused. If it is still queued, it is dropped when its turn comes, and
// keeps its place until then. The zero time, or one in the year 2262 or later, removes the
// deadline. Call it before publishing; in a handler it takes effect from the next hop on, and
// only if that call returns nil: unlike other changes, it does not remain for a retry.
//
// Setting the wall clock afterwards does not change the remaining time. If the deadline passes
// while the process is paused, fast handlers may still get the envelope, unless the stage has
// ExactTiming.
//
// If a retry or a [RetryAfter] would be due after the deadline, the envelope is dropped at once
// and leaves no dead letter. A last attempt that fails does make a dead letter, even if it
// failed because of the deadline.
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

// Push inserts stages at the front of the slip; the first one given is visited next. They
// remain if the envelope is retried, and the retry would push them again. So push only when
// nothing can fail any more.
//
// hot: 0 allocs for a slip that others have had recently, as a rule
func (e *Envelope) Push(stages ...string) {
	e.checkValid()
	e.Slip = e.Slip.push(stages)
}

// Reply sets the value that a waiting Call returns at the end of the itinerary. The last value
// set wins. Reply does nothing without a Call, or in a subscriber's copy.
func (e *Envelope) Reply(v any) {
	e.checkValid()
	if e.par != nil && e.par.call != nil {
		e.par.call.reply = v
	}
}

// Rekey sets the key that the envelope has from the next hop on. Until then the new key is
// stored in a new Meta. So if you replace e.Meta or give it to other envelopes, do that before
// calling Rekey, not after.
//
// hot: 0 allocs for a key that others have had recently, unless the envelope has a Meta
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

// Clone returns a copy that stays valid after the handler has returned. The copy has its own
// headers and no OnDone, and shares the payload. When published it is a new envelope, and a
// Rekey of e does not apply to it.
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

// Cloner is implemented by payloads that must not be shared between the subscribers of a topic.
// ClonePayload is called once per subscriber, which gets the result, and may run concurrently
// with handlers. If it panics or calls runtime.Goexit, the bus recovers and reports that to
// Hooks.Panic, and that subscriber gets the original, shared payload.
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
