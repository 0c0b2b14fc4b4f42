package bus_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/sedabus/seda/bus"
)

// unfinished is a journal of what was accepted and has not come to an end. One that is
// to outlast a crash writes to a disk before Append returns.
type unfinished struct {
	mu   sync.Mutex
	work map[uint64]any
}

func (u *unfinished) Append(entries []bus.Entry) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, e := range entries {
		switch id := e.Envelope.ID(); {
		case e.Op == bus.OpAccept: // now: the end of what is cut off in a handler has no payload
			u.work[id] = e.Envelope.Payload
		case e.Op == bus.OpRefuse, e.Op == bus.OpDeadLetter, e.Op == bus.OpSettle && e.End != bus.Abandoned:
			delete(u.work, id)
		}
	}
	return nil
}

func (u *unfinished) payloads() (all []any) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(u.work)) {
		all = append(all, u.work[id])
	}
	return all
}

// A report names what a shutdown has abandoned. A journal has the work itself, for the next
// start to publish again. What was in a handler may so be done twice.
func ExampleJournal() {
	journal := &unfinished{work: map[uint64]any{}}
	b := must(bus.New(bus.Config{Journal: journal}))
	s := must(b.Stage("mail", bus.StageConfig{}))
	hangs := make(chan struct{})
	check(s.Handle(func(ctx context.Context, e *bus.Envelope) error {
		if e.Payload == "to Bo" {
			close(hangs)
			<-ctx.Done()
		}
		return ctx.Err()
	}))
	check(b.Start())
	must(s.Call(context.Background(), &bus.Envelope{Payload: "to Al"}))
	check(s.TryPublish(&bus.Envelope{Payload: "to Bo"}))
	check(s.TryPublish(&bus.Envelope{Payload: "to Cy"}))
	<-hangs
	fmt.Println(b.Close())
	fmt.Printf("%q\n", journal.payloads())
	// Output:
	// bus: not drained: bus "bus": 2 abandoned, 1 stuck
	// ["to Bo" "to Cy"]
}
