package main

import (
	"context"
	"strconv"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
)

// feature is a row of the table.
type feature struct {
	name   string
	config bus.StageConfig
	// fill sets what the feature needs in the i-th envelope.
	fill func(e *bus.Envelope, i int)
	shed bool // with a shedder that lets all of it in
	call bool // each publisher waits for the reply
}

var (
	keys    = texts("key-", 64)
	metas   = senders(keys)
	classes = []*bus.Meta{{Class: "high"}, {Class: "low"}}
	headers = []bus.Header{{Name: "tenant", Value: "blue"}, {Name: "trace", Value: "0af7651916cd43dd8448eb211c80319c"}}
	distant = time.Now().Add(24 * time.Hour)
)

// features are all of them; the first is what the others are compared with.
var features = []feature{
	{name: "none"},
	{name: "two headers", fill: func(e *bus.Envelope, _ int) { e.Headers = headers }},
	{name: "retry policy", config: bus.StageConfig{Retry: retry.Policy{MaxAttempts: 3, Kind: retry.Exponential, Base: time.Millisecond}}},
	{name: "`OnDone`", fill: func(e *bus.Envelope, _ int) { e.OnDone = func(bus.Result) {} }},
	{name: "deadline", fill: func(e *bus.Envelope, _ int) { e.SetDeadline(distant) }},
	{name: "`HandlerTimeout`", config: bus.StageConfig{HandlerTimeout: time.Second}},
	{name: "two classes", config: bus.StageConfig{Classes: []bus.Class{{Name: "high"}, {Name: "low"}}}, fill: mixed},
	{name: "`Order: InOrder`", config: bus.StageConfig{Order: bus.InOrder}},
	{name: "`Order: ByKey`, 64 keys", config: bus.StageConfig{Order: bus.ByKey}, fill: func(e *bus.Envelope, i int) { e.Key = keys[i%len(keys)] }},
	{name: "`Full: Credit`", config: bus.StageConfig{Full: bus.Credit}},
	{name: "`Full: DropOldest`", config: bus.StageConfig{Full: bus.DropOldest}},
	{name: "shedder", shed: true},
	{name: "shedder, 64 senders", shed: true, fill: func(e *bus.Envelope, i int) { e.Meta = metas[i%len(metas)] }},
	{name: "`ExactTiming`", config: bus.StageConfig{ExactTiming: true}},
	{name: "`DedupWindow`", config: bus.StageConfig{DedupWindow: 10_000}, fill: unique},
	{name: "`Call`", call: true},
	{name: "`Pull`: `Receive`, `Ack`", config: bus.StageConfig{Pull: true}},
}

func texts(prefix string, n int) (all []string) {
	for i := range n {
		all = append(all, prefix+strconv.Itoa(i))
	}
	return all
}

func senders(names []string) (all []*bus.Meta) {
	for _, name := range names {
		all = append(all, &bus.Meta{Sender: name})
	}
	return all
}

// mixed has each publisher change the class with every envelope.
func mixed(e *bus.Envelope, i int) { e.Meta = classes[i/publishers%len(classes)] }

func unique(e *bus.Envelope, i int) { e.Meta = &bus.Meta{Idempotency: strconv.Itoa(i)} }

// start starts a bus with one stage that has the feature.
func (f *feature) start(shards int) (*bus.Bus, *bus.Stage, error) {
	b, err := bus.New(bus.Config{Shards: shards})
	if err != nil {
		return nil, nil, err
	}
	c := f.config
	c.Concurrency = handlers
	if f.shed {
		if c.Shedder, err = shedder.New(shedder.Config{Adaptive: shedder.AdaptiveConfig{MinTarget: time.Minute}}); err != nil {
			return nil, nil, err
		}
	}
	s, err := b.Stage("s", c)
	if err != nil {
		return nil, nil, err
	}
	if !c.Pull {
		if err := s.Handle(func(context.Context, *bus.Envelope) error { return nil }); err != nil {
			return nil, nil, err
		}
	}
	return b, s, b.Start()
}

// publish is the publisher number who: until the end, one message after the other.
func (f *feature) publish(s *bus.Stage, w way, who int, end time.Time) error {
	ctx := context.Background()
	publish := s.Publish
	switch {
	case w.batch && w.handle:
		return f.publishInPlace(s.Producer(), who, end)
	case w.batch:
		return f.publishSlices(s, who, end)
	case f.call:
		publish = func(ctx context.Context, e *bus.Envelope) error { _, err := s.Call(ctx, e); return err }
	case w.handle:
		p := s.Producer()
		defer p.Close()
		publish = p.Publish
	}
	var e bus.Envelope // one for all: through a function value each would be allocated
	for i := 0; i%perLook != 0 || time.Now().Before(end); i++ {
		f.prepare(&e, i, who)
		if err := publish(ctx, &e); err != nil {
			return err
		}
	}
	return nil
}

// prepare makes e the i-th envelope of a publisher.
func (f *feature) prepare(e *bus.Envelope, i, who int) {
	if f.fill != nil {
		f.fill(e, i*publishers+who)
	}
}

// publishSlices is publish by Stage.PublishBatch.
func (f *feature) publishSlices(s *bus.Stage, who int, end time.Time) (err error) {
	es := make([]bus.Envelope, perLook)
	for sent := 0; err == nil && time.Now().Before(end); sent += perLook {
		for i := range es {
			f.prepare(&es[i], sent+i, who)
		}
		_, err = s.PublishBatch(context.Background(), es, nil)
	}
	return err
}

// publishInPlace is publish by the batches of p, which it closes.
func (f *feature) publishInPlace(p *bus.Producer, who int, end time.Time) (err error) {
	defer p.Close()
	for sent := 0; err == nil && time.Now().Before(end); sent += perLook {
		b := p.Begin(perLook)
		for i := range perLook {
			f.prepare(b.Next(), sent+i, who)
		}
		_, err = b.Publish(context.Background())
	}
	return err
}
