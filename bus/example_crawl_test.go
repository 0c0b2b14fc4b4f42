package bus_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/sedabus/seda/bus"
)

// A job whose handlers publish more work is done when every publish has had its
// Result. Shutdown waits for just that, but nothing can be redriven once it has
// begun. So this one counts Results first, and leaves the second round to Shutdown.
func ExampleBus_Shutdown_crawl() {
	links := map[string][]string{"/": {"/a", "/b"}, "/a": {"/", "/b"}, "/b": {"/c"}}
	ctx := context.Background() // from signal.NotifyContext, and Ctrl-C ends all waits
	b := must(bus.New(bus.Config{}))
	// The Capacity has to hold the whole frontier: a handler cannot wait for room that it has to make.
	fetch := must(b.Stage("fetch", bus.StageConfig{Concurrency: 4, Blocking: true, Capacity: 100_000, DedupWindow: 100_000}))

	var open sync.WaitGroup
	add := func(ctx context.Context, url string) error {
		open.Add(1)
		err := fetch.Publish(ctx, &bus.Envelope{
			Payload: url,
			Meta:    &bus.Meta{ID: url, Idempotency: url}, // the report names what is left by this ID
			OnDone:  func(bus.Result) { open.Done() },
		})
		if err != nil {
			open.Done() // what is refused has no Result
		}
		if errors.Is(err, bus.ErrDuplicate) {
			return nil
		}
		return err
	}
	var mended atomic.Bool
	check(fetch.Handle(bus.Typed(func(ctx context.Context, url string, _ *bus.Envelope) error {
		if url == "/b" && !mended.Load() {
			return errors.New("the server does not answer")
		}
		for _, link := range links[url] {
			if err := add(ctx, link); err != nil { // with the handler's context it is accepted during a shutdown
				return err
			}
		}
		return nil
	})))
	check(b.Start())
	check(add(ctx, "/"))

	done := make(chan struct{})
	go func() { open.Wait(); close(done) }()
	select {
	case <-done:
		mended.Store(true)
		again, err := b.Letters().Redrive(ctx, bus.RedriveOptions{}) // these have no OnDone
		fmt.Println("redriven:", again.Redriven, "no room for:", again.Refused, err)
	case <-ctx.Done():
	}
	report, err := b.Shutdown(ctx)
	fmt.Println(report.Stats.Account(), err)
	for _, left := range report.Abandoned {
		fmt.Println("left:", left.TextID)
	}
	// Output:
	// redriven: 1 no room for: 0 <nil>
	// accepted 5 = completed 4 + dead-lettered 1 + dropped 0 + abandoned 0 + pending 0 <nil>
}
