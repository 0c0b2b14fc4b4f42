package bus_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/sedabus/seda/bus"
)

// unfinished is a journal of what was accepted and has not come to an end. One that is
// to outlast a crash writes to a disk before Append returns.
type unfinished struct {
	mu      sync.Mutex
	accepts int
	work    map[uint64]*resumption
}

// resumption is where, when and as what an envelope goes on.
type resumption struct {
	turn  int // among the accepts: ids are in no order
	stage string
	due   time.Time
	env   bus.Envelope
}

func (u *unfinished) Append(entries []bus.Entry) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, e := range entries {
		switch id := e.Envelope.ID(); {
		case e.Op == bus.OpAccept: // now: the end of what is cut off in a handler has no payload
			u.accepts++
			u.work[id] = &resumption{turn: u.accepts, stage: e.Stage, env: e.Envelope.Clone()}
			if e.NextKey != e.Envelope.Key { // a Clone has lost that
				u.work[id].env.Rekey(e.NextKey)
			}
		case e.Op == bus.OpDelay && e.Envelope.Attempt() == 0: // not that of a retry, which the next of its key would overtake
			u.work[id].due = e.Due
		case e.Op == bus.OpAdvance:
			r := u.work[id]
			r.stage, r.env = e.Next, e.Envelope.Clone()
			r.env.Key, r.env.Slip = e.NextKey, bus.Via(r.env.Slip.Stages()[1:]...)
		case e.Op == bus.OpRefuse, e.Op == bus.OpDeadLetter, e.Op == bus.OpSettle && e.End != bus.Abandoned:
			delete(u.work, id) // dead letters, too: those in the bus's store end with the process
		}
	}
	return nil
}

// left returns the work in the order of its accepts. What has fallen due is for later no more.
func (u *unfinished) left() []*resumption {
	u.mu.Lock()
	defer u.mu.Unlock()
	now := time.Now() // one for all: if their time came during the restore, the rest would overtake those that wait for it
	for _, r := range u.work {
		if !r.due.After(now) {
			r.due = time.Time{}
		}
	}
	return slices.SortedFunc(maps.Values(u.work), func(a, b *resumption) int { return cmp.Compare(a.turn, b.turn) })
}

// publishTo gives r to another bus, which has a journal of its own. Forget r only when that has succeeded.
func (r *resumption) publishTo(ctx context.Context, b *bus.Bus) error {
	if s, ok := b.Lookup(r.stage); ok && !r.due.IsZero() {
		_, err := s.PublishAt(ctx, r.due, &r.env)
		return err
	}
	return b.Publish(ctx, r.stage, &r.env)
}

// A report names what a shutdown has abandoned. A journal has the work itself, for the next
// start to publish again. What was in a handler may so be done twice.
func ExampleJournal() {
	start := func(journal bus.Journal, h bus.Handler) (*bus.Bus, *bus.Stage) {
		b := must(bus.New(bus.Config{Journal: journal}))
		s := must(b.Stage("mail", bus.StageConfig{}))
		check(s.Handle(h))
		check(b.Start())
		return b, s
	}
	journal := &unfinished{work: map[uint64]*resumption{}}
	hangs := make(chan struct{})
	b, s := start(journal, func(ctx context.Context, e *bus.Envelope) error {
		if e.Payload == "to Bo" {
			close(hangs)
			<-ctx.Done()
		}
		return ctx.Err()
	})
	must(s.Call(context.Background(), &bus.Envelope{Payload: "to Al"}))
	check(s.TryPublish(&bus.Envelope{Payload: "to Bo"}))
	check(s.TryPublish(&bus.Envelope{Payload: "to Cy"}))
	<-hangs
	fmt.Println(b.Close())

	next, _ := start(&unfinished{work: map[uint64]*resumption{}}, func(_ context.Context, e *bus.Envelope) error {
		fmt.Println(e.Payload)
		return nil
	})
	for _, r := range journal.left() {
		check(r.publishTo(context.Background(), next))
	}
	must(next.Shutdown(context.Background()))
	// Output:
	// bus: not drained: bus "bus": 2 abandoned, 1 stuck
	// to Bo
	// to Cy
}
