package bus

import "time"

// overdue is the publishes for later that have fallen due and are not started. An adaptive window keeps the room
// that it has made for them: a lump of one key would else have all credits for as long as one handler works it off.
type overdue struct {
	ids  map[uint64]struct{}
	room int // for so many of them; it counts in Stage.postponed
}

// fellDueLocked keeps the room of e, which is about to be queued, if half a window waits before it and other work could pass.
func (s *Stage) fellDueLocked(e *Envelope) {
	m := &s.mu
	if m.desk == nil || m.cfg.Credit.Window != 0 || m.cfg.Order == InOrder || m.topic != nil || 2*s.inLineLocked() <= int(s.waysOfAll().window.Load()) {
		return
	}
	if byKey := e.Key != "" && (s.ordered || s.whole != nil); (!byKey && m.classes == nil) || (m.moved && s.strayLocked(e)) {
		return
	}
	o := &m.desk.overdue
	if o.ids == nil {
		o.ids = map[uint64]struct{}{}
	}
	o.ids[e.id] = struct{}{}
	o.room++
	s.addRoomForLaterLocked(1)
}

// hasOverdue says whether room is kept for any. d may be nil.
func (d *desk) hasOverdue() bool { return d != nil && d.overdue.room > 0 }

// unqueuedLocked is told of an envelope that is started, or has ended without that.
func (d *desk) unqueuedLocked(id uint64) {
	if _, ok := d.overdue.ids[id]; ok {
		delete(d.overdue.ids, id)
		d.cutOverdueLocked(1)
	}
}

// chargeLaterLocked lets a new publish for later have its room from the lump's, and ends that if it may come to join the lump.
// Else nothing would hold back who publishes for later faster than that is handled. d may be nil.
func (d *desk) chargeLaterLocked(delay time.Duration) {
	switch {
	case !d.hasOverdue():
	case delay/time.Duration(d.overdue.room) <= d.stage.sizerLocked().state().Service:
		d.cutOverdueLocked(maxCapacity)
	default:
		d.cutOverdueLocked(1)
	}
}

// cutOverdueLocked gives up the room for up to n. d may be nil.
func (d *desk) cutOverdueLocked(n int) {
	for ; n > 0 && d.hasOverdue(); n-- {
		if d.overdue.room--; d.overdue.room == 0 {
			d.overdue.ids = nil
		}
		d.stage.addRoomForLaterLocked(-1)
	}
}
