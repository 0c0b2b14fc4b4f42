package bus

import (
	"time"

	"github.com/sedabus/seda/internal/hot"
)

// hotKeys finds the keys that make most of a part's work, by samples of what is
// started. Stage.mu guards it.
type hotKeys = hot.Keys[string]

const (
	hotEvery = 8       // one claim in eight is a sample, as heavy as it is long
	hotFades = 1 << 14 // samples after which the old ones count half
	hotFew   = 1 << 12 // samples below which each key of a claim is one; a busy part has more
)

// sampleKeysLocked is told of each claim.
func (s *Stage) sampleKeysLocked(c *chunk) {
	if s.home != nil {
		s.noteHotLocked(c)
		s.noteStintLocked(c)
	}
}

// noteHotLocked takes a sample of one in hotEvery claims of a shard, c, the first of which was not
// chosen by its key. At a fixed step it would always meet the same one of keys that take turns.
func (s *Stage) noteHotLocked(c *chunk) {
	m := &s.mu
	if int(m.claims%hotEvery) != offBeat(uint32(m.claims/hotEvery), hotEvery) {
		return
	}
	n := uint64(c.Size())
	key := c.Items[c.Rd+int(m.claims/hotEvery%n)].Key
	if m.hot == nil {
		if key == "" {
			return // most stages without keys never have one
		}
		m.hot = &hotKeys{}
	}
	if m.hot.Total() < hotFew { // one key would pass for hot by its claim alone
		for i := range c.Size() {
			m.hot.Note(c.Items[c.Rd+i].Key, 1)
		}
		return
	}
	m.hot.Note(key, n)
	m.hot.Fade(hotFades)
}

// heat is how much had been delivered at two earlier readings: of which shard is the
// hottest only what came after the older one counts, so that one which gets hot in the
// second week is seen. The whole says for all parts when the next reading is due.
type heat struct {
	at         int64 // of the younger
	old, young uint64
}

const (
	heatFor   = int64(10 * time.Second)
	heatLeast = 1000 // deliveries, else a shard would be hot by chance
)

// isOver says whether the readings of a whole are to move on, and notes that they do.
func (h *heat) isOver(now int64, delivered uint64) bool {
	if now-h.at < heatFor || delivered-h.young < heatLeast {
		return false
	}
	h.at, h.young = now, delivered
	return true
}

// coolParts has the parts forget what they delivered before the younger reading.
func (s *Stage) coolParts() {
	for _, p := range s.parts() {
		p.mu.Lock()
		p.mu.heat.old, p.mu.heat.young = p.mu.heat.young, p.mu.count.delivered
		p.mu.hot.Fade((p.mu.heat.young - p.mu.heat.old) / hotEvery)
		p.mu.Unlock()
	}
}

// readHotLocked fills in what is known of a part's shard.
func (s *Stage) readHotLocked(dst *StageStats) {
	if s.home == nil {
		dst.HotKey, dst.HotKeyShare, dst.hot = "", 0, 0
		dst.HotShard, dst.HotShardShare, dst.hottest, dst.lately = 0, 0, 0, 0
		dst.Stalled, dst.Stalls = 0, 0
		return
	}
	dst.HotShard, dst.hottest = s.home.index, dst.Delivered-s.mu.heat.old
	if s.home.index >= s.bus.Shards() && s.mu.pull == nil { // it is given up; who pulls keeps all parts
		dst.hottest = 0
	}
	dst.lately = dst.hottest
	key, count, total := s.mu.hot.First()
	dst.HotKey, dst.hot = key, uint64(share(count, total)*float64(dst.lately)) // each sketch fades by itself
	if dst.hot == 0 {
		dst.HotKey = ""
	}
	dst.shareHeat()
	dst.Stalled, dst.Stalls = 0, s.mu.stalls
	if s.home.watch.heldUpBy(s.whole) && s.home.index < s.bus.Shards() { // else it is given up, and nobody waits for it
		dst.Stalled = 1
	}
}

// addHeat adds what another part says.
func (s *StageStats) addHeat(o *StageStats) {
	s.lately += o.lately
	if o.hot > s.hot {
		s.HotKey, s.hot = o.HotKey, o.hot
	}
	if o.hottest > s.hottest {
		s.HotShard, s.hottest = o.HotShard, o.hottest
	}
}

// shareHeat turns counts into shares.
func (s *StageStats) shareHeat() {
	s.HotKeyShare, s.HotShardShare = share(s.hot, s.lately), share(s.hottest, s.lately)
}

func share(part, whole uint64) float64 {
	if whole == 0 {
		return 0
	}
	return min(1, float64(part)/float64(whole))
}
