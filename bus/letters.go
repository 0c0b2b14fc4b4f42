package bus

import (
	"errors"
	"iter"
	"math"
	"reflect"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/internal/shrink"
	"github.com/sedabus/seda/internal/timer"
	"github.com/sedabus/seda/reason"
)

// Letter is a dead letter: an envelope that was given up.
type Letter struct {
	ID       uint64
	Seq      uint64 // position in the store; higher than that of every earlier letter
	TextID   string
	Stage    string // where a redrive resumes
	From     string // the stage that it came from, if a hop failed
	Reason   reason.Reason
	Error    string // the handler's last error
	Attempts int    // deliveries at the stage that gave it up; 1 (unknown) after a hop timeout
	// First is when it entered Stage, or From if that is set. For a publish for later it is when
	// it became due, and after a hop timeout when it was parked.
	First    time.Time
	Last     time.Time // when it was given up
	Slip     []string  // the stages after Stage
	Redrives int
	Envelope Envelope // as it was; the payload is shared
}

// letterCause is why an envelope becomes a dead letter.
type letterCause struct {
	why   reason.Reason
	stage string // where to resume
	from  string
	err   error
}

// toLetter ends e at s as a dead letter. No lock is held.
func (s *Stage) toLetter(e *Envelope, c letterCause) {
	b := s.bus
	s.mu.Lock()
	s.mu.telling++
	to := s.mu.cfg.DeadLetterTo
	s.mu.Unlock()
	l := s.newLetter(e, c)
	sent := ""
	if to != "" && s.sendLetter(to, &l) {
		sent = to
	}
	if b.cfg.Journal != nil { // before it can be redriven
		s.journalLetter(e, c)
	}
	if sent == "" && !faults.On(faults.LetterLost) {
		b.letters.add(l)
	}
	s.mu.Lock()
	if b.tellsOfEnds() { // the caller may have more in hand, which waits for that, too
		defer s.telling(-1)
	} else {
		s.mu.telling--
	}
	s.endLocked(e, DeadLettered, c.why)
	s.unlockAndStart()
	if b.cfg.Hooks.DeadLetter != nil {
		b.fireLetter(LetterInfo{Stage: c.stage, Reason: c.why, ID: e.id, TextID: e.TextID(), Err: c.err, To: sent})
	}
	b.finish(e, Result{End: DeadLettered, Reason: c.why, Stage: s.name, Err: c.err})
	if faults.On(faults.ResultTwice) {
		b.finish(e, Result{End: DeadLettered, Reason: c.why, Stage: s.name, Err: c.err})
	}
	b.told()
}

func (s *Stage) newLetter(e *Envelope, c letterCause) Letter {
	now := s.bus.clock.Now()
	l := Letter{
		ID: e.id, TextID: e.TextID(), Stage: c.stage, From: c.from, Reason: c.why,
		Attempts: int(e.attempt), First: s.bus.clock.Date(e.entered), Last: s.bus.clock.Date(now),
		Slip: e.Slip.Stages(), Redrives: int(e.redrives), Envelope: e.Clone(),
	}
	if c.err != nil {
		l.Error = s.textOf(c.err)
	}
	l.Envelope.Meta = e.Meta // a new key stays for a redrive, as for a retry
	return l
}

// refusesLetter is refusesHop for a dead-letter stage. Its shedder is asked aside, since a letter,
// and those behind it, must come to their end even if the policy does not return.
func (s *Stage) refusesLetter(e *Envelope) bool {
	if gates(s.gates.Load())&gateShedInside == 0 {
		return s.refusesHop(e) != reason.None
	}
	refused, v := true, *e
	aside(func() { s.bus.contain("shedder", s.name, v.id, func() { refused = s.refusesHop(&v) != reason.None }) })
	return refused
}

