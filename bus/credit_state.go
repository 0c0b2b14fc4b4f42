package bus

import (
	"fmt"
	"math"
	"time"
)

// CreditState is a snapshot of a stage's credits. Granted = Spent + Returned + Expired + InHand
// holds at every instant, for each producer and for all together. InHand + Used exceeds Window
// only after the window was lowered, or because of retries, hops and copies that must not wait.
//
// Shards are read one by one. A credit that one shard lends to another during the reading may
// be missing from InHand, Used and Free, or be counted twice. A reading during which some shard
// is without Credit, because the policy changes, is that of a stage without. While a change of the
// shards or the Concurrency deals them out anew, Reserve and an adaptive Window may add up old
// and new shares.
type CreditState struct {
	On     bool   // the stage's full policy is Credit
	Window int    // total number of credits now in effect
	Asked  int    // CreditConfig.Window
	Note   string // why Window differs from Asked, or ""

	InHand int // granted and not spent
	// Used counts the places of envelopes that are queued, delayed, parked or in handlers. A
	// hop that arrived beyond the window has no place.
	Used    int
	Free    int // available to be granted
	Reserve int // the last so many of Free are kept for hops from other stages; it may exceed Free
	Waiting int // producers that wait for credits

	Granted, Spent, Returned, Expired uint64

	// Blocked is the total time that producers have waited. A wait is added here only when it
	// ends; the producer's own figure includes a wait in progress. Blocked saturates at the
	// largest Duration, 292 years; BlockedSeconds is the same total without that limit.
	// Waits for a slow branch of the slip are left out, as in [Producer.Blocked].
	Blocked        time.Duration
	BlockedSeconds float64
	// Target is the queueing time that the window aims at, and Drain is the estimated number of
	// envelopes that the stage handles per second. 0 means unknown.
	Target time.Duration
	Drain  float64

	// Producers describes each producer. In sharded mode a producer has one entry for each
	// shard on which it has asked for credits.
	Producers []ProducerCredit
}

// ProducerCredit is a snapshot of one producer's credits.
type ProducerCredit struct {
	Plain   bool   // stands for the publishes of one class that use no Producer
	Class   string // "" without classes
	Weight  int
	InHand  int
	Waiting bool
	Blocked time.Duration

	Granted, Spent, Returned, Expired uint64
}

// ReadCredit writes a snapshot of the stage's credits to dst. It reuses dst's memory, and
// allocates nothing if that is large enough, unless there is a Note.
func (s *Stage) ReadCredit(dst *CreditState) {
	if dst == nil {
		return
	}
	*dst = CreditState{Producers: dst.Producers[:0]}
	if s.parts() != nil {
		s.readCreditOfParts(dst)
		return
	}
	s.readOwnCredit(dst)
}

// readOwnCredit is ReadCredit of a stage without parts, which appends to dst.Producers.
func (s *Stage) readOwnCredit(dst *CreditState) {
	s.mu.Lock()
	defer s.unlockAndStart()
	m := &s.mu
	d := m.desk
	if d == nil {
		return
	}
	s.helpLocked()
	d.tellLocked()
	now := s.bus.clock.Now()
	for _, a := range d.accounts {
		dst.Producers = append(dst.Producers, a.readLocked(now))
	}
	c := d.ledger.Counts()
	dst.On, dst.Window, dst.Asked, dst.Reserve = true, d.window, m.cfg.Credit.Window, int(m.shut-s.beyond.Load())
	dst.Granted, dst.Spent, dst.Returned, dst.Expired, dst.InHand = c.Granted, c.Spent, c.Returned, c.Expired, c.Outstanding
	free := int(s.free.Load())
	if !s.bus.over.Load() { // what was abandoned gives no place back
		dst.Used = max(0, s.capacityNow()-free-c.Outstanding) // a sibling may be borrowing at this moment
	}
	dst.Free = max(0, free-int(s.beyond.Load()))
	dst.Waiting = m.waiters.Len()
	blocked := d.blocked + float64(d.waited)
	dst.Blocked, dst.BlockedSeconds = math.MaxInt64, blocked/float64(time.Second)
	if blocked < math.MaxInt64 {
		dst.Blocked = time.Duration(blocked)
	}
	if !s.pooledLocked() || s.leads() {
		state := s.sizerLocked().state()
		dst.Target, dst.Drain = state.Target, state.Rate
	}
	dst.Note = s.clampNoteLocked()
}

// clampNoteLocked says why the window is smaller than what was asked for.
func (s *Stage) clampNoteLocked() string {
	c := &s.mu.cfg
	if s.parts() != nil {
		if c.Full != Credit || c.Credit.Window <= c.Capacity {
			return ""
		}
	} else if d := s.mu.desk; d == nil || !d.clamped {
		return ""
	}
	return fmt.Sprintf("a window of %d was asked for; it ends at the capacity of %d", s.mu.cfg.Credit.Window, s.mu.cfg.Capacity)
}

// tellClamped tells the hook and the log that the window ends at the capacity.
func (s *Stage) tellClamped() {
	note := s.clampNote()
	if note != "" {
		s.bus.fireState(StateInfo{Stage: s.name, State: stateClamped, Why: note})
	}
}

// readLocked books what the lane has spent, so that the counts are exact.
func (a *account) readLocked(now int64) ProducerCredit {
	a.bookOpenLocked()
	c := a.led.Counts()
	p := ProducerCredit{
		Plain: a.plain, Weight: max(1, a.weight), InHand: c.Outstanding, Waiting: a.turns.Len() > 0, Blocked: a.waits.at(now),
		Granted: c.Granted, Spent: c.Spent, Returned: c.Returned, Expired: c.Expired,
	}
	if cl := a.stage.mu.cfg.Classes; len(cl) > 0 {
		p.Class = cl[a.class].Name
	}
	return p
}
