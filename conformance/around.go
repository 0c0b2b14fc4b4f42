package conformance

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shard"
	"github.com/sedabus/seda/shedder"
)

// The cases of this file give each shard the same work, so that they know what each has at any time.

// around returns an env whose envelopes go round the shards: n is for shard n modulo their number.
func (d *bed) around() func(n int, via ...string) *bus.Envelope {
	layout, keys := shard.NewLayout(d.allShards()), make([]string, d.allShards())
	for n, left := 0, len(keys); left > 0; n++ {
		if i := layout.Of(shard.Hash(keyOf(n))); keys[i] == "" {
			keys[i] = keyOf(n)
			left--
		}
	}
	return func(n int, via ...string) *bus.Envelope {
		e := d.env(n, via...)
		e.Key = keys[n%len(keys)]
		return e
	}
}

// mustPublishAround publishes envelopes a to b-1 round the shards; there must be room for them.
func (d *bed) mustPublishAround(s *bus.Stage, a, b int, via ...string) {
	d.Helper()
	env := d.around()
	for n := a; n < b; n++ {
		err := d.try(s, env(n, via...))
		d.want(err == nil, "publish %d to %q: %v", n, s.Name(), err)
	}
}

// attemptsOnAllShards: on each shard one envelope succeeds at each allowed attempt, and one never does. What
// it has used up at one stage it has again at the next.
func attemptsOnAllShards(d *bed) {
	const allowed = 3
	n := d.allShards()
	all := (allowed + 1) * n
	needs := func(k int) int { return 1 + k/n }
	calls := make([]atomic.Int32, all)
	h := func(_ context.Context, e *bus.Envelope) error {
		calls[number(e)].Add(1)
		if e.Attempt() < needs(number(e)) {
			return errWanted
		}
		return nil
	}
	d.stage("dead", bus.StageConfig{Concurrency: n}, d.note)
	s := d.stage("work", bus.StageConfig{
		Capacity: all, Concurrency: n, DeadLetterTo: "dead", Retry: retry.Policy{MaxAttempts: allowed, Kind: retry.Constant, Base: time.Second},
	}, h)
	d.stage("next", bus.StageConfig{Concurrency: n, Retry: retry.Policy{MaxAttempts: allowed}}, h)
	nobody := d.stage("nobody", bus.StageConfig{Concurrency: n}, nil)
	d.start()
	d.mustPublishAround(nobody, all, all+n)
	for k := all; k < all+n; k++ {
		d.wantEnd(k, bus.DeadLettered, reason.NoHandler)
	}
	d.mustPublishAround(s, 0, all, "next")
	pass(time.Hour) // nothing comes back later either
	d.mustDrain()
	for k := range all {
		got := int(calls[k].Load())
		if needs(k) > allowed {
			equal(d, "calls for an envelope that never succeeds", got, allowed)
			d.wantEnd(k, bus.DeadLettered, reason.Attempts)
			continue
		}
		equal(d, "calls at two stages for an envelope that succeeds in time", got, 2*needs(k))
		d.wantEnd(k, bus.Completed, reason.None)
	}
	sameOrder(d, "letters in the dead-letter stage", sorted(d.seen()), upTo(allowed*n, all))
	equal(d, "letters in the store", d.bus.Letters().Stats().Count, n)
}

// drainsOnAllShards: the later a shard is in the round, the longer it takes, and the last Result is slow to be taken.
func drainsOnAllShards(d *bed) {
	n := d.allShards()
	s := d.stage("work", bus.StageConfig{Capacity: 3*n + 1, Concurrency: n}, func(_ context.Context, e *bus.Envelope) error {
		switch k := number(e); {
		case e.Attempt() == 1:
			return bus.RetryAfter(time.Duration(1+k) * time.Second)
		case k < n:
			return bus.DeadLetter("on purpose")
		}
		return nil
	})
	d.stage("next", bus.StageConfig{Concurrency: n}, serve)
	d.start()
	d.mustPublishAround(s, 0, 3*n, "next")
	last := d.env(3 * n)
	last.OnDone = func(r bus.Result) {
		_ = takeTime(d.ctx, time.Hour)
		d.ended(3*n, r)
	}
	err := d.try(s, last)
	d.want(err == nil, "the last publish was refused: %v", err)
	r, err := d.bus.Shutdown(context.Background())
	d.want(err == nil && r.Drained, "a shutdown without a deadline did not drain: %v", err)
	d.oneResultEach() // now, not when all has come to rest
	equal(d, "completed", r.Stats.Completed, uint64(2*n+1))
	equal(d, "dead-lettered", r.Stats.DeadLettered, uint64(n))
	equal(d, "abandoned", r.Stats.Abandoned, 0)
}

