package bus

import (
	"cmp"
	"sync/atomic"
	"time"
)

// shortfall is the time of handlers that a stage has gone without under MaxHandlers. Whenever it runs out of work for a moment
// a slow stage takes its permits, and gives them back a call later. What comes meanwhile is no overload, and has to be
// allowed to wait. It is a mean, so that an overloaded stage, which seldom loses a permit, keeps a short queue.
// The lock of the bus's permits orders the writes.
type shortfall struct {
	time  atomic.Int64
	until atomic.Int64          // bus clock
	by    atomic.Pointer[Stage] // that had the permits
	told  uint64                // a number for the last claim that has counted
}

const (
	shortfallSpan = 8 // over how many calls of each slow handler the mean moves
	shortfallPeak = 4 // how many times the mean there is room for
)

// noteShortfallLocked tells the stages in line what they lacked of an even part during the claim of s that is over.
func (s *Stage) noteShortfallLocked(now int64) {
	p, by, call := &s.bus.permits, cmp.Or(s.whole, s), int64(min(s.mu.pace.mean, s.bus.cfg.Stall))
	p.mu.Lock()
	defer p.mu.Unlock()
	own, claim := p.share(s).held, s.bus.tickets.Add(1)
	for _, o := range p.mu.queue {
		o = cmp.Or(o.whole, o)
		held, f := p.share(o).held, &o.shortfall
		if f.told == claim {
			continue // several of its parts are in line
		}
		f.told = claim
		lacked, mean := call*int64(max(0, min((own-held)/2, o.info.Load().mostInFlight()-held))), f.time.Load()
		if held == 0 {
			lacked = max(lacked, call/2) // of a single permit, half the time
		}
		if now >= f.until.Load() {
			mean = 0
		}
		if lacked > mean || f.by.Load() == by {
			f.by.Store(by)
			f.time.Store(mean + (lacked-mean)/int64(shortfallSpan*max(1, own)))
			f.until.Store(now + slowestKept*call)
		}
	}
}

// shortfallLocked is how many envelopes the whole stage would have handled in that time, and who has had it.
// None count while some wait for a next stage: more would only do the same. Nor beside the room for a turn, which is for the same call.
// For a pull stage it is the room for pauses and unfilled batches, see pull_pauses.go and batchRoom.
func (s *Stage) shortfallLocked() (n int, by string) {
	if s.mu.pull != nil && s.sentLocked()+s.heldLocked() == 0 { // consumers need no permits, but may stay away
		return max(s.pauseRoomLocked(), int(cmp.Or(s.whole, s).mu.pull.unfilled.Load())) + int(s.consumers().room.Load()), ""
	}
	f, call := &cmp.Or(s.whole, s).shortfall, s.mu.pace.mean
	if until := f.until.Load(); until == 0 || call <= 0 || s.bus.clock.Coarse() >= until || s.sentLocked()+s.heldLocked()+s.turnRoomLocked() > 0 {
		return 0, ""
	}
	return fitBeside(call, shortfallPeak*time.Duration(f.time.Load())), f.by.Load().name
}
