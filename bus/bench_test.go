package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// BenchmarkPublish is a publish that is let in and handled, and one that is
// refused, without and with the default shedder.
func BenchmarkPublish(b *testing.B) {
	b.Run("plain", func(b *testing.B) { benchPublish(b, bus.Config{}) })
	b.Run("shedder", func(b *testing.B) { benchPublish(b, bus.Config{NewShedder: shedder.Default}) })
	for name, newShedder := range map[string]func(string) *shedder.Shedder{"full": nil, "shed": shedder.Default} {
		plain, sharded := bus.Config{NewShedder: newShedder}, bus.Config{NewShedder: newShedder, Shards: bus.AutoShards}
		b.Run(name, func(b *testing.B) { benchRefused(b, plain, false) })
		b.Run(name+"-handle", func(b *testing.B) { benchRefused(b, plain, true) })
		b.Run(name+"-sharded", func(b *testing.B) { benchRefused(b, sharded, false) })
		b.Run(name+"-sharded-handle", func(b *testing.B) { benchRefused(b, sharded, true) })
	}
	b.Run("shed-moving", func(b *testing.B) { benchShedMoving(b, time.Time{}) })
	b.Run("shed-moving-deadline", func(b *testing.B) { benchShedMoving(b, time.Now().Add(time.Hour)) })
}

func benchPublish(b *testing.B, c bus.Config) {
	b.Helper()
	s, end := benchStage(b, c, func(context.Context, *bus.Envelope) error { return nil })
	e := &bus.Envelope{}
	b.ReportAllocs()
	shed := 0
	for b.Loop() {
		if s.Publish(b.Context(), e) != nil {
			shed++
		}
	}
	b.ReportMetric(float64(shed)/float64(b.N), "refused/op")
	end()
}

func benchRefused(b *testing.B, c bus.Config, handle bool) {
	b.Helper()
	open := make(chan struct{})
	var held atomic.Bool
	s, end := benchStage(b, c, func(context.Context, *bus.Envelope) error {
		if held.Load() {
			<-open
		}
		for began := time.Now(); time.Since(began) < 200*time.Microsecond; { // long enough for a bound below the capacity
		}
		return nil
	})
	e := &bus.Envelope{}
	for range 100 {
		if _, err := s.Call(b.Context(), e); err != nil {
			b.Fatal(err)
		}
	}
	held.Store(true)
	try := s.TryPublish
	if handle {
		p := s.Producer()
		defer p.Close()
		try = p.TryPublish
	}
	for try(e) == nil {
	}
	b.ReportAllocs()
	accepted := 0
	for b.Loop() {
		if try(e) == nil {
			accepted++
		}
	}
	b.ReportMetric(float64(accepted)/float64(b.N), "accepted/op")
	close(open)
	end()
}

// benchShedMoving floods a stage whose handler ends a call each 200 µs.
func benchShedMoving(b *testing.B, deadline time.Time) {
	b.Helper()
	s, end := benchStage(b, bus.Config{NewShedder: shedder.Default}, func(context.Context, *bus.Envelope) error {
		for began := time.Now(); time.Since(began) < 200*time.Microsecond; {
		}
		return nil
	})
	e := &bus.Envelope{}
	e.SetDeadline(deadline)
	b.ReportAllocs()
	for b.Loop() {
		_ = s.TryPublish(e)
	}
	end()
}

func benchStage(b *testing.B, c bus.Config, h bus.Handler) (s *bus.Stage, end func()) {
	b.Helper()
	bs, err := bus.New(c)
	if err != nil {
		b.Fatal(err)
	}
	if s, err = bs.Stage("s", bus.StageConfig{Capacity: 4096}); err != nil {
		b.Fatal(err)
	}
	if err := s.Handle(h); err != nil {
		b.Fatal(err)
	}
	if err := bs.Start(); err != nil {
		b.Fatal(err)
	}
	return s, func() {
		if _, err := bs.Shutdown(context.Background()); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkLone is an envelope that finds three stages without anything to do, from
// its publish to its last handler: run it with -cpu 1 to see the work alone.
func BenchmarkLone(b *testing.B) {
	for _, shards := range []int{0, 8} {
		b.Run(fmt.Sprint("shards=", shards), func(b *testing.B) {
			one := echoOn(b, bustest.New(b, bus.Config{Shards: shards}), bus.StageConfig{Concurrency: 2}, 2)
			b.ReportAllocs()
			for b.Loop() {
				one()
			}
		})
	}
}

// BenchmarkPin is what threads of their own cost shards, in three stages: an envelope that
// comes alone, and a producer that keeps them busy with 1 µs for each call.
func BenchmarkPin(b *testing.B) {
	configs := []bus.Config{{Shards: bus.AutoShards}, {Shards: bus.AutoShards, Pin: func(int) error { return nil }}}
	for _, c := range configs {
		b.Run(fmt.Sprint("lone/pinned=", c.Pin != nil), func(b *testing.B) {
			one := echoOn(b, bustest.New(b, c), bus.StageConfig{}, 2)
			for b.Loop() {
				one()
			}
		})
	}
	work := func(context.Context, *bus.Envelope) error {
		for began := time.Now(); time.Since(began) < time.Microsecond; {
		}
		return nil
	}
	for _, c := range configs {
		b.Run(fmt.Sprint("busy/pinned=", c.Pin != nil), func(b *testing.B) {
			on := bustest.New(b, c)
			p := bustest.Stage(b, on, "first", bus.StageConfig{}, work).Producer()
			defer p.Close()
			bustest.Stage(b, on, "second", bus.StageConfig{}, work)
			bustest.Stage(b, on, "third", bus.StageConfig{}, work)
			bustest.Start(b, on)
			e := &bus.Envelope{Slip: bus.Via("second", "third")}
			for i := 0; b.Loop(); i++ {
				e.Key = "abcdefghijklmnop"[i%16:][:1]
				if err := p.Publish(b.Context(), e); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkRefuse is a publish to a stage that is full because it is suspended.
func BenchmarkRefuse(b *testing.B) {
	for _, shards := range []int{0, 2, 8} {
		for _, service := range []time.Duration{0, 50 * time.Microsecond} {
			s, end := benchStage(b, bus.Config{Shards: shards}, func(context.Context, *bus.Envelope) error {
				for began := time.Now(); time.Since(began) < service; {
				}
				return nil
			})
			for i := range 200 {
				must(s.Call(b.Context(), &bus.Envelope{Key: fmt.Sprint(i)}))
			}
			s.Suspend(bus.Hold{})
			p, e := s.Producer(), &bus.Envelope{}
			for i, try := range []func(*bus.Envelope) error{s.TryPublish, p.TryPublish} {
				b.Run(fmt.Sprintf("shards=%d/service=%v/%s", shards, service, []string{"plain", "producer"}[i]), func(b *testing.B) {
					for try(e) == nil {
					}
					for b.Loop() {
						if try(e) == nil {
							b.Fatal("it was not full")
						}
					}
				})
			}
			s.Resume("")
			end()
		}
	}
}
