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
	since atomic.Int64 // bus clock, of a look in vain after which nobody has come; 0 is none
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

// end is told whenever a consumer looks for work.
func (p *pauses) end(now int64) {
	if since := p.since.Load(); since != 0 && p.since.CompareAndSwap(since, 0) && now-since >= int64(slowHandler) {
		length := min(now-since, int64(longestPause))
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
