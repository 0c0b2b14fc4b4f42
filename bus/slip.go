package bus

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
)

// Slip is a routing slip: the stages still to visit, in visiting order. The
// zero value is empty. Slips are immutable and may be shared; make one once
// and use it for every envelope of the same itinerary.
type Slip struct {
	route *route
	at    int
}

// route is an immutable list of names with the stages they were last resolved
// to, so that a hop needs no lookup.
type route struct {
	names    []string
	stages   []atomic.Pointer[Stage]
	nameless bool // one of the names is empty
}

// Via returns a slip that visits the stages in the order given. Each name is looked up when the
// envelope is about to go there; if it is unknown then, the envelope is dead-lettered with the
// reason no_stage. An empty name is never valid, so a publish with one returns ErrInvalid.
func Via(stages ...string) Slip {
	if len(stages) == 0 {
		return Slip{}
	}
	return Slip{route: newRoute(stages, nil)}
}

// shortRoute is how many names fit into one allocation with their route: some make a slip for each envelope.
const shortRoute = 3

// newRoute returns the route over first and then rest, of which it keeps neither.
func newRoute(first, rest []string) (r *route) {
	if n := len(first) + len(rest); n <= shortRoute {
		all := new(struct {
			route  route
			names  [shortRoute]string
			stages [shortRoute]atomic.Pointer[Stage]
		})
		r = &all.route
		r.names, r.stages = all.names[:n], all.stages[:n]
	} else {
		r = &route{names: make([]string, n), stages: make([]atomic.Pointer[Stage], n)}
	}
	copy(r.names[copy(r.names, first):], rest)
	r.nameless = slices.Contains(r.names, "")
	return r
}

// Len returns the number of stages still to visit.
func (s Slip) Len() int {
	if s.route == nil {
		return 0
	}
	return len(s.route.names) - s.at
}

// Stages returns the names of the stages still to visit.
func (s Slip) Stages() []string { return slices.Clone(s.ahead()) }

// String returns the names joined by " > ".
func (s Slip) String() string { return strings.Join(s.Stages(), " > ") }

// ahead is Stages without a copy.
func (s Slip) ahead() []string {
	if s.Len() == 0 {
		return nil
	}
	return s.route.names[s.at:]
}

// lacksName says whether one of the stages still to visit has an empty name.
func (s Slip) lacksName() bool {
	return s.route != nil && s.route.nameless && slices.Contains(s.ahead(), "")
}

// errNameless is for a slip that lacks a name.
func (s Slip) errNameless() error {
	return &causeError{fmt.Sprintf("name %d of %d in the slip is empty", slices.Index(s.ahead(), "")+1, s.Len()), ErrInvalid}
}

// next returns the next stage's name, or "" at the end.
func (s Slip) next() string {
	if s.Len() == 0 {
		return ""
	}
	return s.route.names[s.at]
}

// rest returns the slip without its first stage.
func (s Slip) rest() Slip {
	if s.Len() <= 1 {
		return Slip{}
	}
	return Slip{s.route, s.at + 1}
}

// step goes on to the next stage.
func (e *Envelope) step() {
	if e.Slip.Len() > 1 {
		e.Slip.at++ // the route stays, and needs no write barrier
		return
	}
	e.Slip = Slip{}
}

// push returns the slip with stages before the rest.
func (s Slip) push(stages []string) Slip {
	if len(stages) == 0 {
		return s
	}
	return Slip{route: internRoute(stages, s.ahead())}
}

// known returns the next stage if somebody has looked it up, or nil.
func (s Slip) known() *Stage {
	if s.Len() == 0 {
		return nil
	}
	return s.route.stages[s.at].Load()
}

// resolve returns the next stage on b, or nil when there is none of that name.
func (s Slip) resolve(b *Bus) *Stage {
	cell := &s.route.stages[s.at]
	if st := cell.Load(); st != nil && st.bus == b {
		return st
	}
	st := b.lookup(s.route.names[s.at])
	if st != nil {
		cell.Store(st)
	}
	return st
}
