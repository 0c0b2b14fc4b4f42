package bus

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"
)

// changeLog thins out the lines on changes of state. Of one matter, such as the
// holds of a stage, each state gets a line at once, but not twice in a second. If
// the newest change was left out, it is told when the second is over: the last
// line on a matter is always what holds.
type changeLog struct {
	mu     sync.Mutex
	recent map[matter]*loggedChange // those with a line in the last second
}

// matter is what a change is about: a later one supersedes an earlier one.
type matter struct{ stage, what string }

// loggedChange is the second after a line. It is a timer, and guarded by
// changeLog.mu.
type loggedChange struct {
	bus     *Bus
	of      matter
	states  []string // that have had their line
	writing bool     // a line is on its way: another could overtake it
	newest  StateInfo
	late    bool // newest was left out, and nothing came after it
	leftOut uint64
}

// matterOf returns what info is about; "" is a change that comes once in the life
// of a bus.
func matterOf(info *StateInfo) string {
	switch info.State {
	case "started", "draining", "closed":
		return ""
	case "paused", "suspended", "resumed":
		return "holds"
	case "shedding on", "shedding off":
		return "shedding"
	}
	return info.State
}

// logState writes a line on a change of that matter, now or later.
func (b *Bus) logState(what string, info StateInfo) {
	if !b.cfg.Logger.Enabled(b.root, slog.LevelInfo) {
		return
	}
	if what == "" {
		b.writeState(&info)
		return
	}
	of := matter{info.Stage, what}
	l := &b.changes
	l.mu.Lock()
	r := l.recent[of]
	if r == nil {
		if l.recent == nil {
			l.recent = map[matter]*loggedChange{}
		}
		r = &loggedChange{bus: b, of: of}
		l.recent[of] = r
		b.timers.push(b.clock.Now()+int64(time.Second), r)
	}
	if r.writing || slices.Contains(r.states, info.State) {
		r.newest, r.late = info, true
		r.leftOut++
		l.mu.Unlock()
		return
	}
	r.late = false
	r.writeLocked(info) // unlocks
}

// writeLocked writes a line with the number of those left out before it. It
// unlocks changeLog.mu, since the logger may call the bus.
func (r *loggedChange) writeLocked(info StateInfo) {
	l := &r.bus.changes
	leftOut := r.leftOut
	r.states, r.writing, r.leftOut = append(r.states, info.State), true, 0
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		r.writing = false
	}()
	r.bus.writeState(&info, slog.Uint64(keyLeftOut, leftOut))
}

// fire ends the second: another one begins if something is late.
func (r *loggedChange) fire(now int64) {
	l := &r.bus.changes
	l.mu.Lock()
	if r.late || r.writing {
		r.states = r.states[:0]
		r.bus.timers.push(now+int64(time.Second), r)
	} else {
		delete(l.recent, r.of)
	}
	l.mu.Unlock()
	r.tell()
}

// tell writes the line that is late, if there is one.
func (r *loggedChange) tell() {
	l := &r.bus.changes
	l.mu.Lock()
	if !r.late || r.writing {
		l.mu.Unlock()
		return
	}
	r.late = false
	r.leftOut-- // itself
	r.bus.survive(func() { r.writeLocked(r.newest) })
}

// flush tells what is late when the bus, and with it its timers, has ended.
func (l *changeLog) flush() {
	l.mu.Lock()
	all := slices.Collect(maps.Values(l.recent))
	l.mu.Unlock()
	for _, r := range all {
		r.tell()
	}
}

func (b *Bus) writeState(info *StateInfo, more ...slog.Attr) {
	b.cfg.Logger.LogAttrs(b.root, slog.LevelInfo, "state changed", append([]slog.Attr{
		slog.String(keyBus, b.cfg.Name), slog.String(keyStage, info.Stage),
		slog.String(keyState, info.State), slog.String(keyBy, info.By), slog.String(keyWhy, info.Why),
	}, more...)...)
}
