package bus_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/reason"
)

// item is what a mix knows of one envelope that it has published.
type item struct {
	books *books
	n     int
	way   string // who published it, one after the other; "" is anybody
	to    string // the stage that it was published to

	mu     sync.Mutex
	asked  bool // the publish has answered
	taken  bool // with nil
	ends   []bus.Result
	causes [reason.Count]bool // of ends that a handler or the envelope itself has given reason for
	root   *piece
}

// piece is the payload: of the envelope itself, or of one of its copies.
type piece struct {
	*item
	copy   bool
	copies []*piece // of what a topic has copied

	// Guarded by item.mu.
	want   string // the next stage at which it is to be handled; end when there is none
	holder *call  // the delivery that has it; nil is none
	calls  int
	path   string // the ordered stages behind it
	lead   int    // the topics that it was published to first
	loose  bool   // it may have been overtaken
	passed bool   // by those of other keys, possibly
	wild   bool   // it came back from the store of dead letters
}

const (
	anywhere = "?"
	atEnd    = "-"
)

// odd is a payload that a stage for pieces does not accept.
type odd struct{ *piece }

func (p *piece) ClonePayload() any { return p.clone() }
func (o odd) ClonePayload() any    { return odd{o.clone()} }

func (p *piece) clone() *piece {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := &piece{item: p.item, copy: true, want: anywhere, loose: p.copy || p.lead != 1 || p.calls > 0, path: "a copy of " + p.to, wild: p.wild, calls: p.calls}
	c.passed = p.books.scatters[p.to]
	p.copies = append(p.copies, c)
	return c
}

func pieceOf(payload any) *piece {
	switch p := payload.(type) {
	case *piece:
		return p
	case odd:
		return p.piece
	}
	return nil
}

// books are what a mix has seen.
type books struct {
	mu       sync.Mutex
	items    []*item
	refused  [reason.Count]int
	faults   []string
	last     map[string]int // by stage, way and key: the latest that was started
	inside   map[string]int // by stage and key: how many are in handlers
	canceled map[uint64]bool
	topics   map[string]bool
	scatters map[string]bool // topics that keep the order of each key only
	ending   bool            // the bus has been told to cut: ends and handlers cross
}

func newBooks() *books {
	return &books{
		last: map[string]int{}, inside: map[string]int{}, canceled: map[uint64]bool{},
		topics: map[string]bool{}, scatters: map[string]bool{},
	}
}

func (b *books) faultf(format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.faults) < 20 {
		b.faults = append(b.faults, fmt.Sprintf(format, args...))
	}
}

// item makes the books of a new envelope for the stage and what follows.
func (b *books) item(way, to string, slip []string) *item {
	it := &item{books: b, way: way, to: to}
	it.root = &piece{item: it}
	it.root.aimLocked(b, append([]string{to}, slip...))
	b.mu.Lock()
	defer b.mu.Unlock()
	it.n = len(b.items)
	b.items = append(b.items, it)
	return it
}

// aimLocked notes where p is to be handled next. Topics only copy it.
func (p *piece) aimLocked(b *books, rest []string) {
	for len(rest) > 0 && b.topics[rest[0]] {
		if rest = rest[1:]; p.calls == 0 {
			p.lead++
		}
		p.loose = true // it travels on when all copies have ended
	}
	p.want = atEnd
	if len(rest) > 0 {
		p.want = rest[0]
	}
}

func (it *item) String() string {
	return fmt.Sprintf("item %d by %q, taken %v, ends %+v, want %s, calls %d, copies %d", it.n, it.way, it.taken, it.ends, it.root.want, it.root.calls, len(it.root.copies))
}

// verdict books what the publish has answered.
func (it *item) verdict(err error) {
	if err != nil { // first: the books are compared as soon as all have answered
		it.books.refuse(err)
	}
	it.mu.Lock()
	it.asked, it.taken = true, err == nil
	it.mu.Unlock()
}

func (b *books) refuse(err error) {
	why := refusedFor(err)
	if why == reason.None {
		b.faultf("an error without reason: %v", err)
		return
	}
	b.mu.Lock()
	b.refused[why]++
	b.mu.Unlock()
}

func refusedFor(err error) reason.Reason {
	if r, ok := errors.AsType[*bus.RejectedError](err); ok {
		return r.Reason
	}
	return reason.None
}

// done is the callback of the envelope.
func (it *item) done(r bus.Result) {
	it.mu.Lock()
	defer it.mu.Unlock()
	it.ends = append(it.ends, r)
}

func (it *item) because(why ...reason.Reason) {
	it.mu.Lock()
	defer it.mu.Unlock()
	for _, r := range why {
		it.causes[r] = true
	}
}

// call is one delivery of a piece.
type call struct {
	p    *piece
	st   *mixStage
	id   int    // 0: the books do not follow it
	turn int    // how often the piece was handled before
	keep string // the key that is held meanwhile
	held bool
}

