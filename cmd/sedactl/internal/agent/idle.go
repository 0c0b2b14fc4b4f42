package agent

import (
	"math"
	"slices"
	"time"

	"github.com/sedabus/seda/tune/api"
)

// backlogs is what the looks of the last minute have found beside waiting work. A stage that lacks
// handlers has all of them at work then. One that lacks processors names no cause, or its keys: it
// starts no more than get their turn, so that further ones are never busy, nor judged to be futile.
type backlogs []backlog

type backlog struct {
	at         time.Time
	idle, full bool // work waited while half of the handlers were free; while none was
	byKey      bool // and its keys were named as the cause
}

// besideIdle takes a look in, and says whether work waits beside idle handlers as a rule.
// Keys that are named at each such look are believed: one may stay hot while lumps of others lack handlers.
func (b *backlogs) besideIdle(now time.Time, s *api.Stage) bool {
	const outweighs = 3 // a lump may end with one key, and still lack handlers at its beginning
	*b = slices.DeleteFunc(*b, func(k backlog) bool { return now.Sub(k.at) > memory })
	*b = append(*b, backlogOf(now, s))
	var idle, full float64
	unnamed := false
	for _, k := range *b {
		switch {
		case k.idle:
			idle++
			unnamed = unnamed || !k.byKey
		case k.full:
			full++
		}
	}
	return unnamed && idle >= oftenEnough*float64(len(*b)) && idle > outweighs*full
}

func backlogOf(now time.Time, s *api.Stage) backlog {
	if s.Depth-s.Delayed-s.Parked <= s.Concurrency {
		return backlog{at: now}
	}
	beside := s.Concurrency
	if s.Heat != nil { // one for each shard may be waiting for its loop, beside which further ones would run
		beside -= s.Heat.Shards
	}
	// Other causes are remembered by themselves, or are over when they are no longer named.
	byKey := s.WaitsFor == api.WaitsForKeys
	unexplained := s.WaitsFor == "" || byKey
	return backlog{now, unexplained && 2*(s.InFlight+1) <= beside, s.InFlight >= s.Concurrency, byKey}
}

// otherWait is how much of all waiting was for keys or the limit of the bus, in sums of seconds that forget. The first is an
// estimate: what a look has found waiting for these counts for the time since the one before. Lumps that no look meets are in the second alone.
type otherWait struct {
	named, all float64
	namedAt    time.Time // when one of these was named last; zero once a look has found all handlers at work since
}

// explains takes a look in, and says whether these make most of the wait, also if this one does not name them.
func (w *otherWait) explains(before, now *mark, s *api.Stage) bool {
	const lasts = 10 * memory // a minute has too few looks
	since := now.load.At.Sub(before.load.At).Seconds()
	kept := math.Exp(-since / lasts.Seconds())
	w.named, w.all = kept*w.named, kept*w.all+max(0, now.waited-before.waited)
	switch {
	case s.WaitsFor == api.WaitsForKeys, s.WaitsFor == api.WaitsForMaxHandlers:
		w.named += since * float64(max(0, s.Depth-s.Delayed-s.Parked))
		w.namedAt = now.load.At
	case s.InFlight >= s.Concurrency:
		w.namedAt = time.Time{}
	}
	return now.load.At.Sub(w.namedAt) <= lasts && 2*w.named > w.all // one long backlog is in the sums for an hour
}
