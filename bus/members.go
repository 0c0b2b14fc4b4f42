package bus

import (
	"math/bits"
	"sync/atomic"

	"github.com/sedabus/seda/internal/queue"
)

// members is a set of the envelopes of a group: a bit for each.
type members struct{ lo, hi uint64 }

const _ = uint(2*64 - queue.Len) // all of a chunk fit

// span is the members from a to b, without b.
func span(a, b int) members { return below(b).without(below(a)) }

func below(n int) members { return members{1<<n - 1, 1<<max(0, n-64) - 1} }

// memberOf is the envelope of which e is a copy.
func memberOf(e *Envelope) members { return span(int(e.member), int(e.member)+1) }

func (m members) with(o members) members    { return members{m.lo | o.lo, m.hi | o.hi} }
func (m members) without(o members) members { return members{m.lo &^ o.lo, m.hi &^ o.hi} }
func (m members) and(o members) members     { return members{m.lo & o.lo, m.hi & o.hi} }
func (m members) has(i int) bool            { return m.and(span(i, i+1)) != members{} }
func (m members) count() int                { return bits.OnesCount64(m.lo) + bits.OnesCount64(m.hi) }

// cut returns the first member and the others; there must be one.
func (m members) cut() (first int, rest members) {
	if m.lo != 0 {
		return bits.TrailingZeros64(m.lo), members{m.lo & (m.lo - 1), m.hi}
	}
	return 64 + bits.TrailingZeros64(m.hi), members{0, m.hi & (m.hi - 1)}
}

// sharedMembers is a set that several add to at once. It is atomic for each member, not for all.
type sharedMembers struct{ lo, hi atomic.Uint64 }

func (s *sharedMembers) load() members { return members{s.lo.Load(), s.hi.Load()} }

// add returns those of m that are new.
func (s *sharedMembers) add(m members) members {
	return m.without(members{s.lo.Or(m.lo), s.hi.Or(m.hi)})
}
