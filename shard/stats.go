package shard

import (
	"slices"
	"time"
)

// Counters are what a shard has done; they never go down.
type Counters struct {
	Handled uint64        // calls of Handle that ended, panics included
	Panics  uint64        // calls of Handle or Turn that panicked
	Exits   uint64        // calls of Handle or Turn that ended their goroutine
	Kept    uint64        // items sent to the shard itself
	Sent    uint64        // items sent to other shards
	Fired   uint64        // items of After that fell due
	Turns   uint64        // turns of the loop in which work was done
	Parks   uint64        // times that the loop went to sleep
	Brakes  uint64        // turns in which items from outside were left waiting, see Config.Transit
	Stalls  uint64        // runs longer than Config.Stall that have ended
	Longest time.Duration // the longest run; a run is 1 item, or up to 64 fast ones
}

// Snapshot is the state of one shard.
type Snapshot struct {
	Counters
	// Outside is how many items from outside wait in the shard now. It may include those that
	// the current turn has handled.
	Outside int
	// Busy is how long the current run of handler calls has lasted.
	Busy time.Duration
	// Note is what a handler last passed to [Shard.Note]; a Resize sets it back to 0.
	Note int64
	// Parked says that its loop sleeps.
	Parked bool
}

// Stats is what [Runtime.ReadStats] fills in.
type Stats struct {
	Shards  []Snapshot // the current shards; an index keeps its counters while it stays in use
	Total   Counters   // of all shards, including removed ones; Longest is the maximum
	Pending int        // accepted and not handled, without items of After that have not fired; exact when nothing moves
	Inside  int        // of Pending: sent by handlers, or moved by a resize
	Resizes uint64     // changes of the number of shards
	Hottest int        // the shard that has handled most
	Share   float64    // its share of what the present shards have handled, 0 to 1

	// HotKey is the hash of the key that causes most of the recent work, or 0 for none, and
	// HotKeyShare is its share of the items of all shards, 0 to 1. Both are estimated from
	// samples, whose weight halves every ten seconds and which are reset by a Resize. A key
	// with less than a tenth may be missed.
	HotKey      uint64
	HotKeyShare float64
}

func (c *Counters) add(o *Counters) {
	c.Handled += o.Handled
	c.Panics += o.Panics
	c.Exits += o.Exits
	c.Kept += o.Kept
	c.Sent += o.Sent
	c.Fired += o.Fired
	c.Turns += o.Turns
	c.Parks += o.Parks
	c.Brakes += o.Brakes
	c.Stalls += o.Stalls
	c.Longest = max(c.Longest, o.Longest)
}

// ReadStats fills dst, reusing its memory. Each shard's figures are from the end of its last
// turn. With a nil dst it does nothing.
func (rt *Runtime[T]) ReadStats(dst *Stats) {
	if dst == nil {
		return
	}
	rt.totals.Lock()
	defer rt.totals.Unlock()
	w, now := rt.cur.Load(), rt.clk.Now()
	*dst = Stats{Shards: slices.Grow(dst.Shards[:0], len(w.shards)), Total: rt.totals.gone, Resizes: rt.totals.resizes}
	var handled, hottest, sampled uint64
	for i, s := range w.shards {
		st := Snapshot{Outside: s.outside(), Note: s.note.Load(), Parked: s.state.Load() == parked}
		if since := s.busy.Load(); since != 0 {
			st.Busy = time.Duration(max(now-since, 0))
		}
		s.published.Lock()
		st.Counters = s.published.Counters
		key, count, total := s.published.heat.at(now).First()
		s.published.Unlock()
		sampled += total
		if count > hottest {
			dst.HotKey, hottest = key, count
		}
		handled += st.Handled
		if i == 0 || st.Handled > dst.Shards[dst.Hottest].Handled {
			dst.Hottest = i
		}
		dst.Total.add(&st.Counters)
		dst.Pending += st.Outside
		dst.Shards = append(dst.Shards, st)
	}
	dst.Inside = int(max(rt.inside.Load(), 0))
	dst.Pending += dst.Inside
	if handled > 0 {
		dst.Share = float64(dst.Shards[dst.Hottest].Handled) / float64(handled)
	}
	if hottest > 0 {
		dst.HotKeyShare = float64(hottest) / float64(sampled)
	}
}