// sendLetter enters l into a dead-letter stage as a new envelope without a
// slip, and reports whether there was room: it never waits.
func (s *Stage) sendLetter(name string, l *Letter) bool {
	to := s.bus.lookup(name).partOf(&l.Envelope)
	e := l.Envelope.Clone()
	e.deadline = 0
	if !faults.On(faults.LetterKeepsSlip) {
		e.Slip = Slip{}
	}
	if to == nil || to.refusesLetter(&e) {
		return false
	}
	l.writeTo(&e)
	to.mu.Lock()
	if to.mu.closed || (!to.takeAnyLocked() && !to.takeBeyondWindowLocked()) {
		to.unlockAndStart()
		return false
	}
	e.id = 0
	e.forgetDeliveries(flagLetter)
	if err := to.recordAcceptLocked(&e, 0); err != nil {
		to.unlockAndStart()
		if !errors.Is(err, ErrClosed) {
			s.bus.journalFailed(to.name, 1, err)
		}
		return false
	}
	to.mu.count.letters++
	to.sourceLocked(s, EdgeLetter, 1)
	to.mu.forced = e.id
	to.admitWithLocked(&e, flagLetter)
	to.mu.forced = 0
	to.unlockAndStart()
	return true
}

// Letters is the bus's bounded store of dead letters. All methods are safe for
// concurrent use.
type Letters struct {
	bus *Bus
	mu  struct {
		sync.Mutex
		bounds  LetterBounds
		list    []*storedLetter // oldest first; nil where one was taken out
		head    int
		n       int   // not those that are away,
		bytes   int64 // which no bound evicts: their stage may have them already
		away    int
		byID    map[uint64]*storedLetter
		peak    shrink.Peak // of byID
		added   uint64
		evicted uint64
		purged  uint64
		aging   *timer.Item[task] // that looks at the oldest; nil is none
	}
}

type storedLetter struct {
	Letter
	size int64
	at   int64 // bus clock
	gone bool
	away bool // being redriven: taken out, or left, when its stage has answered
}

func (ls *Letters) init(b *Bus, bounds LetterBounds) {
	ls.bus = b
	ls.mu.bounds = bounds.countable()
	ls.mu.byID = map[uint64]*storedLetter{}
}

// countable returns b so that the bytes of a full store and of one more letter do not overflow.
func (b LetterBounds) countable() LetterBounds {
	b.MaxBytes = min(b.MaxBytes, math.MaxInt64/2)
	return b
}

// Letters returns the store of dead letters.
func (b *Bus) Letters() *Letters { return &b.letters }

// ownTexts gives l, whose headers nobody shares, copies of its texts. They count by their length,
// and may be cut from something large.
func (l *Letter) ownTexts() {
	e := &l.Envelope
	l.Error, e.Key = strings.Clone(l.Error), strings.Clone(e.Key)
	for i, h := range e.Headers {
		e.Headers[i] = Header{strings.Clone(h.Name), strings.Clone(h.Value)}
	}
	if e.Meta == nil {
		return
	}
	m := *e.Meta
	for _, text := range [...]*string{&m.ID, &m.Sender, &m.Class, &m.Idempotency, &m.newKey} {
		*text = strings.Clone(*text)
	}
	e.Meta, l.TextID = &m, m.ID
}

func (ls *Letters) add(l Letter) {
	l.ownTexts()
	st := &storedLetter{Letter: l, size: ls.sizeOf(&l), at: ls.bus.clock.Now()}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if old := ls.mu.byID[l.ID]; old != nil {
		ls.removeLocked(old) // it was redriven with its id and failed again
	}
	ls.mu.added++
	if st.size > ls.mu.bounds.MaxBytes { // it would evict all others, and then itself
		ls.mu.evicted++
		return
	}
	ls.mu.n++
	st.Seq = ls.mu.added
	ls.mu.list = append(ls.mu.list, st)
	ls.mu.byID[l.ID] = st
	ls.mu.bytes += st.size
	ls.trimLocked(st.at)
}

// trimLocked evicts the oldest letters until the bounds hold.
func (ls *Letters) trimLocked(now int64) {
	b := ls.mu.bounds
	for b.MaxAge > 0 && ls.mu.n > 0 && now-ls.firstAtHomeLocked().at >= int64(b.MaxAge) {
		ls.evictLocked(ls.firstAtHomeLocked())
	}
	for ls.mu.n > b.MaxCount || ls.mu.bytes > b.MaxBytes {
		ls.evictLocked(ls.firstAtHomeLocked())
	}
	if b.MaxAge > 0 && ls.mu.n > 0 && ls.mu.aging == nil {
		ls.mu.aging = ls.bus.timers.push(ls.firstAtHomeLocked().at+int64(b.MaxAge), (*letterAging)(ls))
	}
}

