package shedder

import (
	"encoding/binary"
	"hash/maphash"
	"math"
	"strings"
	"time"
)

// fair shares admissions among the senders of a class by their demand, max-min: nobody gets
// more than it asks for, and who asks for more gets the level. It passes each
// unit of a sender that asks at rate d with weight min(1, level/d), after core-
// stateless fair queueing (Stoica, Shenker, Zhang, SIGCOMM 1998), but by adding
// the weights up instead of by chance, and moves the level until what passes is
// a little more than the stage gets done. The bound refuses that rest, and all of a mild
// overload, from those who are above a second level: the share itself.
type fair struct {
	index   map[string]int
	senders []sender
	swept   uint32

	level  float64 // units a nanosecond for each sender
	share  float64 // the level at which no more would pass than is done
	due    float64 // what would have, since from
	asked  float64 // rate of the latest sender
	usual  float64 // its mean over the latest requests
	got    float64 // likewise, of what their senders were let in with in an epoch
	passed float64 // since from
	total  float64
	from   float64 // ns
	calm   float64 // ns up to from in which all together have asked for less than is done for them
	room   float64 // see followBound, as of roomAt
	roomAt time.Duration
	on     bool
	tight  bool    // the request under way is nearlyLate
	latest *sender // of senders: that of the request under way, if admit was asked about it
}

type sender struct {
	name   string // or its sum
	asked  counter
	got    counter // admitted
	tried  counter // at the window of congestion
	credit float64
}

// others is the sender that all share which found no place of their own.
const others = 0

// admit says whether one more unit of name may wait, behind queue others, and
// whether the sender asks for less than its share, or gets less.
func (f *fair) admit(a *Adaptive, name string, queue float64) (ok, modest bool) {
	s := f.count(a, name)
	f.latest = s
	if !a.shed { // only deadlines refuse
		f.level, s.credit = a.drain, mostCredit
	}
	s.credit = min(s.credit+f.weight(f.level), mostCredit)
	ok = s.credit >= 1 || queue < a.low*a.k.fairShort && s.credit > -mostDue // never let the stage run dry
	if ok {
		s.credit--
		s.got.add(a.epoch)
	}
	if queue >= modestRoom*a.bound() { // the bound gives each credit back: counted again and again, these would bring the levels to nothing
		f.passed += f.weight(f.level)
	} else if ok {
		f.passed++
	}
	// Who is not thinned would fall below its share if the bound refused it like those who ask for far more.
	modest = f.isBehind(a, s) || f.asked <= max(f.share, min(f.level, f.usual/(1+a.k.fairOver)))
	f.adjust(a)
	return ok, modest
}

// followBound returns how many may wait for a modest sender. When a flood has spent the burst, the bound falls faster than
// the queue can, and all would be refused until that is worked off. So for one that asks for far less than others do, the
// room falls at half of the drain rate at most.
func (f *fair) followBound(a *Adaptive, room float64) float64 {
	f.room, f.roomAt = max(room, f.room-a.drain*float64((a.now-f.roomAt).Abs())/2), a.now
	if f.asked <= f.share && f.asked*(1+a.k.fairOver) < f.usual {
		return f.room
	}
	return room
}

// isBehind says that s, the latest sender, gets clearly less than those who ask for more. The levels do not see that of one
// who asks in lumps: they rise between these, and the others keep the queue at the bound.
func (f *fair) isBehind(a *Adaptive, s *sender) bool {
	got := s.got.count(a.epoch, a.part())
	f.got += (got - f.got) / adjustEvery
	byChance := 2 * math.Sqrt(f.got) // of a Poisson count: else equal senders of a low class would take turns at the room above the bound
	return f.asked*(1+a.k.fairOver) < f.usual && max(got+byChance, got*behindBy) < f.got
}

// count notes that name asks for one more unit.
func (f *fair) count(a *Adaptive, name string) *sender {
	if !f.on {
		f.start(a)
	}
	s := f.find(a, name)
	s.asked.add(a.epoch)
	f.asked = s.asked.count(a.epoch, a.part()) * a.perSpan
	f.usual += (f.asked - f.usual) / adjustEvery
	f.due += f.weight(f.share)
	f.total++
	return s
}

// weight is the part of the latest sender's units that a level passes.
func (f *fair) weight(level float64) float64 {
	if f.asked > level {
		return level / f.asked
	}
	return 1
}

// lose counts a unit of name that was refused before the fairness was asked.
func (f *fair) lose(a *Adaptive, name string) {
	f.count(a, name)
	f.passed += f.weight(f.level)
}

// modest counts a request of name, and says whether that asks for no more than an equal share of so many in an epoch.
func (f *fair) modest(a *Adaptive, name string, all float64) bool {
	if f.swept != a.epoch && len(f.senders) > 0 {
		f.sweep(a.epoch)
	}
	s := f.find(a, name)
	s.tried.add(a.epoch)
	s.asked.roll(a.epoch) // or it would be swept
	return s.tried.count(a.epoch, a.part())*float64(len(f.index)) <= all
}

