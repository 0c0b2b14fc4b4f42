package bus

import (
	"time"

	"github.com/sedabus/seda/shedder"
)

// leisure tells a batch in a stage that is mostly idle from an overload, for the budget of retries. It is a token
// bucket of time: half of what passes goes in, and what the handlers use comes out. Guarded by Stage.mu.
type leisure struct {
	at     int64   // bus clock, up to which saved is known; 0 is that nothing has ended
	worked float64 // ns in calls since then, which may be more than a Duration holds
	saved  time.Duration
}

// So much is saved up at most, whichever is longer.
const (
	leisureAtMost = time.Second
	leisureCalls  = 32
)

func (k *leisure) work(took time.Duration, now int64) {
	if k.worked += float64(took); k.at == 0 {
		k.at = now
	}
}

// atLeisureLocked says whether the handlers have been idle for long enough to make up for what waits.
func (s *Stage) atLeisureLocked(l *shedder.Load, now int64) bool {
	k, call := &s.leisure, min(s.mu.pace.mean, time.Hour)
	if k.at == 0 {
		return false
	}
	each := time.Duration(min(k.worked/float64(max(1, s.shareOfLocked(s.workersLocked()))), float64(maxDuration)))
	k.saved = min(max(0, k.saved+time.Duration(now-k.at)/2-each), max(leisureAtMost, leisureCalls*call))
	k.at, k.worked = now, 0
	return call > 0 && k.saved/call > time.Duration(l.Waiting/max(1, l.Concurrency))
}
