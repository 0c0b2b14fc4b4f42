package conformance

import (
	"context"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/shard"
)

func crossShard() []check {
	return []check{
		{name: "BothFull", run: func(d *bed) { fullRing(d, d.allShards(), "a", "b") }},
		{name: "KeysChange", run: keysChange},
		{name: "KeysChangeInARing", run: func(d *bed) { fullRing(d, d.allShards(), "a", "b", "c") }},
		{name: "RingOfSingleHomes", run: func(d *bed) { fullRing(d, 1, "a", "b", "c") }},
		{name: "FewerHomes", run: fewerHomes},
	}
}

// rekeying returns a handler that gives the envelope another key, of another shard if there is one.
func (d *bed) rekeying() bus.Handler {
	layout := shard.NewLayout(d.allShards())
	return func(_ context.Context, e *bus.Envelope) error {
		here, n := layout.Of(shard.Hash(e.Key)), (number(e)+e.Slip.Len())%16
		for keyOf(n) == e.Key || (d.kit.Shards > 1 && layout.Of(shard.Hash(keyOf(n))) == here) {
			n++
		}
		e.Rekey(keyOf(n))
		return nil
	}
}

// keysChange: two stages with few places, whose work goes to another shard with
// each hop, in both directions at once.
func keysChange(d *bed) {
	const all = 400
	c := bus.StageConfig{Capacity: 2, Concurrency: 64, HopTimeout: time.Hour}
	var keys [2 * all]string // that each envelope had at the stage before
	rekey := d.rekeying()
	h := func(ctx context.Context, e *bus.Envelope) error {
		if keys[number(e)] == e.Key {
			return bus.DeadLetter("it has kept its key over a hop")
		}
		keys[number(e)] = e.Key
		return rekey(ctx, e)
	}
	a, b := d.stage("a", c, h), d.stage("b", c, h)
	d.start()
	done := make(chan struct{}, 2)
	for i, from := range []*bus.Stage{a, b} {
		to := []*bus.Stage{b, a}[i]
		go func() {
			for n := i * all; n < (i+1)*all; n++ {
				e := d.env(n, to.Name(), from.Name(), to.Name())
				e.Key = keyOf(n % 16)
				if err := d.publish(from, e); err != nil {
					d.Errorf("publish %d: %v", n, err)
				}
			}
			done <- struct{}{}
		}()
	}
	for range cap(done) {
		<-done
	}
	d.mustDrain()
	for n := range 2 * all {
		r, _ := d.result(n)
		d.want(r.Err == nil, "envelope %d: %v", n, r.Err)
		d.wantEnd(n, bus.Completed, 0)
	}
}

// fullRing: the ring is filled while its handlers are held, so that it has more than its
// places when they go on. With less the place that a start gives back would move it.
func fullRing(d *bed, concurrency int, names ...string) {
	const laps = 20
	gate := d.gate()
	c := bus.StageConfig{Capacity: 3 * concurrency, Concurrency: concurrency, HopTimeout: time.Hour}
	var stages []*bus.Stage
	for _, name := range names {
		stages = append(stages, d.stage(name, c, gate.Handler(d.rekeying())))
	}
	d.start()
	n := 0
	for i, s := range stages {
		var via []string
		for k := range len(names) * laps {
			via = append(via, names[(i+k+1)%len(names)])
		}
		for before := -1; n > before; { // again when handlers have taken theirs, however the keys fall
			before = n
			for d.try(s, d.keyed(n, via...)) == nil {
				n++
			}
			rest()
		}
		equal(d, "depth of a stage of the ring", d.stageStats(s).Depth, c.Capacity)
	}
	gate.Open()
	d.mustDrain()
	for i := range n {
		d.wantEnd(i, bus.Completed, 0)
	}
}

// fewerHomes: one key's envelopes keep their order over stages of one handler, of
// as many as there are shards, and of one again.
func fewerHomes(d *bed) {
	one := d.stage("one", bus.StageConfig{Concurrency: 1}, func(context.Context, *bus.Envelope) error { return nil })
	d.stage("many", bus.StageConfig{Concurrency: 64, Order: bus.ByKey}, func(context.Context, *bus.Envelope) error { return nil })
	d.stage("last", bus.StageConfig{Concurrency: 1}, d.note)
	d.start()
	const keys, each = 5, 40
	for n := range keys * each {
		e := d.env(n, "many", "last")
		e.Key = keyOf(n % keys)
		if err := d.publish(one, e); err != nil {
			d.Fatal(err)
		}
	}
	d.mustDrain()
	var latest [keys]int
	for _, n := range d.seen() {
		d.want(n >= latest[n%keys], "key %d: envelope %d after %d", n%keys, n, latest[n%keys])
		latest[n%keys] = n
	}
	equal(d, "handled at the last stage", len(d.seen()), keys*each)
}
