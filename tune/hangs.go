package tune

import (
	"sync"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/offered"
)

// hangsAfter is how long a standstill has been seen before it is reported.
const hangsAfter = 5 * time.Second

// hangWatch notices that the journal or a callback does not return. One reading of the bus
// cannot tell: it has counts of their calls, but no ages.
type hangWatch struct {
	mu struct {
		sync.Mutex
		journal, callback standstill
		busy              []journalLook // the latest readings in a row that found a call of the journal
	}
}

// busyLooks is how many readings in a row must find a call of the journal for that to be no chance.
const busyLooks = 4

type journalLook struct {
	at       time.Time
	returned uint64
	running  int
}

// standstill is a count that has not moved although work waits. Its zero value is none.
type standstill struct {
	count uint64
	since time.Time
}

func (s *standstill) note(at time.Time, count uint64, waiting int) {
	switch {
	case waiting == 0:
		*s = standstill{}
	case s.since.IsZero() || count != s.count:
		*s = standstill{count, at}
	}
}

// lasting returns since when it lasts, if that is long and it goes on in a later reading; else nil.
func (s *standstill) lasting(at time.Time, count uint64, waiting int) *time.Time {
	if s.since.IsZero() || waiting == 0 || count != s.count || at.Sub(s.since) < hangsAfter {
		return nil
	}
	return new(s.since.UTC())
}

// note is called with each reading of the recorder.
func (w *hangWatch) note(s *bus.Stats) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.journal.note(s.At, s.JournalCalls, s.JournalRunning)
	w.mu.callback.note(s.At, s.CallbacksBegun, s.CallbacksPending)
	if s.JournalRunning == 0 {
		w.mu.busy = nil
		return
	}
	w.mu.busy = append(w.mu.busy[max(0, len(w.mu.busy)+1-busyLooks):], journalLook{s.At, s.JournalCalls, s.JournalRunning})
}

// journalCall returns the mean time of a call of a journal that is always busy and does not hang; else 0.
// Nothing times these calls, so it goes by Little's law.
func (w *hangWatch) journalCall() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	looks := w.mu.busy
	if len(looks) < busyLooks || looks[busyLooks-1].returned == looks[busyLooks-2].returned {
		return 0
	}
	running := 0
	for _, l := range looks {
		running += l.running
	}
	first, last := looks[0], looks[busyLooks-1]
	return offered.Mean(float64(running)/busyLooks*last.at.Sub(first.at).Seconds(), last.returned-first.returned)
}

// in returns since when each hangs in a reading; nil for one that does not.
func (w *hangWatch) in(s *bus.Stats) (journal, callback *time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.journal.lasting(s.At, s.JournalCalls, s.JournalRunning), w.mu.callback.lasting(s.At, s.CallbacksBegun, s.CallbacksPending)
}

// journalWasBusy says whether the recorder's latest reading found a call of the journal.
func (w *hangWatch) journalWasBusy() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.mu.journal.since.IsZero()
}

// journalHangs is for those who have not read the whole bus, and spares them that where it can.
func (a *API) journalHangs() (hangs bool) {
	if a.hangs.journalWasBusy() {
		a.readings.look(func(s *reading) {
			since, _ := a.hangs.in(&s.Stats)
			hangs = since != nil
		})
	}
	return hangs
}

// A straggler has run for stragglerLeast and for stragglerTimes the 99th percentile of calls. It has also run
// for twice the longest, or else for stragglerPatience.
const (
	stragglerLeast    = 10 * time.Second
	stragglerTimes    = 10
	stragglerPatience = 5 * time.Minute
)

// straggles says that the oldest call or delivery of a stage takes far longer than those that have ended.
func straggles(s *bus.StageStats) bool {
	age := s.OldestInFlight
	return age >= stragglerLeast && s.Service.Count() > 0 && age/stragglerTimes >= s.Service.Quantile(.99) &&
		(age/2 >= s.Service.Max() || age >= stragglerPatience)
}
