package bus

import (
	"cmp"
	"sync/atomic"
	"time"
)

// pauses is for how long consumers that poll stay away when they have found nothing. What comes meanwhile is no
// overload, and has to be allowed to wait: each refusal would send them back to sleep sooner. In an
// overload they always find something, and that room lapses.
type pauses struct {
	since atomic.Int64 // bus clock, of a look in vain after which nothing was handed out; 0 is none
	once  longPause    // which may have been an outage
	twice longPause
}

// longPause is about the longest of late.
type longPause struct{ length, ended atomic.Int64 }

const (
	pausesKept   = 16 // for so many of its lengths one is remembered: at nine tenths of the capacity it takes nine to catch up
	longestPause = 30 * time.Second
)

func (p *longPause) at(now int64) int64 {
	if length := p.length.Load(); now-p.ended.Load() <= pausesKept*length {
		return length
	}
	return 0
}

func (p *longPause) add(length, now int64) {
	if known := p.at(now); 2*length >= known {
		p.length.Store(max(length, known-known/pausesKept))
		p.ended.Store(now)
	}
}

func (s *Stage) pauses() *pauses { return &cmp.Or(s.whole, s).mu.pull.pauses }

// noteLookLocked is told what a consumer has got of s.
func (s *Stage) noteLookLocked(got []*Lease, now int64) {
	left := 0
	if len(got) > 0 {
		first := &got[0].given
		s.pauses().end(first.entered, now)
		if s.ordered && first.deadline == 0 { // else a short wait is worth more than a full batch
			left = s.queuedLocked()
		}
	}
	storeChanged(&s.mu.pull.left, left)
}

// noteUnfilled lets more wait if keys have cut a batch short: it has each key once, so a queue that is
// bounded by the last one makes the next one smaller, down to a few. s is no part.
func (s *Stage) noteUnfilled(n, size int) {
	most, left := min(size-n, 2*(n-1)), 0
	if most > 0 {
		for _, p := range s.workers() {
			left += int(p.mu.pull.left.Load())
		}
	}
	storeChanged(&s.mu.pull.unfilled, min(most, left))
}

// end is told of a delivery that came at entered. Time in which nothing has waited is no pause.
func (p *pauses) end(entered, now int64) {
	since := p.since.Load()
	if since == 0 || !p.since.CompareAndSwap(since, 0) {
		return
	}
	if length := min(now-max(since, entered), int64(longestPause)); length >= int64(slowHandler) {
		p.twice.add(min(length, p.once.at(now)), now)
		p.once.add(length, now)
	}
}

// pauseRoomLocked is how many envelopes the consumers of the whole stage get done in the time of a pause.
func (s *Stage) pauseRoomLocked() int {
	pause, call := time.Duration(s.pauses().twice.at(s.bus.clock.Coarse())), s.mu.pace.mean
	if pause == 0 || call <= 0 {
		return 0
	}
	workers := s.workersLocked()
	return min(fitBeside(call, pause), maxCapacity/workers) * workers
}
