package clock

import "time"

// Timer is the timer of time.AfterFunc, except that a call that is due already is started at once,
// without the runtime's timers. In a testing/synctest bubble these would fire it on the caller's
// thread with a context of the race detector that the whole bubble shares, and two threads in one
// context crash the detector (go.dev/issue/78156; in Go 1.26, no longer in 1.27).
//
// Its methods must not be called concurrently.
type Timer struct {
	f     func()
	later *time.Timer // nil until there is something to wait for
}

// AfterFunc calls f on a goroutine of its own once d is over.
func AfterFunc(d time.Duration, f func()) *Timer {
	t := &Timer{f: f}
	t.Reset(d)
	return t
}

// Reset has the function called once d is over, instead of a call that has not been started yet.
func (t *Timer) Reset(d time.Duration) {
	switch {
	case d <= 0:
		t.Stop()
		go t.f()
	case t.later == nil:
		t.later = time.AfterFunc(d, t.f)
	default:
		t.later.Reset(d)
	}
}

// Stop calls off a call that has not been started yet, and says whether there was one.
func (t *Timer) Stop() bool { return t.later != nil && t.later.Stop() }

// NewTimer is time.NewTimer. For the reason given at [Timer], d should be above 0.
func NewTimer(d time.Duration) *time.Timer { return time.NewTimer(d) }
