package conformance

import (
	"context"
	"runtime"
	"testing/synctest"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/retry"
)

// Like those of wide.go, the cases of this file have their work on all shards.

// expiresOnAllShards: a stage of each kind has its own way to the next envelope, and each looks at the deadline.
func expiresOnAllShards(d *bed) {
	const each = 20
	n := d.allShards()
	topic := d.stage("topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
	pull := d.stage("pull", bus.StageConfig{Pull: true}, nil)
	holds := []*bus.Stage{
		d.stage("plain", bus.StageConfig{Concurrency: n}, d.note),
		d.stage("by-key", bus.StageConfig{Concurrency: 2 * n, Order: bus.ByKey}, d.note),
		d.stage("classes", bus.StageConfig{Concurrency: n, Classes: []bus.Class{{Name: "a"}, {Name: "b"}}}, d.note),
		pull,
		d.subscribe(topic, "copies", bus.StageConfig{Concurrency: n}, d.note),
	}
	d.start()
	var inTime []int
	for i, s := range []*bus.Stage{holds[0], holds[1], holds[2], pull, topic} {
		holds[i].Suspend(bus.Hold{For: time.Second})
		for k := i * each; k < (i+1)*each; k++ {
			e := d.due(k, []time.Duration{time.Second / 2, time.Hour}[k%2])
			e.Key = keyOf(k)
			d.want(d.try(s, e) == nil, "publish %d to %q was refused", k, s.Name())
			if k%2 == 1 {
				inTime = append(inTime, k)
			}
		}
	}
	pass(time.Second)
	rest()
	for l, err := pull.TryReceive(); err == nil; l, err = pull.TryReceive() {
		d.want(d.note(d.ctx, l.Envelope()) == nil && l.Ack() == nil, "a lease could not be settled")
	}
	d.mustDrain()
	sameOrder(d, "an envelope was handled after its deadline: handled", sorted(d.seen()), inTime)
	equal(d, "dropped{expired}", d.stats().Dropped[reason.Expired], uint64(len(inTime)))
}

// endsInEveryWay is a handler whose envelopes leave in all ways but by a plain acknowledgement.
func endsInEveryWay(s **bus.Stage) bus.Handler {
	return func(ctx context.Context, e *bus.Envelope) error {
		switch number(e) % 12 {
		case 0:
			panicsText.explode()
		case 1:
			runtime.Goexit()
		case 2:
			(*s).Cancel(e.ID())
			return ctx.Err()
		case 3, 4:
			return errWanted
		case 5:
			e.Push("nowhere")
		case 6:
			e.Push("stuck")
		case 7:
			e.Rekey("other")
			e.Push("next")
		}
		return nil
	}
}

// spoil makes the publish of some envelopes fail, or them expire, and says whether it is to be accepted.
func spoil(e *bus.Envelope, cancel func()) (accepted bool) {
	n := number(e)
	switch n % 12 {
	case 4:
		e.SetDeadline(time.Now().Add(time.Second)) // before its retry
		return true
	case 8:
		e.SetDeadline(time.Now().Add(-time.Second))
	case 9:
		e.Meta = &bus.Meta{Idempotency: "seen"}
		return n == 9
	case 10:
		e.Payload = "no number"
	case 11:
		cancel()
	default:
		return true
	}
	return false
}

// creditOnAllShards: a credit is acquired on one shard and spent on another, or not at all because the publish is refused.
func creditOnAllShards(d *bed) {
	var s *bus.Stage
	s = d.wide(bus.StageConfig{
		Full: bus.Credit, Credit: bus.CreditConfig{Window: window, Lease: time.Hour}, DedupWindow: 100, Accepts: bus.TypeOf[int](),
		Retry: retry.Policy{MaxAttempts: 2, Kind: retry.Constant, Base: 2 * time.Second},
	}, endsInEveryWay(&s))
	d.stage("next", bus.StageConfig{}, returns(nil))
	d.stage("stuck", bus.StageConfig{Capacity: 1, NoHandler: bus.NoHandlerHold}, nil)
	d.start()
	p := s.Producer()
	for n := range 48 {
		ctx, cancel := context.WithTimeout(d.ctx, time.Minute)
		if p.Credits() == 0 {
			d.want(p.Acquire(ctx, 2) == nil, "no credits came back for envelope %d", n)
		}
		e := d.keyed(n)
		accepted := spoil(e, cancel)
		err := p.Publish(ctx, e)
		cancel()
		d.want(accepted == (err == nil), "publish %d with a credit in hand: %v", n, err)
		if accepted {
			d.noteAccepted(n)
		}
	}
	p.Close()
	pass(time.Minute)
	d.free(s, "after ends and refusals of every kind", window)
	p = s.Producer()
	defer p.Close()
	d.acquireAll(p)
	_ = d.bus.Close()
	equal(d, "credits in hand of a closed bus", books(d, s).InHand, 0)
}

// permitNotNeeded: the stage that is next for the only permit has nothing to start any more when that comes.
func permitNotNeeded(d *bed, meanwhile func(next *bus.Stage)) {
	gate := d.gate()
	hog := d.stage("hog", bus.StageConfig{Blocking: true}, gate.Handler(nil))
	next := d.stage("next", bus.StageConfig{Concurrency: d.allShards()}, returns(nil))
	last := d.stage("last", bus.StageConfig{Concurrency: d.allShards()}, d.note)
	d.start()
	d.mustPublish(hog, 0, 1)
	rest()
	d.mustPublishKeyed(next, 1, 20)
	rest()
	d.mustPublishKeyed(last, 20, 40)
	meanwhile(next)
	rest()
	equal(d, "handled without a permit", len(d.seen()), 0)
	gate.Open()
	synctest.Wait()
	equal(d, "handled behind a stage that had no use for the permit", len(d.seen()), 20)
	next.Resume("")
	d.mustDrain()
}

// wedgedOnTheWay: what a producer has published before and behind the wedged envelope travels on.
func wedgedOnTheWay(d *bed, concurrency, wedges int) {
	const all = 100
	gate := d.gate()
	s := d.stage("work", bus.StageConfig{Concurrency: concurrency, Batch: 16, Blocking: true}, func(ctx context.Context, e *bus.Envelope) error {
		if number(e) == wedges {
			return gate.Wait(ctx)
		}
		return nil
	})
	d.stage("last", bus.StageConfig{}, d.note)
	d.start()
	p := s.Producer()
	defer p.Close()
	d.queued(s, func() {
		for n := range all {
			d.want(p.TryPublish(d.env(n, "last")) == nil, "publish %d was refused", n)
			d.noteAccepted(n)
		}
	})
	pass(time.Second)
	rest()
	sameOrder(d, "travelled on beside the wedged handler", sorted(d.seen()), append(upTo(0, wedges), upTo(wedges+1, all)...))
	gate.Open()
	d.mustDrain()
}

// copiesOnAllShards: what one subscriber writes and retries the other does not see, whichever shard has the copy.
func copiesOnAllShards(d *bed) {
	const all = 40
	topic := d.stage("topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
	c := bus.StageConfig{Concurrency: d.allShards(), Retry: retry.Policy{MaxAttempts: 2}}
	writes := d.subscribe(topic, "writes", c, func(_ context.Context, e *bus.Envelope) error {
		e.Payload = -1
		e.Headers[0].Value = "written over" // SetHeader would make an array of its own
		if e.Attempt() == 1 {
			return errWanted
		}
		return nil
	})
	reads := d.subscribe(topic, "reads", c, d.noting(func(_ context.Context, e *bus.Envelope) error {
		if v, _ := e.Header("h"); v != "as published" || e.Attempt() != 1 {
			d.Errorf("a copy after another subscriber's retry: header %q, attempt %d", v, e.Attempt())
		}
		return nil
	}))
	d.start()
	d.queued(reads, func() {
		for n := range all {
			e := d.keyed(n)
			e.SetHeader("h", "as published")
			d.want(d.try(topic, e) == nil, "publish %d was refused", n)
		}
		equal(d, "calls of the subscriber that retries", d.stageStats(writes).Delivered, 2*all)
	})
	d.mustDrain()
	sameOrder(d, "copies handled once each", sorted(d.seen()), upTo(0, all))
	equal(d, "completed", d.stats().Completed, all)
}
