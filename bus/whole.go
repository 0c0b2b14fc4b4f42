package bus

import (
	"cmp"
	"context"
	"slices"
)

// What follows answers, for a stage of a bus in sharded mode, by its parts.

// inFlightOfParts lists an envelope once that has gone on to a later part meanwhile: as it was seen last.
func (s *Stage) inFlightOfParts() (out []InFlight) {
	for _, p := range s.parts() {
		out = append(out, p.InFlight()...)
	}
	slices.Reverse(out)
	slices.SortStableFunc(out, func(a, b InFlight) int { return cmp.Compare(a.ID, b.ID) })
	out = slices.CompactFunc(out, func(a, b InFlight) bool { return a.ID == b.ID })
	slices.SortFunc(out, olderFirst)
	return out
}

// applyToParts puts settings into force in every part.
func (s *Stage) applyToParts(old, next *StageConfig) {
	s.beginRetuning(old, next)
	s.retuning.Store(false)
	if next.Full == Credit {
		s.fetchShut()
		s.serveParts()
		s.refuseTooMany()
	} else if next.MaxOutstanding < old.MaxOutstanding {
		s.serveParts() // a receiver may have gone by the new bound, and who should have woken it by the old
	}
	s.limitParts(next)
}

// beginRetuning gives the parts their settings and places. No Acquire is refused for these until applyToParts has ended the change.
func (s *Stage) beginRetuning(old, next *StageConfig) {
	s.mu.Lock()
	s.mu.cfg = *next
	s.mu.maxDepth = max(s.mu.maxDepth, old.Capacity) // the marks of a whole are the highest bounds that it has had
	s.mu.maxInFlight = max(s.mu.maxInFlight, old.mostInFlight())
	s.mu.Unlock()
	shown := *next
	s.info.Store(&shown)
	s.retuning.Store(true)
	aside := s.setAside()
	for i, p := range s.parts() {
		was, own := p.Config(), s.place.Load().config(next, i)
		share := s.place.Load().config(old, i).Capacity
		p.lent.Add(int64(was.Capacity - share)) // after a move; else it has that share
		was.Capacity, own.Capacity = share, share
		p.apply(&was, &own)
	}
	if next.Capacity != old.Capacity {
		// Else a part whose window grows would grant what a sibling still has of it.
		withhold := next.Full == Credit && next.Credit.Window > old.Capacity && s.freeOfParts() == 0
		aside += s.resize(old.Capacity, next.Capacity, withhold)
	}
	s.putBack(aside+s.setAside(), next) // some may have been on their way
}

// readParts adds up the readings of the parts.
func (s *Stage) readParts(dst *StageStats) {
	var one StageStats
	most := 0 // that can have been in flight at once
	for i, p := range s.parts() {
		p.ReadStats(&one)
		most = max(most, one.MaxInFlight)
		if i == 0 {
			*dst = one
			continue
		}
		dst.add(&one)
	}
	for i := range dst.Refused {
		dst.Refused[i] += s.refused[i].Load()
	}
	dst.discountMoved()
	s.discountEnded(dst)
	s.discountStarted(dst)
	s.markMoved(dst)
	s.mu.Lock()
	dst.Capacity, dst.Concurrency = s.mu.cfg.Capacity, s.mu.cfg.mostInFlight()
	s.mu.maxInFlight = max(s.mu.maxInFlight, dst.InFlight)
	most = max(most, s.mu.maxInFlight, dst.Concurrency)
	dst.MaxDepth = min(dst.MaxDepth, max(dst.Capacity, dst.Depth, s.mu.maxDepth)) // the parts were not all at their highest at once
	s.mu.maxDepth = max(s.mu.maxDepth, dst.MaxDepth)                              // a mark that was read does not fall
	turn := s.mu.heat.isOver(s.bus.clock.Now(), dst.Delivered)
	s.mu.Unlock()
	if turn {
		s.coolParts()
	}
	if s.mu.topic == nil { // no setting bounds what a topic has out
		dst.MaxInFlight = min(dst.MaxInFlight, most)
	}
	dst.shareHeat()
}

