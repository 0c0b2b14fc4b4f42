package bus

import (
	"hash/maphash"
	"slices"
)

// failingKeys remembers the keys of the latest retries that have failed or that the budget has refused. Keys that are
// down would spend each token as it is earned, and leave none for the rare failure of a healthy key, whose retry would
// succeed. So the last tokens are kept for keys that are not among these.
type failingKeys struct {
	seed   maphash.Seed
	next   uint8
	hashes [256]uint32 // a ring buffer
}

// retriesKept is how many tokens those are.
const retriesKept = retriesAtMost / 2

func (f *failingKeys) hash(key string) uint32 { return uint32(maphash.String(f.seed, key)) }

// has says whether key is among them. f may be nil.
func (f *failingKeys) has(key string) bool {
	return f != nil && slices.Contains(f.hashes[:], f.hash(key))
}

// noteFailingLocked adds key, unless it is none.
func (s *Stage) noteFailingLocked(key string) {
	if key == "" {
		return
	}
	if s.failing == nil {
		s.failing = &failingKeys{seed: maphash.MakeSeed()}
	}
	f := s.failing
	f.hashes[f.next] = f.hash(key)
	f.next++
}

// spendRetryLocked takes a token for a retry of e, if there is one for its key.
func (s *Stage) spendRetryLocked(e *Envelope) bool {
	m := &s.mu
	paid := m.again >= 1+retriesKept || (m.again >= 1 && !s.failing.has(e.Key))
	if paid {
		m.again--
	}
	if !paid || e.failures > 1 {
		s.noteFailingLocked(e.Key)
	}
	return paid
}
