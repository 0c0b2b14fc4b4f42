package bustest_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"testing"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// started returns a running bus with one stage. In a test, Run, Stage and Start do that.
func started(c bus.StageConfig, h bus.Handler) (*bus.Bus, *bus.Stage) {
	b, err := bus.New(bus.Config{})
	if err != nil {
		log.Fatal(err)
	}
	s, err := b.Stage("work", c)
	if err != nil {
		log.Fatal(err)
	}
	if err := errors.Join(s.Handle(h), b.Start()); err != nil {
		log.Fatal(err)
	}
	return b, s
}

// imbalance says what is wrong with the account. In a test, Run and RequireBalanced look at that.
func imbalance(b *bus.Bus) error {
	var st bus.Stats
	b.ReadStats(&st)
	return st.Check()
}

func ExampleGate() {
	gate, ends := bustest.NewGate(), make(chan bus.Result, 2)
	b, s := started(bus.StageConfig{}, gate.Handler(nil))
	for range 2 {
		if err := s.TryPublish(&bus.Envelope{OnDone: func(r bus.Result) { ends <- r }}); err != nil {
			log.Fatal(err)
		}
	}
	gate.Pass(1)
	fmt.Println("first:", (<-ends).End)
	_ = b.Close() // the second is still at the gate
	fmt.Println("second:", (<-ends).End)
	fmt.Println("imbalance:", imbalance(b))
	// Output:
	// first: completed
	// second: abandoned
	// imbalance: <nil>
}

func ExampleRefuse() {
	var refuse bustest.Refuse
	b, s := started(bus.StageConfig{Shedder: refuse.Shedder()}, func(context.Context, *bus.Envelope) error { return nil })
	fmt.Println("shed:", errors.Is(s.TryPublish(&bus.Envelope{}), bus.ErrShed))
	refuse.Shed()
	fmt.Println("shed:", errors.Is(s.TryPublish(&bus.Envelope{}), bus.ErrShed))
	_ = b.Close()
	fmt.Println("imbalance:", imbalance(b))
	// Output:
	// shed: false
	// shed: true
	// imbalance: <nil>
}

// exampleT stands for the *testing.T that an example has not.
type exampleT struct{ testing.TB }

func (exampleT) Helper()                           {}
func (exampleT) Fatal(args ...any)                 { log.Fatal(args...) }
func (exampleT) Fatalf(format string, args ...any) { log.Fatalf(format, args...) }
func (exampleT) Logf(format string, args ...any)   { log.Printf(format, args...) }

func ExampleDrain() {
	var t exampleT
	b, s := started(bus.StageConfig{}, bus.Bool(func(_ context.Context, e *bus.Envelope) bool { return e.Payload != "bad" }))
	for _, p := range []string{"good", "bad", "good"} {
		if err := s.TryPublish(&bus.Envelope{Payload: p}); err != nil {
			t.Fatal(err)
		}
	}
	r := bustest.Drain(t, b) // fails the test if anything is left, or lost
	fmt.Println(r.Stats.Completed, "completed,", r.Stats.DeadLettered, "dead-lettered")
	// Output: 2 completed, 1 dead-lettered
}

func ExampleRequireBalanced() {
	var t exampleT
	b, s := started(bus.StageConfig{}, bustest.NewGate().Handler(nil))
	s.Suspend(bus.Hold{}) // nothing may be moving; in a bubble, synctest.Wait sees to that
	if err := s.TryPublish(&bus.Envelope{}); err != nil {
		t.Fatal(err)
	}
	fmt.Println("pending:", bustest.RequireBalanced(t, b).Pending)
	_ = b.Close()
	fmt.Println("abandoned:", bustest.RequireBalanced(t, b).Abandoned)
	// Output:
	// pending: 1
	// abandoned: 1
}
