package conformance

import (
	"context"
	"errors"
	"slices"
	"testing/synctest"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
)

// Most cases have a stage of one handler, which with shards has its work on one of them.
// Those of this file hold a promise against a stage that has its work on all.

// wideCapacity is no multiple of a usual number of shards, and less than some.
const wideCapacity = 21

// wide registers a stage with one handler a shard.
func (d *bed) wide(c bus.StageConfig, h bus.Handler) *bus.Stage {
	d.Helper()
	c.Capacity, c.Concurrency = wideCapacity, d.allShards()
	return d.stage("work", c, h)
}

// oneBound: the capacity is that of the whole stage, whether one key takes it or many.
func oneBound(d *bed, full bus.FullPolicy, refusal error) {
	s := d.wide(bus.StageConfig{Full: full}, d.note)
	d.start()
	for round, keys := range []int{1, wideCapacity} {
		s.Suspend(bus.Hold{})
		first := round * 1000
		for n := first; n < first+wideCapacity; n++ {
			e := d.env(n)
			e.Key = keyOf(n % keys)
			err := d.try(s, e)
			d.want(err == nil, "a publish of one of %d keys at depth %d: %v", keys, n-first, err)
		}
		for n := first + wideCapacity; n < first+3*wideCapacity; n++ {
			err := d.try(s, d.keyed(n))
			d.want(errors.Is(err, refusal), "publish to a stage that is full over all shards: got %v, want %v", err, refusal)
			equal(d, "depth over all shards", d.stageStats(s).Depth, wideCapacity)
		}
		s.Resume("")
		rest()
	}
	d.mustDrain()
	equal(d, "handled", len(d.seen()), 2*wideCapacity)
	st := d.stageStats(s)
	equal(d, "refused or evicted", st.Refused[reason.Full]+st.Refused[reason.Newest]+st.Dropped[reason.Evicted], 4*wideCapacity)
}

// retriesStayOnAllShards: one place is not a retry's, and whichever shard a newcomer goes to, it gets that.
func retriesStayOnAllShards(d *bed) {
	const retries, all = wideCapacity - 1, 3 * wideCapacity
	s := d.wide(bus.StageConfig{Full: bus.DropOldest}, func(_ context.Context, e *bus.Envelope) error {
		if e.Attempt() == 1 && number(e) < retries {
			return bus.RetryAfter(time.Minute)
		}
		return nil
	})
	d.start()
	for n := range retries {
		d.mustPublishKeyed(s, n, n+1)
		synctest.Wait() // or the next one takes its place, and the retry one above the capacity
	}
	equal(d, "delayed", d.stageStats(s).Delayed, retries)
	s.Suspend(bus.Hold{})
	pass(2 * time.Minute) // they are due
	d.mustPublishKeyed(s, retries, all)
	s.Resume("")
	d.mustDrain()
	for n := range retries {
		r, _ := d.result(n)
		d.want(r.End == bus.Completed, "a retry was evicted: it ended %v (%v)", r.End, r.Reason)
	}
	for n := retries; n < all-1; n++ {
		d.wantEnd(n, bus.Dropped, reason.Evicted)
	}
	d.wantEnd(all-1, bus.Completed, reason.None)
}

// waysToWait are the calls that wait at a full stage, each with envelope n.
func (d *bed) waysToWait(ctx context.Context, s *bus.Stage) []func(n int) error {
	ways := []func(int) error{
		func(n int) error { return s.Publish(ctx, d.keyed(n)) },
		func(n int) error { return s.Publish(ctx, d.env(n)) },
		func(n int) error { return s.Producer().Publish(ctx, d.keyed(n)) },
		func(n int) error { _, err := s.Call(ctx, d.keyed(n)); return err },
		func(n int) error { _, err := s.PublishAfter(ctx, time.Second, d.keyed(n)); return err },
		func(n int) error {
			_, err := s.PublishBatch(ctx, []bus.Envelope{*d.keyed(n), *d.keyed(-n)}, nil)
			return err
		},
		func(n int) error {
			batch := s.Producer().Begin(1)
			*batch.Next() = *d.keyed(n)
			_, err := batch.Publish(ctx)
			return err
		},
		func(int) error { return s.AwaitRoom(ctx) },
	}
	if s.Config().Full == bus.Credit {
		ways = append(ways, func(int) error { return s.Producer().Acquire(ctx, 2) })
	}
	return ways
}

// waysWithAnotherContext is waysToWait for a handler that is known by its goroutine alone.
func (d *bed) waysWithAnotherContext(_ context.Context, s *bus.Stage) []func(n int) error {
	return d.waysToWait(d.ctx, s) //nolint:contextcheck // not the handler's, on purpose
}

// waysOnAnotherGoroutine is waysToWait for one that is known by its context alone.
func (d *bed) waysOnAnotherGoroutine(ctx context.Context, s *bus.Stage) []func(n int) error {
	ways := d.waysToWait(ctx, s)
	for i, wait := range ways {
		ways[i] = func(n int) error {
			done := make(chan error)
			go func() { done <- wait(n) }()
			return <-done
		}
	}
	return ways
}

// wakesEveryWay: all ways to wait, on all shards, end with a pause, when a shutdown begins, and with a close.
func wakesEveryWay(d *bed, s *bus.Stage, closes bool) {
	d.start()
	d.mustPublishKeyed(s, 0, wideCapacity)
	ways := slices.Repeat(d.waysToWait(d.ctx, s), 8)
	endWaits(d, ways, bus.ErrPaused, func() { d.bus.Pause(bus.Hold{}) })
	d.bus.Resume("")
	endWaits(d, ways, bus.ErrClosed, func() {
		if closes {
			_ = d.bus.Close()
			return
		}
		go func() { _, _ = d.bus.Shutdown(d.ctx) }() // ends with the close below
	})
	_ = d.bus.Close()
	rest()
}