// discountEnded takes off what is in flight beyond the concurrency only because the parts were
// read one after the other: a handler has ended in one, and another has started in a later one.
func (s *Stage) discountEnded(dst *StageStats) {
	c := s.info.Load()
	if dst.InFlight <= c.Concurrency || c.Pull || c.Delivery == PubSub {
		return
	}
	var delivered uint64
	for _, p := range s.parts() {
		p.mu.Lock()
		delivered += p.mu.count.delivered
		p.mu.Unlock()
	}
	dst.InFlight -= int(min(delivered-dst.Delivered, uint64(dst.InFlight-c.Concurrency)))
}

// discountStarted takes off what waits beyond the capacity only because the parts were read one after
// the other: a place has come free in one, and was lent to a later one. What waits at a second look
// and had entered by the first was there at once, so that much is never taken off.
func (s *Stage) discountStarted(dst *StageStats) {
	capacity := s.info.Load().Capacity
	if dst.Depth <= capacity {
		return
	}
	var depth int
	var entered uint64
	for _, p := range s.parts() {
		p.mu.Lock()
		p.helpLocked()
		p.gatherLanesLocked()
		depth += max(0, p.depthLocked())
		entered += p.mu.count.entered
		p.unlockAndStart()
	}
	stayed := depth - int(min(entered-dst.Entered, uint64(depth)))
	dst.setDepth(min(dst.Depth, max(capacity, stayed)))
}

// discountMoved makes up for what has gone from one part to another while they were read. At any
// one time they have got what they have given: more was seen twice, less was missed.
func (s *StageStats) discountMoved() {
	if s.moved != 0 {
		s.setDepth(max(0, s.Depth-s.moved))
		s.moved = 0
	}
}

// setDepth corrects Depth, and keeps its shares within it.
func (s *StageStats) setDepth(n int) {
	s.Depth = n
	s.Delayed = min(s.Delayed, n)
	s.Postponed = min(s.Postponed, s.Delayed)
	s.Parked = min(s.Parked, n-s.Delayed)
	s.BehindKeys = min(s.BehindKeys, n-s.Delayed-s.Parked)
}

// add adds another part's reading.
func (s *StageStats) add(o *StageStats) {
	s.Accepted += o.Accepted
	s.FromLetters += o.FromLetters
	s.FromRedrive += o.FromRedrive
	s.Entered += o.Entered
	s.CopiesMade += o.CopiesMade
	s.Hopped += o.Hopped
	s.Completed += o.Completed
	s.DeadLettered += o.DeadLettered
	s.Abandoned += o.Abandoned
	for i := range s.Dropped {
		s.Dropped[i] += o.Dropped[i]
		s.Refused[i] += o.Refused[i]
		s.Copies.Dropped[i] += o.Copies.Dropped[i]
	}
	s.Copies.Made += o.Copies.Made
	s.Copies.Completed += o.Copies.Completed
	s.Copies.DeadLettered += o.Copies.DeadLettered
	s.Copies.Abandoned += o.Copies.Abandoned
	s.Copies.Pending = s.Copies.notEnded()
	s.Delivered += o.Delivered
	s.Nacked += o.Nacked
	s.Retried += o.Retried
	s.Late += o.Late
	s.Panics += o.Panics
	s.Lapsed += o.Lapsed
	s.Stalled += o.Stalled
	s.Stalls += o.Stalls
	s.Detached += o.Detached
	s.addGauges(o)
	s.Wait.h.Merge(&o.Wait.h)
	s.Service.h.Merge(&o.Service.h)
	s.Total.h.Merge(&o.Total.h)
	s.Batch = max(s.Batch, o.Batch)
	s.addHeat(o)
}

// notEnded is what the counts leave for Pending. They may have an end without its entry: after
// a change of shards a copy ends in another part than the one that it has entered.
func (c *CopyStats) notEnded() uint64 {
	return c.Made - min(c.Made, c.Completed+c.DeadLettered+c.Abandoned+sum(&c.Dropped))
}

