package tune

import "github.com/sedabus/seda/tune/api"

// history is a ring of the latest entries.
type history struct {
	ring []api.Entry // its capacity is the bound
	seq  uint64
}

func (h *history) add(e *api.Entry) {
	h.seq++
	e.Seq = h.seq
	if len(h.ring) < cap(h.ring) {
		h.ring = append(h.ring, *e)
		return
	}
	h.ring[(h.seq-1)%uint64(len(h.ring))] = *e
}

// from returns up to limit entries behind the one with seq after, oldest first,
// and how many behind it were overwritten.
func (h *history) from(after uint64, limit int) (entries []api.Entry, lost uint64) {
	n := uint64(len(h.ring))
	after = min(after, h.seq)
	first := max(after, h.seq-n)
	for seq := first + 1; seq <= h.seq && len(entries) < limit; seq++ {
		entries = append(entries, h.ring[(seq-1)%n])
	}
	return entries, first - after
}

func (h *history) since(after uint64, limit int) api.History {
	out := api.History{Entries: []api.Entry{}, Latest: h.seq, Lost: h.seq - uint64(len(h.ring))}
	entries, _ := h.from(after, limit)
	out.Entries = append(out.Entries, entries...)
	return out
}

func (a *API) record(e api.Entry) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.recordLocked(e)
}

// aheadLocked keeps the history in order if e, of a write that may wait, changes the kill switch, which is
// in force before the rest. That gets an entry of its own if another of the bus comes first or the rest
// is refused; ended then takes it out of e. owners are those that e tells of.
func (a *API) aheadLocked(e *api.Entry, owners []api.OwnerChange, waits bool) (ended func(error)) {
	a.noteHoldLocked()
	if !waits || len(e.Changes) == 0 || e.Changes[0].Setting != killSwitch { // it is the first of its table
		return func(error) {}
	}
	first := *e
	first.Changes, first.Detail = []api.Change{e.Changes[0]}, ""
	if len(owners) > 0 && owners[0].Setting == killSwitch {
		first.Detail, owners = tellOwners(owners[:1]), owners[1:]
	}
	a.mu.ahead = &first
	return func(err error) {
		told := a.mu.ahead == nil
		a.mu.ahead = nil
		if told {
			e.Changes, e.Detail = e.Changes[1:], tellOwners(owners)
		} else if err != nil {
			a.recordLocked(first)
		}
	}
}

func (a *API) recordLocked(e api.Entry) {
	a.noteHoldLocked()
	if first := a.mu.ahead; first != nil && first.Resource == e.Resource {
		a.mu.ahead = nil
		a.recordLocked(*first)
	}
	e.At = a.now().UTC()
	a.mu.log.add(&e)
	a.hub.changed()
	a.recorded(e)
}