func (ls *Letters) evictLocked(st *storedLetter) {
	ls.removeLocked(st)
	ls.mu.evicted++
}

// letterAging evicts letters that have become too old.
type letterAging Letters

func (a *letterAging) fire(now int64) {
	ls := (*Letters)(a)
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.retrimLocked(now)
}

// retrimLocked is trimLocked that sets the timer anew.
func (ls *Letters) retrimLocked(now int64) {
	ls.bus.timers.remove(ls.mu.aging)
	ls.mu.aging = nil
	ls.trimLocked(now)
}

func (ls *Letters) firstLocked() *storedLetter {
	for ls.mu.list[ls.mu.head].gone {
		ls.mu.list[ls.mu.head] = nil
		ls.mu.head++
	}
	return ls.mu.list[ls.mu.head]
}

// firstAtHomeLocked is the oldest letter that is not away. There must be one.
func (ls *Letters) firstAtHomeLocked() *storedLetter {
	first := ls.firstLocked()
	for i := ls.mu.head + 1; first.gone || first.away; i++ {
		first = ls.mu.list[i]
	}
	return first
}

// setAwayLocked says whether st is being redriven. Its envelope may fail again before
// that has ended, and must not evict another letter then.
func (ls *Letters) setAwayLocked(st *storedLetter, away bool) {
	if st.away == away {
		return
	}
	d := -1
	if st.away = away; away {
		d = 1
	}
	ls.mu.away += d
	ls.mu.n -= d
	ls.mu.bytes -= int64(d) * st.size
}

func (ls *Letters) removeLocked(st *storedLetter) {
	ls.setAwayLocked(st, false)
	st.gone = true
	st.Letter = Letter{ID: st.ID, Seq: st.Seq} // its place in the list stays for a while
	shrink.Delete(&ls.mu.byID, st.ID, &ls.mu.peak)
	ls.mu.n--
	ls.mu.bytes -= st.size
	ls.compactLocked()
}

// compactLocked drops the places of letters that are gone once they are the
// larger part.
func (ls *Letters) compactLocked() {
	if len(ls.mu.list) < 64 || ls.mu.n+ls.mu.away > len(ls.mu.list)/2 {
		return
	}
	kept := make([]*storedLetter, 0, ls.mu.n)
	for _, st := range ls.mu.list {
		if st != nil && !st.gone {
			kept = append(kept, st)
		}
	}
	ls.mu.list, ls.mu.head = kept, 0
}

// sizeOf estimates a letter's memory: the payload's if it is bytes, a string
// or says so itself, else a flat figure.
func (ls *Letters) sizeOf(l *Letter) int64 {
	const flat = 512
	n := flat + len(l.Error) + len(l.Envelope.Key) + len(l.TextID)
	if m := l.Envelope.Meta; m != nil {
		n += len(m.Sender) + len(m.Class) + len(m.Idempotency) + len(m.newKey)
	}
	for _, h := range l.Envelope.Headers {
		n += len(h.Name) + len(h.Value) + 32
	}
	for _, s := range l.Slip {
		n += len(s) + 16
	}
	if p, ok := l.Envelope.Payload.(interface{ Size() int }); ok {
		// Aside, since a letter must come to its end even if Size does not return.
		aside(func() { ls.bus.contain("size", l.Stage, l.ID, func() { n += min(max(0, p.Size()), math.MaxInt-n) }) })
		return int64(n)
	}
	if v := reflect.ValueOf(l.Envelope.Payload); v.Kind() == reflect.String || (v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8) {
		n += v.Len() // also of a named type, such as json.RawMessage
	}
	return int64(n)
}

// LetterFilter selects dead letters; zero fields match everything.
type LetterFilter struct {
	ID     uint64 // only the letter with this id
	Stage  string
	Reason reason.Reason
	// Text must be contained in the error text. U+FFFD also matches a byte that is not valid
	// UTF-8.
	Text string
	// Exact requires Text to equal the whole error text, even if Text is empty.
	Exact bool
	// After selects letters with a higher Seq, for paging. The letter with this Seq need not
	// exist any more.
	After uint64
	// Through selects letters up to and including this Seq, which need not exist either. Use it
	// to spare letters that arrived after you looked.
	Through uint64
	// Limit is the maximum number of letters. 0 selects all, and a negative value none.
	Limit int
}

