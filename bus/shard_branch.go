package bus

import "slices"

// A next stage that runs along makes all work of the stage whose turn it is wait for its call. That costs nothing
// where all of it goes there anyhow. But a slow branch would set the pace of the other branches, and of the other shards
// that a narrow stage sends keys to, and get their work refused when it is overloaded. So it takes turns of its own.

// branch is what a slow part knows of how much it gets of the work of a stage before it.
type branch struct {
	handled, came uint64 // there and from there, when that was judged
	minor         bool   // less than three quarters
}

const (
	branchSpan   = 32 // envelopes over which that is judged, at least
	branchSlower = 4  // how many times as long as the turn so far the calls of a slow branch take
)

// turnOwner is the executor in whose turn ex runs, or ex. It is for their goroutine only.
func (ex *executor) turnOwner() *executor {
	if ex.guest > 0 {
		return ex.owner
	}
	return ex
}

// slowBranchLocked says whether s, to which ex has brought work, is such a branch.
func (s *Stage) slowBranchLocked(ex *executor, now int64) bool {
	owner := ex.turnOwner()
	if int64(s.mu.pace.mean) <= branchSlower*max(leastCharge, now-owner.start) {
		return false
	}
	i := slices.IndexFunc(s.mu.sources, func(o source) bool { return o.from == ex.stage && o.kind == EdgeHop })
	return i >= 0 && s.mu.sources[i].minorFor(owner) && !s.overrunLocked()
}

// minorFor says whether much of the work of owner's part has not come this way of late.
func (o *source) minorFor(owner *executor) bool {
	b := o.branches[owner.stage]
	if owner.handled >= b.handled+branchSpan {
		if o.branches == nil {
			o.branches = map[*Stage]branch{}
		}
		b = branch{owner.handled, o.count, 4*(o.count-b.came) < 3*(owner.handled-b.handled)}
		o.branches[owner.stage] = b
		owner.stage.branches.Store(b.minor)
	}
	return b.minor
}

// overrunLocked says that more hops are parked at a slow part than one from each stage before it, as when handlers push
// them. Nothing would hold these back until they time out, unless it runs along.
func (s *Stage) overrunLocked() bool {
	return s.mu.arrivals.Len() > len(s.mu.sources) && s.mu.pace.mean >= slowHandler
}
