package bus

import "time"

// passStep is by how much more, or less, than one pass is earned for each that leaves a clogged edge.
const passStep = 0.25

// After so many times the trip from the door without a backlog, passes are given that nobody has earned:
// what was let through would have come by then.
const (
	widenTrips   = 2
	widenSoonest = time.Millisecond
	widenLatest  = 50 * time.Millisecond
)

// tripMemory is over how many who wait a long trip is forgotten.
const tripMemory = 16

// pacer says how many publishes may set out for a clogged edge. Each needs a pass. Passes are earned by what
// leaves the edge, and given when nothing comes there any more. It is sequential, and takes the time as an argument.
type pacer struct {
	share  int     // how much may wait at the edge
	passes float64 // so many more may be let through
	coming int     // were let through, and have not entered yet
	gift   gift    // the last, unless there has been a backlog since
	lull   lull
	trip   time.Duration // from the doors to the edge
}

// gift is passes that nobody has earned.
type gift struct {
	size int
	// Before widenLatest they only make up for envelopes that have ended on their way, and are kept until
	// there is room at the doors. Later a door may be what is full, so that more may wait there.
	early bool
}

// lull is a time in which publishes wait although nothing does at the edge.
type lull struct {
	since int64 // 0 is none
	gone  int   // have left the edge since it was last looked at
}

// earn gives passes for n that have gone over the edge. Those who get them take a while to come there, so
// the backlog cannot tell how many to let through; it only says whether a few more or fewer. What was parked
// shows that enough come.
func (p *pacer) earn(n, backlog int, parked bool) {
	p.lull.gone += n
	switch {
	case backlog < p.share && !parked:
		p.passes += float64(n) * (1 + passStep)
	case backlog < p.share:
		p.passes += float64(n)
	case backlog < 2*p.share:
		p.passes += float64(n) * (1 - passStep)
	}
}

// resize sets the share. What it has gained beyond the backlog may set out at once.
func (p *pacer) resize(share, backlog int) {
	p.passes += float64(max(0, share-max(p.share, backlog)))
	p.share = share
}

// room is how many may set out. No more than the share wait at doors, where they compete with all others.
func (p *pacer) room() int {
	atDoors := p.share
	if !p.gift.early {
		atDoors += p.gift.size
	}
	return min(int(p.passes), atDoors-p.coming)
}

// lapse ends the passes that would make a burst if they were saved up.
func (p *pacer) lapse() {
	most := p.share + 1
	if p.gift.early {
		most += p.gift.size
	}
	p.passes = min(p.passes, float64(most))
}

// setOut spends a pass.
func (p *pacer) setOut() {
	p.passes--
	p.coming++
}

// arrive ends a passage: the publish has entered, or was refused and gives its pass back.
func (p *pacer) arrive(entered bool) {
	p.coming--
	if !entered {
		p.passes++
	}
}

// charge takes a pass for one who needs none, or what it earns would let one more in who does.
func (p *pacer) charge(mostDebt int) { p.passes = max(p.passes-1, -float64(mostDebt)) }

// spare is setOut for one who needs no pass.
func (p *pacer) spare(mostDebt int) {
	p.charge(mostDebt)
	p.coming++
}

// expect notes the trip that one who waits has before it.
func (p *pacer) expect(trip time.Duration) { p.trip = max(trip, p.trip-p.trip/tripMemory) }

// watchLull begins a lull, or goes on with it, and returns when to call widen.
func (p *pacer) watchLull(now int64) (due int64) {
	if p.lull.since == 0 {
		p.lull.since = now
	}
	p.lull.gone = 0
	return now + int64(min(max(widenTrips*p.trip, widenSoonest), widenLatest))
}

// endLull is for when something waits at the edge again.
func (p *pacer) endLull() { p.gift, p.lull.since = gift{}, 0 }

// widen gives passes for a lull, twice as many each time. Those who had the others have ended on their way,
// or wait at a door that may be full for reasons of its own and for good. It gives them before widenLatest
// only if little has come and the next stage runs dry: else they would come in a burst.
func (p *pacer) widen(now int64, waiting int, dry bool) {
	if p.lull.since == 0 || waiting == 0 {
		return
	}
	early := now-p.lull.since < int64(widenLatest)
	if early && (p.lull.gone >= p.share || p.coming >= p.share || !dry) {
		return
	}
	p.lull.since = 0
	p.gift = gift{size: min(max(p.share, 2*p.gift.size), waiting+p.coming), early: early}
	p.passes = max(0, p.passes) + float64(p.gift.size)
}

// restart is for when an edge gets clogged, and when that ends.
func (p *pacer) restart() {
	p.passes = 0
	p.endLull()
}
