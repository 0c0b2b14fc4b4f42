package bus

import (
	"slices"

	faults "github.com/sedabus/seda/internal/fault"
	"github.com/sedabus/seda/reason"
)

// departure takes acknowledged envelopes to their next stages. Reservations and tally are no
// fields: they would escape to the heap with the others.
type departure struct {
	from *Stage
	by   *executor // that has handled them, or nil
	out  *chunk    // those of one way
}

// send takes those of c that have these indices.
func (d *departure) send(c *chunk, hops []uint8, resv *reservations, t *tally) {
	d.out = d.from.bus.chunks.Get()
	if len(hops) == 1 { // slow handlers may be thousands, whose stacks need no room for a sorter
		d.load(&c.Items[hops[0]])
		d.unload(d.from.nextFor(&d.out.Items[0]), resv, t)
	} else {
		d.sendSorted(c, hops, resv, t)
	}
	d.from.bus.chunks.Put(d.out)
}

func (d *departure) sendSorted(c *chunk, hops []uint8, resv *reservations, t *tally) {
	var ways sorter
	for {
		for _, i := range hops {
			w := ways.known(c.Items, &c.Items[i])
			if w < 0 {
				w = ways.find(d.from, &c.Items[i], int(i))
			}
			ways.add(w, int(i))
		}
		if !ways.stale() {
			break
		}
		ways = sorter{}
	}
	first := max(0, slices.Index(ways.to[:ways.n], nil)) // letters may take long: not while a claim waits for d.by
	for k := range ways.n {
		w := (first + k) % ways.n
		for i := range ways.on(w) {
			d.load(&c.Items[i])
		}
		d.unload(ways.to[w], resv, t)
	}
}

func (d *departure) load(e *Envelope) {
	d.out.Items[d.out.N] = *e
	d.out.N++
}

// unload brings what is loaded to a stage; nil is unknown.
func (d *departure) unload(to *Stage, resv *reservations, t *tally) {
	switch {
	case to == nil:
		for i := range d.out.N {
			e := &d.out.Items[i]
			d.from.letterHop(e, e.Slip.next(), reason.NoStage, d.by, t)
		}
	case faults.On(faults.HopIsPublish) && gates(to.gates.Load())&gatesOfBus != 0:
		t.hopped += uint64(d.out.N)
	default:
		d.enter(to, resv, t)
	}
	d.out.Reset()
}

// enter lets it enter there, or be parked.
func (d *departure) enter(to *Stage, resv *reservations, t *tally) {
	s, n := d.from, d.out.N
	held := resv.use(to, n)
	if s.home != nil && n-held > 1 { // several that have another key than was known before
		held += to.takeForHops(n-held, n-held)
	}
	if s.home != nil && held < n && to.info.Load().Full == DropOldest {
		held += resv.bring(to, n-held) // else they would evict beside their own places
	}
	whole := held == n && to.takesAll(d.out.Items[:n])
	parked := 0
	if whole {
		d.out, parked, whole = to.arriveWhole(s, d.by, d.out, t)
	}
	if !whole {
		parked = to.arrive(s, d.by, d.out, 0, n, held, t)
	}
	if parked > 0 {
		s.addParked(to, parked)
	}
}