func (f *LetterFilter) matches(l *Letter) bool {
	return (f.ID == 0 || f.ID == l.ID) && (f.Stage == "" || f.Stage == l.Stage) && (f.Reason == reason.None || f.Reason == l.Reason) &&
		f.matchesText(l.Error)
}

// matchesText also takes an error as JSON lists it, with U+FFFD for each byte that is not UTF-8.
func (f *LetterFilter) matchesText(text string) bool {
	is := func(s string) bool { return f.Text == s || (!f.Exact && strings.Contains(s, f.Text)) }
	return is(text) || strings.Contains(f.Text, "\uFFFD") && is(string([]rune(text)))
}

// List returns the letters that match, oldest first.
func (ls *Letters) List(f LetterFilter) []Letter {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	var out []Letter
	for st := range ls.selectLocked(f) {
		out = append(out, st.copy())
	}
	return out
}

func (st *storedLetter) copy() Letter {
	l := st.Letter
	l.Slip = slices.Clone(l.Slip)
	l.Envelope.Headers = slices.Clone(l.Envelope.Headers)
	return l
}

// selectLocked yields the letters that match, oldest first. The store must not be changed meanwhile.
func (ls *Letters) selectLocked(f LetterFilter) iter.Seq[*storedLetter] {
	return func(yield func(*storedLetter) bool) {
		if f.Limit < 0 {
			return
		}
		ls.trimLocked(ls.bus.clock.Now())
		list, n := ls.candidatesLocked(f.ID), 0
		first := sort.Search(len(list), func(i int) bool { return list[i].Seq > f.After })
		for _, st := range list[first:] {
			if f.Through != 0 && st.Seq > f.Through {
				return
			}
			if st.gone || st.away || !f.matches(&st.Letter) {
				continue
			}
			if n++; !yield(st) || n == f.Limit {
				return
			}
		}
	}
}

// candidatesLocked returns the letters that a filter with that id has to look at. No letter has the id 0.
func (ls *Letters) candidatesLocked(id uint64) []*storedLetter {
	if id == 0 && ls.mu.n > 0 {
		ls.firstLocked() // or who takes them out in lots would pass all earlier ones each time
		return ls.mu.list[ls.mu.head:]
	}
	if st := ls.mu.byID[id]; st != nil {
		return []*storedLetter{st}
	}
	return nil
}

// Get returns the letter of that id.
func (ls *Letters) Get(id uint64) (Letter, bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.trimLocked(ls.bus.clock.Now())
	st := ls.mu.byID[id]
	if st == nil {
		return Letter{}, false
	}
	return st.copy(), true
}

// Purge removes the letters that match and returns how many. Like List, it passes over a letter
// that a Redrive is publishing at that moment, which stays in the store if its stage refuses it.
func (ls *Letters) Purge(f LetterFilter) int {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	chosen := slices.Collect(ls.selectLocked(f))
	for _, st := range chosen {
		ls.removeLocked(st)
	}
	ls.mu.purged += uint64(len(chosen))
	return len(chosen)
}

// LetterStats describes the store.
type LetterStats struct {
	Count   int
	Bytes   int64
	Oldest  time.Duration // age of the oldest letter
	Added   uint64        // letters stored so far, which is the Seq of the latest
	Evicted uint64        // of Added: evicted by a bound
	Purged  uint64        // of Added: purged
}

// Stats returns the store's size and counts.
func (ls *Letters) Stats() LetterStats {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	now := ls.bus.clock.Now()
	ls.trimLocked(now)
	st := LetterStats{Count: ls.mu.n, Bytes: ls.mu.bytes, Added: ls.mu.added, Evicted: ls.mu.evicted, Purged: ls.mu.purged}
	if ls.mu.n > 0 {
		st.Oldest = time.Duration(now - ls.firstAtHomeLocked().at)
	}
	return st
}

func (ls *Letters) setBounds(b LetterBounds) {
	b = b.countable()
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if b.MaxBytes < ls.mu.bounds.MaxBytes {
		for _, st := range ls.mu.list[ls.mu.head:] { // a compaction makes another list
			if !st.gone && !st.away && st.size > b.MaxBytes { // as in add
				ls.evictLocked(st)
			}
		}
	}
	ls.mu.bounds = b
	ls.retrimLocked(ls.bus.clock.Now())
}
