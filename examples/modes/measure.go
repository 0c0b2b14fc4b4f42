package main

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sedabus/seda/bus"
)

// figures are what one run came to.
type figures struct {
	perSecond float64
	cpu       time.Duration // of one message, with who sends it; not with a rate
	p50, p99  time.Duration // only with a rate
	growth    time.Duration // of the delays, from the start of the run to its end
	hot       float64       // share of the busiest shard; 0 without shards
}

// delays collects those of one run.
type delays struct {
	mu  sync.Mutex
	all []time.Duration
}

func (d *delays) add(m *message) {
	if m.due.IsZero() {
		return
	}
	late := time.Since(m.due)
	d.mu.Lock()
	d.all = append(d.all, late)
	d.mu.Unlock()
}

func (d *delays) quantile(q float64) time.Duration {
	if len(d.all) == 0 {
		return 0
	}
	return d.all[int(q*float64(len(d.all)-1))]
}

// growth is by how much the last tenth of the messages was later than the first. It is to be called before they are sorted.
func (d *delays) growth() time.Duration {
	n := (len(d.all) + 9) / 10
	if n == 0 {
		return 0
	}
	return slices.Min(d.all[len(d.all)-n:]) - slices.Min(d.all[:n])
}

// measure runs the load once on a new bus with that many shards.
func measure(ctx context.Context, o *options, shards int) (f figures, err error) {
	b, err := bus.New(bus.Config{Shards: shards})
	if err != nil {
		return f, err
	}
	var late delays
	entry, route, err := buildStages(b, o, late.add)
	if err == nil {
		err = b.Start()
	}
	if err != nil {
		return f, err
	}
	// An interrupt does not wait for what is queued: with slow handlers that is minutes.
	defer context.AfterFunc(ctx, func() { _ = b.Close() })() //nolint:contextcheck // closing waits for nothing that a context could end

	runtime.GC() // what the run before has left is not this one's
	limited, cancel := context.WithTimeout(ctx, o.length)
	defer cancel()
	cpu, began := cpuTime(), time.Now()
	sent, err := produce(limited, o, entry, route)
	report, downErr := b.Shutdown(context.WithoutCancel(ctx))
	took := time.Since(began)
	cpu = cpuTime() - cpu
	if ctx.Err() != nil {
		return f, ctx.Err()
	}
	if err = errors.Join(err, downErr, balanced(&report, sent)); err != nil || sent == 0 {
		return f, err
	}
	growth := late.growth()
	slices.Sort(late.all)
	f = figures{
		perSecond: float64(sent) / took.Seconds(), cpu: cpu / time.Duration(sent),
		p50: late.quantile(0.5), p99: late.quantile(0.99), growth: growth,
	}
	if shards != 0 {
		f.hot = report.Stats.Stages[0].HotShardShare
	}
	return f, nil
}

// produce publishes until ctx ends and returns how much. With a rate one goroutine does
// it for all producers: several that wait for their moments would take the processors
// from those who are measured.
func produce(ctx context.Context, o *options, entry *bus.Stage, route bus.Slip) (uint64, error) {
	var sent atomic.Uint64
	publish := func(p *bus.Producer, n, i int, due time.Time) error {
		e := bus.Envelope{Payload: &message{due: due}, Key: o.key(n, i), Slip: route}
		if err := p.Publish(context.WithoutCancel(ctx), &e); err != nil {
			return err
		}
		sent.Add(1)
		return nil
	}
	if o.rate > 0 {
		err := o.pace(ctx, entry, publish)
		return sent.Load(), err
	}
	errs := make([]error, o.producers)
	var wg sync.WaitGroup
	for n := range o.producers {
		wg.Go(func() {
			p := entry.Producer()
			defer p.Close()
			for i := 0; ctx.Err() == nil && errs[n] == nil; i++ {
				errs[n] = publish(p, n, i, time.Time{})
			}
		})
	}
	wg.Wait()
	return sent.Load(), errors.Join(errs...)
}

// pace publishes each message when it is due, by one producer after the other.
func (o *options) pace(ctx context.Context, entry *bus.Stage, publish func(p *bus.Producer, n, i int, due time.Time) error) error {
	handles := make([]*bus.Producer, o.producers)
	for n := range handles {
		handles[n] = entry.Producer()
		defer handles[n].Close()
	}
	began := time.Now()
	for i := 0; ; i++ {
		due := began.Add(time.Duration(float64(i+1) / o.rate * float64(time.Second)))
		if !await(ctx, due) {
			return nil
		}
		if err := publish(handles[i%o.producers], i%o.producers, i/o.producers, due); err != nil {
			return err
		}
	}
}

// await waits until due, or until ctx ends: then it returns false. A sleep can last a
// millisecond longer than it is meant to, so the last part is spent looking.
func await(ctx context.Context, due time.Time) bool {
	if left := time.Until(due); left > 2*time.Millisecond {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(left - time.Millisecond):
		}
	}
	for time.Now().Before(due) {
		if ctx.Err() != nil {
			return false
		}
		runtime.Gosched()
	}
	return ctx.Err() == nil
}
