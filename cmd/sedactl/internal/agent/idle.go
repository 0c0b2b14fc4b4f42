package agent

import (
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