func (s *StageStats) addGauges(o *StageStats) {
	s.Depth += o.Depth
	s.InFlight += o.InFlight
	s.Delayed += o.Delayed
	s.Postponed += o.Postponed
	s.BehindKeys += o.BehindKeys
	s.Parked += o.Parked
	s.Lagging += o.Lagging
	s.Holding += o.Holding
	s.Waiters += o.Waiters
	s.Receivers = max(s.Receivers, o.Receivers) // each waits at all parts
	s.Stuck += o.Stuck
	s.Executors += o.Executors
	s.Spare += o.Spare
	s.Capped = s.Capped || o.Capped
	s.moved += o.moved
	s.MaxDepth += o.MaxDepth
	s.MaxInFlight += o.MaxInFlight
	s.OldestWaiting = max(s.OldestWaiting, o.OldestWaiting)
	s.OldestInFlight = max(s.OldestInFlight, o.OldestInFlight)
	s.InFlightSeconds += o.InFlightSeconds
}

// awaitRoomInParts waits for room in the part that a publish from here goes to.
func (s *Stage) awaitRoomInParts(ctx context.Context) error {
	return s.place.Load().at(s.turns.await.take()).AwaitRoom(ctx)
}

// receiveFromParts fills dst from the parts in turn, or waits at all of them.
func (s *Stage) receiveFromParts(ctx context.Context, dst []*Lease) (int, error) {
	for {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		again := s.mu.pull.timesAgain()
		n, err := s.tryReceiveFromParts(ctx, dst)
		if n > 0 || err != nil {
			return n, err
		}
		if err := s.awaitPull(ctx, again); err != nil {
			return 0, err
		}
	}
}

// tryReceiveFromParts passes the turn to the part behind the first that had something. A look in vain
// uses none up: with one between any two deliveries, every other part would never have its turn.
// While a shedder is on, a part that has waited longer comes before the one in turn.
func (s *Stage) tryReceiveFromParts(ctx context.Context, dst []*Lease) (n int, err error) {
	place := s.place.Load()
	first := s.turns.receive.take() % place.homes
	if s.byAge() {
		first = s.passEmptyTurns(place, first)
		if p := place.longerWaiting(first); p != nil {
			if n, _ = p.tryReceive(ctx, dst); n == len(dst) { // an error is met again below
				return n, nil
			}
		}
	}
	for i := range place.homes {
		got, failed := place.at(first+i).tryReceive(ctx, dst[n:])
		if i > 0 && n == 0 && got > 0 {
			s.turns.receive.skip(i)
		}
		if n += got; failed != nil {
			err = failed
		}
		if n == len(dst) {
			break
		}
	}
	if n > 0 {
		return n, nil
	}
	s.turns.receive.skip(-1)
	return 0, err
}

// receiveLooks bounds the looks of who does not wait. Where so many are in vain, others are quicker.
const receiveLooks = 64

// receiveAtOnceFromParts is tryReceiveFromParts for who is not told when there is something. One look can find nothing in a stage that
// is never empty: an envelope comes to a part that was looked at while another consumer takes the one of a later part.
func (s *Stage) receiveAtOnceFromParts(dst []*Lease) (n int, err error) {
	for range receiveLooks {
		before := s.mu.pull.deliveries()
		if n, err = s.tryReceiveFromParts(context.Background(), dst); n > 0 || err != nil || s.mu.pull.deliveries() == before {
			break
		}
	}
	return n, err
}

// awaitPull waits until some part may have something to receive. Not if MaxOutstanding
// has allowed more since again was read: nobody knew then that somebody waits.
func (s *Stage) awaitPull(ctx context.Context, again uint32) error {
	place := s.place.Load()
	w := s.bus.takePullWait()
	ready, all := w.ready, w.at[:place.homes]
	for i := range all {
		place.at(i).joinReceivers(&all[i])
	}
	if s.mu.pull.timesAgain() != again {
		ready <- struct{}{}
	}
	defer s.bus.heldBy(ctx).lendLoop().resume()
	var err error
	select {
	case <-ready:
	case <-ctx.Done():
		err = ctx.Err()
	}
	for i := range all {
		place.at(i).leaveReceivers(&all[i])
	}
	s.bus.endPullWait(w)
	return err
}
