package tune

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/clock"
	"github.com/sedabus/seda/tune/api"
)

// maxUnaudited is how many entries may wait for Audit before writes are refused: none is left out instead.
const maxUnaudited = 1000

// auditor hands entries to Options.Audit in their order, without the lock of the API: a
// log that hangs must not hold the kill switch up.
type auditor struct {
	audit  func(api.Entry)
	bus    *bus.Bus
	clock  *clock.Clock
	closed atomic.Bool // the API is: no flush is to come

	mu struct {
		sync.Mutex
		queue []*unaudited // the first is with Audit
	}
}

type unaudited struct {
	entry api.Entry
	at    int64
	done  chan struct{}
	by    atomic.Int64 // until when flushes wait for it; 0 before the first
}

func (u *auditor) add(e api.Entry) {
	if u.audit == nil {
		return
	}
	e.Changes = slices.Clone(e.Changes) // the history and the answer are read meanwhile
	for i := range e.Changes {
		c := &e.Changes[i]
		c.From, c.To = slices.Clone(c.From), slices.Clone(c.To)
	}
	next := &unaudited{entry: e, at: u.clock.Now(), done: make(chan struct{})}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.mu.queue = append(u.mu.queue, next); len(u.mu.queue) == 1 {
		go u.tell(next) // ends with Audit
	}
}

// tell starts its successor however Audit ends.
func (u *auditor) tell(first *unaudited) {
	defer func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		close(first.done)
		u.mu.queue[0] = nil
		if u.mu.queue = u.mu.queue[1:]; len(u.mu.queue) > 0 {
			go u.tell(u.mu.queue[0]) // ends with Audit
		}
	}()
	contain(u.bus, "audit", slog.Uint64("seq", first.entry.Seq), func() { u.audit(first.entry) })
}

// waiting returns how many entries Audit has not returned from, and the oldest and the latest of them.
func (u *auditor) waiting() (n int, first, last *unaudited) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if n = len(u.mu.queue); n > 0 {
		first, last = u.mu.queue[0], u.mu.queue[n-1]
	}
	return n, first, last
}

// await waits for the entries that there are, but not once Audit is behind by hookTimeout.
func (u *auditor) await() {
	if u.closed.Load() {
		u.flush()
	} else if n, first, last := u.waiting(); n > 0 {
		awaitFor(last.done, hookTimeout-time.Duration(u.clock.Now()-first.at))
	}
}

// flush gives Audit a last while for the entries that there are: one, although Close follows Serve.
func (u *auditor) flush() { u.flushBy(u.clock.Now() + int64(turnTimeout)) }

func (u *auditor) flushBy(by int64) {
	if n, _, last := u.waiting(); n > 0 {
		last.by.CompareAndSwap(0, by)
		awaitFor(last.done, time.Duration(last.by.Load()-u.clock.Now()))
	}
}

func awaitFor(done <-chan struct{}, d time.Duration) {
	t := clock.NewTimer(max(0, d))
	defer t.Stop()
	select {
	case <-done:
	case <-t.C:
	}
}

// audited serves r, which is a write, with what Audit means for it.
func (a *API) audited(r *route) func(*call) (any, *api.Problem) {
	return func(c *call) (any, *api.Problem) {
		if n, _, _ := a.auditor.waiting(); n >= maxUnaudited && !throwsKillSwitch(c) {
			p := problem(http.StatusConflict, api.Conflict,
				fmt.Sprintf("%d entries wait for the Audit function of the program, so that one can only set %s, renew and resume; nothing was changed", n, killSwitch))
			p.RetryWait = time.Second.String()
			if !r.vital {
				return nil, p
			}
			c.backlog = p
		}
		defer a.auditor.await()
		return r.serve(c)
	}
}

// throwsKillSwitch says that c asks for nothing else.
func throwsKillSwitch(c *call) bool {
	var w api.Write
	if c.Method != http.MethodPatch || decodeBody(c.body, &w) != nil {
		return false
	}
	_, named := w.Settings[killSwitch]
	return named && len(w.Settings) == 1
}
