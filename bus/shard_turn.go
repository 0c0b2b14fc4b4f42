package bus

import (
	"slices"
	"sync/atomic"
)

// The stages that want a loop share its time evenly. By turns alone a stage with a backlog of long calls would
// leave a quick one next to nothing, however little that needs. This is start-time fair queueing (Goyal, Vin and
// Cheng, SIGCOMM 1996): a part's tag is the virtual time at which its next claim is due, and the lowest comes first.

// fairClock is the virtual time of a loop, in nanoseconds. It belongs to who has the loop's permit, as do the tags.
type fairClock struct {
	now    int64       // the tag of the last claim
	latest int64       // the highest tag
	shared atomic.Bool // the loop was lent during the claim
}

// leastCharge is what a claim counts for however short it was: quick stages simply take turns, and no clock that stands
// lets one keep the loop.
const leastCharge = int64(slowHandler)

// tagOf is the tag of a part. What it has left unused is not saved up.
func (c *fairClock) tagOf(s *Stage) int64 { return max(c.now, s.tag) }

// charge books the claim of ex that was over at end, with what has run in its turn. It reports whether its
// stage still comes before all that wait for the loop. A thief has only time that nobody wanted.
func (ex *executor) charge(end int64) (first bool) {
	if !ex.permit.loops() || ex.away != nil || ex.permitRun == 0 {
		return false
	}
	s, c := ex.stage, &ex.stage.home.fair
	took := min(end-ex.start, int64(s.bus.cfg.Stall)) // a call that hung is not followed by as long a pause
	if c.shared.Load() && c.shared.Swap(false) {
		took = 0
	}
	c.now = c.tagOf(s)
	s.tag = c.now + max(leastCharge, took)
	c.latest = max(c.latest, s.tag)
	return s.tag < c.latest && s.home.permits.wanted() && s.home.permits.allAfter(s.tag)
}

// allAfter says whether all in line for a loop have higher tags.
func (p *permits) allAfter(tag int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !slices.ContainsFunc(p.mu.queue, func(s *Stage) bool { return s.tag <= tag })
}

// next is the place of who comes next in a line that is not empty: of equals the first.
func (c *fairClock) next(line []*Stage) (at int) {
	for i, s := range line {
		if s.tag <= c.now {
			return i
		}
		if s.tag < line[at].tag {
			at = i
		}
	}
	return at
}