const (
	// mostCredit bounds what a sender saves up, and mostDue what it owes for
	// what it was let in with while the queue was short.
	mostCredit = 2
	mostDue    = 4
	// behindBy is how many times as much others have to get for a sender to be behind them.
	behindBy = 1.15
	// adjustEvery is after how many requests the levels move.
	adjustEvery = 64
	// adjustDone is how many units the stage has to have had time for by then. Units pass whole: where so many
	// requests come in less time, too much would always seem to have passed, and the levels would fall to nothing.
	adjustDone = 4
)

// start begins with no memory of an overload that is over.
func (f *fair) start(a *Adaptive) {
	f.on = true
	clear(f.index)
	f.senders, f.latest = f.senders[:0], nil
	f.level, f.share, f.usual, f.got, f.calm, f.room = a.drain, a.drain, 0, 0, 0, 0
	f.passed, f.due, f.total, f.from = 0, 0, 0, float64(a.now)
}

// adjust moves the level so that a little more passes than is worked off: the
// bound refuses that, so that the stage does not run dry.
func (f *fair) adjust(a *Adaptive) {
	done := a.drain * (float64(a.now) - f.from)
	if f.total < adjustEvery || done < adjustDone {
		return
	}
	part := a.partFor(f)
	moved := func(level, passed, want float64) float64 {
		return clampTo(level*clampTo(want/max(passed, 1), 0.5, 2), a.drain*1e-6, a.drain)
	}
	f.level = moved(f.level, f.passed, done*(part+a.k.fairOver))
	switch {
	case f.total > done*part:
		f.calm = 0
	case f.calm > 2*a.length(): // the overload would be forgotten by now, but for the refusals by its level
		f.level = a.drain
	default: // not yet: these may be a pause and the first requests of the next flood
		f.calm += float64(a.now) - f.from
	}
	if f.share = moved(f.share, f.due, done*part); a.shed {
		f.share = min(f.share, f.level)
	}
	f.passed, f.due, f.total, f.from = 0, 0, 0, float64(a.now)
}

// find returns the sender of that name, making a place for it if there is one.
func (f *fair) find(a *Adaptive, name string) *sender {
	if i, ok := f.indexOf(name); ok && i < len(f.senders) {
		return &f.senders[i]
	}
	if f.index == nil {
		f.index = make(map[string]int)
	}
	if len(f.senders) == 0 {
		f.senders = append(f.senders, sender{})
	}
	if len(f.senders) > a.cfg.Senders && f.swept != a.epoch {
		f.sweep(a.epoch)
	}
	if len(f.senders) > a.cfg.Senders {
		return &f.senders[others]
	}
	if len(name) > longestSender {
		sum := sumOfSender(name)
		name = string(sum[:])
	} else {
		name = strings.Clone(name) // may be part of something large
	}
	f.index[name] = len(f.senders)
	f.senders = append(f.senders, sender{name: name, asked: counter{epoch: a.epoch}})
	return &f.senders[len(f.senders)-1]
}

// longestSender is the length in bytes up to which a name is kept. A longer one, which a client may have
// chosen, is remembered by its hash.
const longestSender = 256

// senderSeed is secret, so that nobody can choose a name that shares another's place.
var senderSeed = maphash.MakeSeed() //nolint:gochecknoglobals // a constant of the process

// sumOfSender is what a long name is remembered by.
func sumOfSender(name string) (sum [8]byte) {
	binary.LittleEndian.PutUint64(sum[:], maphash.String(senderSeed, name))
	return sum
}

func (f *fair) indexOf(name string) (i int, ok bool) {
	if len(name) <= longestSender {
		i, ok = f.index[name]
		return i, ok
	}
	sum := sumOfSender(name)
	i, ok = f.index[string(sum[:])]
	return i, ok
}

// sweep forgets senders that have not asked for two epochs.
func (f *fair) sweep(epoch uint32) {
	f.swept = epoch
	kept := f.senders[:1]
	for i := 1; i < len(f.senders); i++ {
		s := f.senders[i]
		if epoch-s.asked.epoch > 2 {
			delete(f.index, s.name)
			continue
		}
		f.index[s.name] = len(kept)
		kept = append(kept, s)
	}
	clear(f.senders[len(kept):])
	f.senders = kept
}

// undo gives back what an admission took.
func (f *fair) undo(name string) {
	if i, ok := f.indexOf(name); ok && f.on && i < len(f.senders) {
		f.senders[i].undo()
	}
}

// undoLatest is undo for the request under way, if admit was asked about it.
func (f *fair) undoLatest() {
	if s := f.latest; s != nil {
		s.undo()
	}
}

func (s *sender) undo() {
	s.credit = min(s.credit+1, mostCredit)
	s.got.cur = max(0, s.got.cur-1)
}
