package bus

import "time"

// deepSlots is how many have to wait for each handler so that hardly any finds all free slots empty.
const deepSlots = 8

// sharing says whether it pays to claim a slot for the few that it has, although that may leave a handler idle. One by one they
// would keep a stage at a queue of deepSlots for each handler, and a shedder would take the end of each burst for a service that got slow.
type sharing struct {
	alone time.Duration // what the journal takes for a claim of one, of late
	doubt int           // how many of these are to come before it is tried again
	ample bool          // the journal takes as long as many calls
}

// note is told what the journal has taken for a claim of n, and how many could share that.
func (h *sharing) note(recording time.Duration, n, could int) {
	const (
		ample   = 8   // with fewer, a busy slot gets less done by one handler than by those that it keeps out
		doubted = 256 // claims
	)
	h.ample = could >= ample
	switch {
	case n == 1 && h.alone == 0:
		h.alone = recording
	case n == 1:
		h.alone += (recording - h.alone) / paceSpan
		h.doubt = max(0, h.doubt-1)
	case recording/time.Duration(n) > h.alone-h.alone/4: // each entry takes a time of its own
		h.doubt = doubted
	default:
		h.doubt = 0
	}
}

// depthFor is how many have to wait for each handler before slot is claimed as a whole.
func (h *sharing) depthFor(slot *keySlot) int {
	if h.ample && h.doubt == 0 && slot.q.Len() > 1 {
		return 0
	}
	return deepSlots
}
