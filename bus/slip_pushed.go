package bus

import (
	"math/bits"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"weak"

	"github.com/sedabus/seda/internal/layout"
)

// Handlers push the same few stages for each envelope. So the routes that come of it are interned: these
// envelopes take no memory, find their stages looked up, and are sorted as those of one slip.
//
// An envelope does not know its bus, hence one table for all. It holds routes weakly, since they hold
// stages, and evicts none that is in use: where there are too many, the others are made anew each time.

const (
	pushedSets = 512
	pushedWays = 2
)

type pushedRoute struct {
	hash  uint64
	route weak.Pointer[route]
}

var pushedRoutes [pushedSets][pushedWays]atomic.Pointer[pushedRoute] //nolint:gochecknoglobals // see above

// internRoute is newRoute, but may return a route that others have.
func internRoute(first, rest []string) *route {
	hash := hashNames(hashNames(0, first), rest)
	set := &pushedRoutes[hash%pushedSets]
	for i := range set {
		if p := set[i].Load(); p != nil && p.hash == hash {
			if r := p.route.Value(); r != nil && r.is(first, rest) {
				return r
			}
		}
	}
	r := newRoute(first, rest)
	for i := range set {
		// Not by asking others whether they are gone: that would keep them from going.
		if p := set[i].Load(); p == nil || p.hash == hash {
			r.keepIn(&set[i], hash)
			break
		}
	}
	return r
}

// keepIn puts r, which nobody else has yet, into a slot until it is collected.
func (r *route) keepIn(slot *atomic.Pointer[pushedRoute], hash uint64) {
	for i, name := range r.names {
		r.names[i] = strings.Clone(name) // it may be part of something large
	}
	p := &pushedRoute{hash, weak.Make(r)}
	slot.Store(p)
	runtime.AddCleanup(r, func(p *pushedRoute) { slot.CompareAndSwap(p, nil) }, p)
}

// hashNames goes on from hash with more names.
func hashNames(hash uint64, names []string) uint64 {
	for _, name := range names {
		hash = bits.RotateLeft64(hash, 7) + layout.Hash(name)
	}
	return hash
}

// is says whether r goes over first and then rest.
func (r *route) is(first, rest []string) bool {
	n := min(len(first), len(r.names))
	return slices.Equal(r.names[:n], first) && slices.Equal(r.names[n:], rest)
}
