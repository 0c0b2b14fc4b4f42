package offered

import (
	"math/rand/v2"
	"slices"
	"time"
)

// plant is a stage on paper, whose load is known. Its times are seconds; what finds no room is refused.
type plant struct {
	workers, room int
	limit         float64                  // over which a call is stuck; 0 for none
	gap           func(at float64) float64 // to the next arrival
	service       func(at float64) float64 // of a call that begins then

	next  float64
	calls []call // by their end
	mark  Mark
}

type call struct{ from, to float64 }

// readAt lets time pass and returns a reading.
func (p *plant) readAt(now float64) Mark {
	m := &p.mark
	for {
		at := p.next
		switch {
		case len(p.calls) > 0 && p.calls[0].to <= min(now, at):
			c := p.calls[0]
			at, p.calls = c.to, p.calls[1:]
			m.Ended++
			m.Busy += c.to - c.from
		case at < now:
			p.next += p.gap(at)
			m.Arrivals++
			m.Waiting = min(m.Waiting+1, p.room)
		default:
			return p.reading(now)
		}
		if m.Waiting > 0 && len(p.calls) < p.workers {
			m.Waiting--
			m.Calls++
			c := call{at, at + p.service(at)}
			i := slices.IndexFunc(p.calls, func(o call) bool { return o.to > c.to })
			if i < 0 {
				i = len(p.calls)
			}
			p.calls = slices.Insert(p.calls, i, c)
		}
	}
}

func (p *plant) reading(now float64) Mark {
	m := at(0, p.mark)
	m.At, m.InFlight, m.Workers = m.At.Add(time.Duration(now*float64(time.Second))), len(p.calls), p.workers
	for _, c := range p.calls {
		m.Running += now - c.from
		if p.limit > 0 && now-c.from > p.limit {
			m.Stuck++
		}
	}
	return m
}

// follow reads every so many seconds until the end, and returns the loads after from in rising order.
func (p *plant) follow(every, from, end float64) []float64 {
	var w Window
	var loads []float64
	for i := 0.0; i*every <= end; i++ {
		if l := w.Since(p.readAt(i * every)); i*every >= from {
			loads = append(loads, l.Offered)
		}
	}
	slices.Sort(loads)
	return loads
}

func always(secs float64) func(float64) float64 { return func(float64) float64 { return secs } }

func byChance(r *rand.Rand, mean float64) func(float64) float64 {
	return func(float64) float64 { return mean * r.ExpFloat64() }
}
