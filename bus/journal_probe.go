package bus

import (
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/internal/clock"
)

// Only the time of a call alone tells a journal that has a queue from one that has got slow, and under load there is no such
// call. So one is made: it waits until the journal is empty, and the next ones wait for it. That costs a journal
// with a queue next to nothing, as they would have waited there, and any other is not asked again.

// In turns, each the time of a call with its wait.
const (
	firstProbe = 24  // a journal that is slow for less is left alone
	rareProbes = 512 // so that under 1 % of the calls meet one
	probeTurns = 6   // nobody is held up for longer: a call may hang, or wait for one that is held up
)

// acceptProbe lets one call have the journal to itself.
type acceptProbe struct {
	wanted atomic.Bool  // work is being kept out; else nobody is held up
	inside atomic.Int32 // calls in the journal, of any kind
	gate   atomic.Pointer[acceptGate]

	// With the lock of acceptTime.
	turns    float64 // of long calls, less those of others: by count, so that a few which hang are nothing
	patience float64 // so many more it takes, after probes that were in vain
}

// acceptGate is where calls wait during a probe.
type acceptGate struct {
	emptied atomic.Bool
	pass    chan bool // true for the one; then false, which is handed on: closing would wake the latest first
}

// add is told of a call that has not left yet, and was that part of all under way. It begins a probe if one is due.
func (p *acceptProbe) add(long bool, part float64, turn time.Duration) {
	if !long {
		part = -part
	}
	if p.turns = max(0, p.turns+part); p.turns < firstProbe/2 && p.wanted.Load() {
		p.wanted.Store(false) // too long ago by then
	}
	if p.turns < firstProbe+p.patience {
		return
	}
	if p.turns = 0; !p.wanted.Load() || turn < slowHandler {
		return
	}
	if g := (&acceptGate{pass: make(chan bool, 2)}); p.gate.CompareAndSwap(nil, g) {
		p.patience = min(2*p.patience+firstProbe, rareProbes)
		clock.AfterFunc(probeTurns*turn, func() { p.open(g) })
	}
}

// enter waits until a call may begin; held says that it has met a probe. The one call gets the gate, to open it after its end.
func (p *acceptProbe) enter() (own *acceptGate, held bool) {
	defer p.inside.Add(1)
	g := p.gate.Load()
	switch {
	case g == nil:
	case !<-g.pass:
		g.pass <- false
	case p.gate.Load() == g: // else the time is over
		own = g
	}
	return own, g != nil
}

// leave ends a call.
func (p *acceptProbe) leave() {
	if p.inside.Add(-1) > 0 {
		return
	}
	if g := p.gate.Load(); g != nil && !g.emptied.Swap(true) {
		g.pass <- true
	}
}

func (p *acceptProbe) open(g *acceptGate) {
	if p.gate.CompareAndSwap(g, nil) {
		g.pass <- false
	}
}
