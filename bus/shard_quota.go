package bus

import (
	"cmp"

	"github.com/sedabus/seda/internal/layout"
)

// Places are to be where work is. Without keys it comes to a few parts at a time, which keep what they
// have borrowed. Keys give each part a steady fraction of it, and what one keeps beyond that fraction of
// the places is soon missed by another. That many are its quota: no bound, but a hint for sated and borrow.

// stintLen is after how many envelopes a part compares itself with its siblings, on a cache line of all.
const stintLen = 512

// stint is the work of a part between two such comparisons. Stage.mu guards it.
type stint struct {
	claimed uint32  // envelopes since it began
	began   uint32  // Stage.stints of the whole then; 0 is unknown
	among   float32 // moving mean of how many the whole ends for one of the part; 0 is unknown
}

// firstStint is begun already, by another amount on each shard. Parts with equal work would else end
// theirs together, and the last of one round could be the first of the next.
func firstStint(shard int) stint {
	return stint{claimed: uint32(layout.HashUint64(uint64(shard)) % stintLen)}
}

// noteStintLocked is told of each claim of a part.
func (s *Stage) noteStintLocked(c *chunk) {
	t := &s.mu.stint
	if t.claimed += uint32(c.Size()); t.claimed >= stintLen {
		t.claimed -= stintLen
		s.endStintLocked(c.Items[c.Rd].Key)
	}
}

// endStintLocked renews the quota. All of the stint are taken to be like one with that key.
func (s *Stage) endStintLocked(key string) {
	t, place := &s.mu.stint, s.whole.place.Load()
	if !place.keyed(key) {
		storeChanged(&s.quota, 0)
		return
	}
	began := t.began
	if t.began = s.whole.stints.Add(1); began == 0 {
		return
	}
	among := float32(min(max(1, t.began-began), uint32(2*place.homes))) // or a long rest would count for long
	t.among = (3*cmp.Or(t.among, among) + among) / 4
	storeChanged(&s.quota, max(1, int(float32(s.whole.info.Load().Capacity)/t.among)))
}

// beyondQuota is how many places a part with keys has borrowed above its quota; 0 or less is none.
func (s *Stage) beyondQuota() int {
	lent := int(s.lent.Load())
	if lent <= 0 || s.quota.Load() == 0 {
		return 0
	}
	return lent - max(0, int(s.quota.Load())-s.info.Load().Capacity)
}