// endWaits waits in all these ways, and wants each wait to end with the error.
func endWaits(d *bed, ways []func(int) error, want error, end func()) {
	errs := make(chan error, len(ways))
	for i, wait := range ways {
		go func() { errs <- wait(wideCapacity + i) }()
	}
	rest()
	equal(d, "publishers that came back from a full stage", len(errs), 0)
	end()
	synctest.Wait()
	equal(d, "publishers that came back when their wait was ended", len(errs), len(ways))
	for range ways {
		err := <-errs
		d.want(errors.Is(err, want), "a publisher that was woken: got %v, want %v", err, want)
	}
}

// holding returns a stage on all shards that keeps what it gets, for want of a handler.
func (d *bed) holding(c bus.StageConfig) *bus.Stage {
	d.Helper()
	c.NoHandler, c.Capacity = bus.NoHandlerHold, wideCapacity
	if c.Delivery == bus.PubSub {
		return bustest.Stage(d.T, d.bus, "work", c, nil)
	}
	return d.wide(c, nil)
}

// ownStageOnAllShards: every handler publishes into the full stage, which none of them gets on with meanwhile.
func ownStageOnAllShards(d *bed) {
	const hopTimeout = 7 * time.Second
	var s *bus.Stage
	s = d.wide(bus.StageConfig{HopTimeout: hopTimeout}, func(ctx context.Context, e *bus.Envelope) error {
		if number(e) >= wideCapacity {
			return nil
		}
		for i := range wideCapacity + 1 { // more than there can be room for
			inside, before := d.keyed(100*(1+number(e))+i), time.Now()
			if number(e) == 0 {
				inside.Key = e.Key // these stay behind it, however many idle shards take the others at once
			}
			err := s.Publish(ctx, inside)
			if err == nil {
				d.noteAccepted(number(inside))
			}
			if waited := time.Since(before); waited > hopTimeout || (err != nil && !errors.Is(err, bus.ErrFull)) {
				d.Errorf("a publish from inside: %v after %v", err, waited)
			}
		}
		return nil
	})
	d.start()
	d.queued(s, func() { d.mustPublishKeyed(s, 0, wideCapacity) })
	pass((wideCapacity + 1) * (wideCapacity + 1) * hopTimeout)
	equal(d, "pending when all publishes from inside are past their hop timeout", d.stats().Pending, 0)
	d.want(d.stageStats(s).Refused[reason.Full] > 0, "the stage was never full")
}

// ownStageEveryWay: however a handler waits for room that only it can make, the hop timeout ends that.
func ownStageEveryWay(d *bed, c bus.StageConfig, refusal error, ways func(context.Context, *bus.Stage) []func(int) error) {
	const hopTimeout = 70 * time.Millisecond
	c.Capacity, c.HopTimeout = 1, hopTimeout
	var s *bus.Stage
	gate, through := d.gate(), make(chan struct{}, 1)
	h := gate.Handler(func(ctx context.Context, e *bus.Envelope) error {
		if number(e) != 0 {
			return nil
		}
		for i, wait := range ways(ctx, s) {
			before := time.Now()
			err := wait(100 + i)
			if waited := time.Since(before).Truncate(time.Microsecond); waited != hopTimeout || !errors.Is(err, refusal) {
				d.Errorf("way %d to wait from inside: got %v after %v, want %v after the hop timeout", i, err, waited, refusal)
			}
		}
		through <- struct{}{}
		return nil
	})
	switch {
	case c.Delivery == bus.PubSub:
		c.Order = bus.InOrder // or the copy that waits leaves the other shards free
		s = d.stage("work", c, nil)
		d.subscribe(s, "own", bus.StageConfig{Capacity: 1, Blocking: true, HopTimeout: patience}, h)
	case c.Full == bus.Credit:
		c.Capacity, c.Credit.Window = 2, 2 // what is in the handler has one
		fallthrough
	default:
		s = d.stage("work", c, h)
	}
	d.start()
	for n := 0; d.try(s, d.env(n)) == nil; n++ {
		rest()
	}
	gate.Open()
	pass(20 * hopTimeout)
	synctest.Wait()
	equal(d, "handlers that are through all ways to wait for their own stage", len(through), 1)
	d.mustDrain()
}

// shrinksOnAllShards: what is above a lower capacity stays, and no shard takes more until it is gone.
func shrinksOnAllShards(d *bed) {
	const lower = 5
	s := d.wide(bus.StageConfig{Full: bus.Reject}, d.note)
	d.start()
	refusesAll := func(when string) {
		for n := range 4 * d.allShards() {
			d.want(errors.Is(d.try(s, d.keyed(1000+n)), bus.ErrFull), "a publish above the new capacity was accepted %s", when)
		}
	}
	d.queued(s, func() {
		d.mustPublishKeyed(s, 0, wideCapacity-lower)
		d.tuned(s, func(c *bus.StageConfig) { c.Capacity = lower })
		equal(d, "depth after shrinking the capacity", d.stageStats(s).Depth, wideCapacity-lower)
		refusesAll("at once")
	})
	rest()
	d.queued(s, func() {
		d.mustPublishKeyed(s, wideCapacity-lower, wideCapacity)
		refusesAll("after the surplus had gone")
	})
	d.mustDrain()
	sameOrder(d, "handled once each", sorted(d.seen()), upTo(0, wideCapacity))
}