// begin books that st has been given e.
func (b *books) begin(st *mixStage, e *bus.Envelope) *call {
	p := pieceOf(e.Payload)
	c := &call{p: p, st: st}
	c.hold(e.Key)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls++
	c.turn = p.calls
	if _, letter := e.Header(bus.HeaderLetterStage); letter || p.wild {
		return c // a new envelope with an old payload
	}
	attempt := e.Attempt()
	if st.lapses && (len(p.ends) > 0 || (p.want != st.name && p.want != anywhere)) {
		return c // its lease has lapsed before the consumer came to it
	}
	c.id = p.calls
	switch {
	case len(p.ends) > 0 && !b.cutting():
		b.faultf("%v: handled by %s after its end", p.item, st.name)
	case p.asked && !p.taken:
		b.faultf("%v: handled by %s although it was refused", p.item, st.name)
	case p.want != st.name && p.want != anywhere:
		b.faultf("%v: comes to %s, attempt %d", p.item, st.name, attempt)
	case p.holder != nil && !st.lapses:
		b.faultf("%v: comes to %s, attempt %d, while in a call of %s (lapses: %v)", p.item, st.name, attempt, p.holder.st.name, p.holder.st.lapses)
	}
	p.holder = c
	p.want = st.name
	if attempt > 1 {
		p.loose = p.loose || !st.explicit()
		return c
	}
	b.inOrder(p, st, e.Key)
	return c
}

// inOrder checks that p is not overtaken by what its publisher has sent before.
func (b *books) inOrder(p *piece, st *mixStage, key string) {
	p.passed = p.passed || st.order != bus.InOrder
	if p.way == "" || p.loose || !st.explicit() || st.lapses || (st.sharded && key == "" && p.path != "" && p.passed) {
		p.loose = true
		return
	}
	b.notOvertaken(p, st, key)
	if !p.passed {
		b.notOvertaken(p, st, "of any name")
	}
}

func (b *books) notOvertaken(p *piece, st *mixStage, key string) {
	at := fmt.Sprintf("%s after %q by %s key %s", st.name, p.path, p.way, key)
	b.mu.Lock()
	last, seen := b.last[at]
	b.last[at] = p.n
	b.mu.Unlock()
	if seen && last > p.n {
		b.faultf("%s: %d comes after %d", at, p.n, last)
	}
}

// hold books a key as being handled, which in some stages only one may be.
func (c *call) hold(key string) {
	if !c.st.alone(key) {
		return
	}
	if c.st.order == bus.InOrder {
		key = ""
	}
	c.keep, c.held = c.st.name+" "+key, true
	b := c.p.books
	b.mu.Lock()
	b.inside[c.keep]++
	n := b.inside[c.keep]
	b.mu.Unlock()
	if n > 1 {
		b.faultf("%s: %d of key %q at once", c.st.name, n, key)
	}
}

// end books what came of the call; with ack the piece goes on over rest.
func (c *call) end(ack bool, rest []string) {
	c.release()
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	c.endLocked(ack, rest)
}

func (c *call) release() {
	if !c.held {
		return
	}
	c.held = false
	b := c.p.books
	b.mu.Lock()
	defer b.mu.Unlock()
	b.inside[c.keep]--
}

func (c *call) endLocked(ack bool, rest []string) {
	p := c.p
	if c.id == 0 {
		return
	}
	if p.holder == c || (ack && p.holder != nil && p.holder.st == c.st && c.st.lapses) { // who came to a lapsed lease later does not have it
		p.holder = nil
	}
	if ack {
		p.path += ">" + c.st.name
		p.aimLocked(p.books, rest)
	}
}

func (b *books) cutting() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.ending
}

// done says whether the piece, and all copies of it, have been handled to the end.
func (p *piece) handled() bool {
	if p.want != atEnd && (p.want != anywhere || len(p.copies) == 0) {
		return false
	}
	return !slices.ContainsFunc(p.copies, func(c *piece) bool { return !c.handled() })
}

// answered says whether all publishes have returned, and all callbacks have noted their ends.
func (b *books) answered() bool {
	b.mu.Lock()
	items := b.items
	b.mu.Unlock()
	return !slices.ContainsFunc(items, func(it *item) bool {
		it.mu.Lock()
		defer it.mu.Unlock()
		return !it.asked || (it.taken && len(it.ends) == 0)
	})
}

// check looks for envelopes that were lost, doubled, or ended for no reason.
func (b *books) check(m *mix) {
	for _, it := range b.items {
		it.mu.Lock()
		switch {
		case !it.asked && b.cutting(): // a handler that was cut off is still at it
		case !it.asked:
			b.faultf("%v: its publish has not answered", it)
		case it.taken && len(it.ends) != 1, !it.taken && len(it.ends) != 0:
			b.faultf("%v: %d ends", it, len(it.ends))
		case it.taken:
			b.checkEnd(m, it, &it.ends[0])
		}
		it.mu.Unlock()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.faults) > 0 {
		m.fail(strings.Join(b.faults, "\n"))
	}
}

func (b *books) checkEnd(m *mix, it *item, r *bus.Result) {
	if r.End == bus.Completed {
		if !it.root.wild && !it.root.handled() {
			b.faultf("%v: completed, but not handled to its end", it)
		}
		return
	}
	if r.Reason == reason.Canceled && !b.canceled[r.ID] && len(it.root.copies) == 0 {
		b.faultf("%v: nobody has cancelled it", it)
	}
	if !it.causes[r.Reason] && !m.explains(r.Reason) {
		b.faultf("%v: no cause is known", it)
	}
}