// cutsOnAllShards: when the time is up, each shard has completed one envelope and has one in each place where
// work can be: before a retry, at a stage that holds, in the handler, and behind that.
func cutsOnAllShards(d *bed) {
	const grace = time.Minute
	n := d.allShards()
	gate := d.gate()
	s := d.stage("work", bus.StageConfig{Capacity: 5 * n, Concurrency: n}, func(ctx context.Context, e *bus.Envelope) error {
		switch number(e) / n {
		case 1:
			return bus.RetryAfter(time.Hour)
		case 2:
			e.Push("holds")
		case 3:
			return gate.Wait(ctx)
		}
		return nil
	})
	d.stage("holds", bus.StageConfig{Capacity: 1, Concurrency: n, NoHandler: bus.NoHandlerHold, HopTimeout: time.Hour}, nil)
	d.start()
	for round := range 5 {
		d.mustPublishAround(s, round*n, (round+1)*n)
		rest()
	}
	ctx, cancel := context.WithTimeout(context.Background(), grace)
	defer cancel()
	before := time.Now()
	r, err := d.bus.Shutdown(ctx)
	d.want(errors.Is(err, bus.ErrNotDrained) && !r.Drained, "a shutdown that ran out of time: got %v, want not drained", err)
	equal(d, "abandoned", r.Stats.Abandoned, uint64(4*n))
	equal(d, "how long the shutdown waited", time.Since(before), grace)
	equal(d, "completed", r.Stats.Completed, uint64(n))
	equal(d, "abandoned envelopes named by the report", len(r.Abandoned), min(4*n, 1000))
	equal(d, "handlers named as stuck", len(r.Stuck), n)
	for k := n; k < 5*n; k++ {
		d.wantEnd(k, bus.Abandoned, reason.Shutdown)
	}
}

// recoversOnAllShards: one shedder hears of the ends on all shards, which here are all drops. Unlike in the
// other cases no silence follows the first overload, so it must recover while work keeps coming.
func recoversOnAllShards(d *bed) {
	const call = 4 * service // so that many shards need fewer envelopes
	n, env, next := d.allShards(), d.around(), 0
	s := d.stage("work", bus.StageConfig{Capacity: 100 * n, Concurrency: n, Shedder: shedder.Default("work")}, func(ctx context.Context, _ *bus.Envelope) error {
		_ = takeTime(ctx, call)
		return bus.Discard("nobody wants it")
	})
	d.start()
	offer := func(rounds int, load float64) (shed int) {
		for range rounds {
			for range n {
				err := d.try(s, env(next))
				d.want(err == nil || errors.Is(err, bus.ErrShed), "publish %d: %v", next, err)
				if next++; err != nil {
					shed++
				}
			}
			pass(time.Duration(float64(call) / load))
		}
		return shed
	}
	overload := func() {
		const rounds = 60
		shed := offer(rounds, 3)
		d.want(shed > rounds*n/3, "shed of %d envelopes at three times the capacity: got %d", rounds*n, shed)
	}
	overload()
	offer(12, 0.5) // a second, for what has queued up
	equal(d, "shed below capacity with no silence after the overload", offer(12, 0.5), 0)
	overload()
	pass(time.Minute)
	equal(d, "shed after a minute of silence", offer(12, 0.9), 0)
	d.mustDrain()
	st := d.stageStats(s)
	equal(d, "accepted and refused{shed}", st.Accepted+st.Refused[reason.Shed], uint64(next))
}
