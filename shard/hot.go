package shard

import (
	"math/rand/v2"
	"time"

	"github.com/sedabus/seda/internal/hot"
)

const (
	sampleEvery = 8                // runs, on average
	halfLife    = 10 * time.Second // of a sample
)

// heat is which keys a shard has handled of late. It fades by the clock, so that
// the counts of all shards can be compared, those of one that sleeps too.
type heat struct {
	keys hot.Keys[uint64]
	age  int64 // in half-lives of the clock
}

// at returns the keys as they count now.
func (h *heat) at(now int64) *hot.Keys[uint64] {
	if age := now / int64(halfLife); age > h.age {
		h.keys.Halve(uint64(age - h.age))
		h.age = age
	}
	return &h.keys
}

// sample lets one item stand for its run. Run and item are chosen by chance: lanes
// take turns, and a fixed step would meet the same one every time.
func (s *Shard[T]) sample(items []entry[T]) {
	s.unsampled = rand.IntN(2*sampleEvery - 1)
	key := items[rand.IntN(len(items))].hash
	s.published.Lock()
	s.published.heat.at(s.now).Note(key, uint64(len(items)))
	s.published.Unlock()
}
