package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// outage is a time in which the calls of one of three stages take longer than any
// deadline allows.
type outage struct {
	Shards, Stage int
	Heeds         bool // calls return when their deadline has passed
	Bare          bool // the stage has no shedder, while the others have
	Inside        bool // all have ShedInside
	Trickle       bool // one message in 10 s has no deadline, as a health check may
}

// What was learnt in an outage makes every deadline look hopeless, and what is refused or
// dropped for that teaches nothing better.
func TestWorkWithDeadlinesIsHandledAgainAfterAnOutage(t *testing.T) {
	for stage := range 3 {
		for _, o := range []outage{{}, {Heeds: true}, {Shards: 2}, {Bare: true}, {Trickle: true}, {Inside: true}, {Inside: true, Heeds: true, Shards: 2}} {
			o.Stage = stage
			t.Run(fmt.Sprintf("%+v", o), func(t *testing.T) { bustest.Run(t, bus.Config{Shards: o.Shards}, o.run) })
		}
	}
}

func (o outage) run(t *testing.T, b *bus.Bus) {
	t.Helper()
	const service, deadline, hang, gap = 10 * time.Millisecond, time.Second, 2 * time.Second, 200 * time.Millisecond
	var down atomic.Bool
	for i := range 3 {
		c := bus.StageConfig{Concurrency: 16, Blocking: true, ShedInside: o.Inside}
		if !o.Bare || i != o.Stage {
			c.Shedder = shedder.Default("")
		}
		bustest.Stage(t, b, fmt.Sprint("s", i), c, func(ctx context.Context, e *bus.Envelope) error {
			switch _, limited := e.Deadline(); {
			case i != o.Stage || !down.Load():
				time.Sleep(service)
			case o.Heeds && limited:
				<-ctx.Done()
			default:
				time.Sleep(hang)
			}
			return ctx.Err()
		})
	}
	bustest.Start(t, b)
	offer := func(d time.Duration, limited bool) float64 { // the share that completes
		var done atomic.Int64
		for i := range d / gap {
			e := bus.Envelope{Slip: bus.Via("s1", "s2"), OnDone: func(r bus.Result) {
				if r.End == bus.Completed {
					done.Add(1)
				}
			}}
			if limited && (!o.Trickle || i%50 != 0) {
				e.SetDeadline(time.Now().Add(deadline))
			}
			_ = b.Stages()[0].TryPublish(&e)
			time.Sleep(gap)
		}
		return float64(done.Load()) / float64(d/gap)
	}
	require.InDelta(t, 1, offer(10*time.Second, true), 0)
	down.Store(true)
	offer(3*time.Minute, o.Heeds) // without deadlines it is learnt to the full
	offer(time.Minute, true)
	down.Store(false)
	offer(15*time.Second, true)
	require.InDelta(t, 1, offer(time.Minute, true), 0.02)
}

// The pause between probes must not be counted in the service times of the outage.
func TestAnIdleStageTakesWorkSoonAfterAnOutage(t *testing.T) {
	const service, deadline = 10 * time.Millisecond, 500 * time.Millisecond
	for _, shards := range []int{0, 4} {
		for _, length := range []time.Duration{4 * time.Second, 10 * time.Second, 30 * time.Second} {
			bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
				var down atomic.Bool
				s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 4, Blocking: true}, func(ctx context.Context, _ *bus.Envelope) error {
					if down.Load() {
						<-ctx.Done()
					} else {
						time.Sleep(service)
					}
					return ctx.Err()
				})
				bustest.Start(t, b)
				offer := func(d time.Duration) (taken int) {
					for range d / service {
						var e bus.Envelope
						if e.SetDeadline(time.Now().Add(deadline)); s.TryPublish(&e) == nil {
							taken++
						}
						time.Sleep(service)
					}
					return taken
				}
				offer(10 * time.Second)
				down.Store(true)
				offer(length)
				require.LessOrEqual(t, offer(5*time.Second), 4*10, "no more than the handlers can take, one deadline each")
				down.Store(false)
				offer(2 * deadline)
				require.Equal(t, 100, offer(time.Second), "%d shards, after %v", shards, length)
			})
		}
	}
}

// A stage that has got slow for good is in no outage: work that can bear it must not find a probe in its way.
func TestProbesLeaveTheHandlerToSlowWorkThatIsInTime(t *testing.T) {
	const gap, every, rounds = 47 * time.Millisecond, 71, 40 // nothing comes just as a call ends
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			publish := sleepers(t, b, bus.StageConfig{Concurrency: 1})
			offer := func(service time.Duration) (taken int) {
				for i := range rounds * every {
					if i%every == 0 && publish(service, 1500*time.Millisecond) {
						taken++
					}
					publish(service, 500*time.Millisecond)
					time.Sleep(gap)
				}
				return taken
			}
			require.Equal(t, rounds, offer(10*time.Millisecond))
			require.GreaterOrEqual(t, offer(time.Second), rounds*3/4, "%d shards", shards)
		})
	}
}

// Slow work that comes seldom finds an early probe in its way nearly always: it must not have to get in to stop these.
func TestProbesGiveWayToSlowWorkThatWasRefused(t *testing.T) {
	const gap, every, rounds = 47 * time.Millisecond, 150, 10
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			publish := sleepers(t, b, bus.StageConfig{Concurrency: 1})
			offer := func(service time.Duration) (taken int) {
				for range rounds {
					for range every {
						publish(service, 500*time.Millisecond)
						time.Sleep(gap)
					}
					if publish(service, 1500*time.Millisecond) {
						taken++
					}
				}
				return taken
			}
			require.Equal(t, rounds, offer(10*time.Millisecond))
			require.GreaterOrEqual(t, offer(time.Second), rounds-2, "%d shards", shards)
		})
	}
}

// Slow work makes probes rare only while more of it is to be expected, and a probe would be in its way.
func TestSlowWorkInAnOutageNeedNotMakeProbesRare(t *testing.T) {
	const gap, slow, rounds = 190 * time.Millisecond, time.Second, 5
	for name, tc := range map[string]struct {
		stage  bus.StageConfig
		useful int // rounds that begin with work which is in time
		rare   bool
	}{
		"once, with one handler":  {bus.StageConfig{Concurrency: 1}, 1, false},
		"again, with one handler": {bus.StageConfig{Concurrency: 1}, rounds, true},
		"again, with idle ones":   {bus.StageConfig{Concurrency: 8}, rounds, false},
		"again, behind one key":   {bus.StageConfig{Concurrency: 8, Order: bus.ByKey}, rounds, true},
	} {
		bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			publish := sleepers(t, b, tc.stage)
			offer := func(service, d time.Duration) (taken int) {
				for range d / gap {
					if publish(service, slow/2) {
						taken++
					}
					time.Sleep(gap)
				}
				return taken
			}
			offer(10*time.Millisecond, 3*time.Minute)
			probes := offer(slow, 30*slow)
			for i := range rounds {
				if i < tc.useful {
					require.True(t, publish(slow, time.Minute), name)
				}
				probes = offer(slow, 30*slow)
			}
			if tc.rare {
				require.LessOrEqual(t, probes, 4, name)
			} else {
				require.GreaterOrEqual(t, probes, 12, name)
			}
		})
	}
}

// sleepers starts b with a stage, and returns what offers it work and says whether that was taken. If there are keys, it is all of one.
func sleepers(t *testing.T, b *bus.Bus, c bus.StageConfig) func(service, deadline time.Duration) bool {
	t.Helper()
	c.Blocking = true
	s := bustest.Stage(t, b, "s", c, bus.Typed(func(_ context.Context, d time.Duration, _ *bus.Envelope) error {
		time.Sleep(d)
		return nil
	}))
	bustest.Start(t, b)
	return func(service, deadline time.Duration) bool {
		e := bus.Envelope{Payload: service}
		if c.Order == bus.ByKey {
			e.Key = "k"
		}
		e.SetDeadline(time.Now().Add(deadline))
		return s.TryPublish(&e) == nil
	}
}

// patient is a stage of eight handlers of 100 ms at half of its capacity, with a shedder.
type patient struct {
	stage *bus.Stage
	hang  atomic.Int32 // so many calls wait for the gate
	gate  *bustest.Gate
	slow  atomic.Bool // calls take longer than their deadlines
	fail  atomic.Bool // calls fail at once
	keys  int
}

func newPatient(t *testing.T, b *bus.Bus, order bus.Order) *patient {
	t.Helper()
	p := &patient{gate: bustest.NewGate()}
	c := bus.StageConfig{Concurrency: 8, Blocking: true, Order: order, Shedder: shedder.Default("")}
	p.stage = bustest.Stage(t, b, "s", c, func(ctx context.Context, _ *bus.Envelope) error {
		switch {
		case p.hang.Add(-1) >= 0:
			return p.gate.Wait(context.WithoutCancel(ctx))
		case p.fail.Load():
			time.Sleep(200 * time.Microsecond)
			return bus.Discard("down")
		case p.slow.Load():
			time.Sleep(5 * time.Second)
		}
		time.Sleep(100 * time.Millisecond)
		return nil
	})
	bustest.Start(t, b)
	return p
}

// offer publishes for d, burst at a time, and returns the share that completes meanwhile.
func (p *patient) offer(d time.Duration, burst int) float64 {
	const gap = 25 * time.Millisecond
	var done atomic.Int64
	for i := range int(d / gap) {
		p.keys++
		e := bus.Envelope{Key: fmt.Sprint(p.keys % 50), OnDone: func(r bus.Result) {
			if r.End == bus.Completed {
				done.Add(1)
			}
		}}
		e.SetDeadline(time.Now().Add(2 * time.Second))
		if _ = p.stage.TryPublish(&e); (i+1)%burst == 0 {
			time.Sleep(time.Duration(burst) * gap)
		}
	}
	return float64(done.Load()) / float64(d/gap)
}

func TestSheddersGetOverIncidents(t *testing.T) {
	const moment = 10 * time.Second
	hang := func(p *patient, calls int32, d time.Duration) {
		p.hang.Store(calls)
		p.offer(d, 1)
	}
	for _, tc := range []struct {
		name     string
		order    bus.Order
		shards   int
		cold     bool
		incident func(*patient)
	}{
		{name: "all calls hang for an hour", incident: func(p *patient) {
			hang(p, 8, moment)
			time.Sleep(time.Hour)
			p.gate.Open()
		}},
		{name: "the first calls hang", cold: true, incident: func(p *patient) {
			hang(p, 8, time.Minute)
			p.gate.Open()
			p.offer(2*moment, 1)
		}},
		{name: "one call comes back after a minute", incident: func(p *patient) {
			hang(p, 1, time.Minute)
			p.gate.Open()
		}},
		{name: "one call of an outage never comes back", incident: func(p *patient) {
			p.slow.Store(true)
			hang(p, 1, time.Minute)
			p.slow.Store(false)
			p.offer(2*moment, 1)
		}},
		{name: "one key is stuck", order: bus.ByKey, incident: func(p *patient) { hang(p, 1, 3*time.Minute) }},
		{name: "one key is stuck on a shard", order: bus.ByKey, shards: 2, incident: func(p *patient) { hang(p, 1, 3*time.Minute) }},
		{name: "the first calls fail at once", cold: true, incident: func(p *patient) {
			p.fail.Store(true)
			p.offer(time.Minute, 1)
			p.fail.Store(false)
			p.offer(moment, 1)
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: tc.shards}, func(t *testing.T, b *bus.Bus) {
				p := newPatient(t, b, tc.order)
				defer p.gate.Open()
				if !tc.cold {
					p.offer(moment, 1)
				}
				tc.incident(p)
				require.Greater(t, p.offer(moment, 1), 0.95)
				require.Greater(t, p.offer(moment, 25), 0.95, "in bursts")
				require.Less(t, bustest.RequireBalanced(t, b).Stages[0].Depth, 140, "what waits for a stuck key is bounded")
			})
		})
	}
}

// Behind a probe of its key such work is not refused, nor does it end in time.
func TestProbesGiveWayToSlowWorkThatWasLateBehindOne(t *testing.T) {
	const gap, slow = 190 * time.Millisecond, time.Second
	bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		publish := sleepers(t, b, bus.StageConfig{Concurrency: 8, Order: bus.ByKey})
		offer := func(service, d time.Duration) (taken int) {
			for range d / gap {
				if publish(service, slow/2) {
					taken++
				}
				time.Sleep(gap)
			}
			return taken
		}
		offer(10*time.Millisecond, 10*time.Minute)
		offer(slow, 2*time.Minute)
		for probes := 0; probes == 0; {
			probes = offer(slow, gap)
		}
		require.True(t, publish(slow, 3*slow/2))
		require.LessOrEqual(t, offer(slow, 15*slow), 3)
	})
}

func TestAStageTakesWorkSoonAfterAnOutageBesideCallsThatLast(t *testing.T) {
	const gap, quick, slow = 47 * time.Millisecond, 10 * time.Millisecond, time.Second
	for _, shards := range []int{0, 4} {
		for _, length := range []time.Duration{60 * slow, 63 * slow, 66 * slow} {
			bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
				publish := sleepers(t, b, bus.StageConfig{Concurrency: 8})
				offer := func(service, d time.Duration) (taken int) {
					for range d / gap {
						if publish(service, slow/2) {
							taken++
						}
						time.Sleep(gap)
					}
					return taken
				}
				offer(quick, time.Minute)
				require.True(t, publish(2*time.Minute, time.Hour))
				offer(slow, length)
				require.LessOrEqual(t, offer(slow, 20*slow), 10, "one in four deadlines")
				offer(quick, 5*slow/2)
				require.Equal(t, 20, offer(quick, 20*gap), "%d shards, after %v", shards, length)
			})
		}
	}
}

// A probe must not be refused for its own next visit.
func TestASlipThatComesBackIsTakenSoonAfterAnOutage(t *testing.T) {
	const service, deadline, gap = 5 * time.Millisecond, 100 * time.Millisecond, 20 * time.Millisecond
	for _, via := range [][]string{{"s"}, {"s", "s"}} {
		for _, polls := range []int{0, 1} { // beside a call that lasts there are trials in place of probes
			sheddingEverywhere(t, fmt.Sprint(via, polls), func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 8, Blocking: true}, func(_ context.Context, e *bus.Envelope) error {
					takes, _ := e.Payload.(time.Duration)
					time.Sleep(takes)
					return nil
				})
				offer := func(n int, takes time.Duration) (taken int) {
					for range n {
						e := bus.Envelope{Slip: bus.Via(via...), Payload: takes}
						if e.SetDeadline(time.Now().Add(deadline)); s.TryPublish(&e) == nil {
							taken++
						}
						time.Sleep(gap)
					}
					return taken
				}
				offer(200, service)
				for range polls {
					require.NoError(t, s.TryPublish(&bus.Envelope{Payload: 8 * time.Second}))
				}
				offer(200, 5*deadline)
				offer(40, service)
				taken := offer(50, service)
				bustest.Drain(t, b)
				require.Equal(t, 50, taken)
			})
		}
	}
}

// Work without a deadline brings the mean down after an outage, so no probe makes the law start anew.
// The deviation is remembered for thousands of calls more.
func TestTheDeviationOfAnOutageGetsNoLightLoadRefused(t *testing.T) {
	const service, deadline, lump = 10 * time.Millisecond, 200 * time.Millisecond, 6
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 4, Blocking: true}, bus.Typed(func(_ context.Context, d time.Duration, _ *bus.Envelope) error {
				time.Sleep(d)
				return nil
			}))
			bustest.Start(t, b)
			oneByOne := func(n int, takes time.Duration) {
				for range n {
					require.NoError(t, s.TryPublish(&bus.Envelope{Payload: takes}))
					time.Sleep(takes + service)
				}
			}
			oneByOne(1000, service)
			oneByOne(10, time.Minute)
			oneByOne(600, service)

			refused := 0
			for range 400 { // a tenth of the capacity; two of each lump wait for one service
				for range lump {
					e := bus.Envelope{Payload: service}
					if e.SetDeadline(time.Now().Add(deadline)); s.TryPublish(&e) != nil {
						refused++
					}
				}
				time.Sleep(15 * service)
			}
			require.Zero(t, refused, "%d shards", shards)
		})
	}
}

// The surge is one that a fresh shedder takes whole.
func TestAnOutageDoesNotShrinkTheRoomForALaterSurge(t *testing.T) {
	const service, handlers = 10 * time.Millisecond, 4
	for _, every := range []int{1, 2} { // so many calls have one that is slow
		bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: handlers}, bus.Typed(func(_ context.Context, d time.Duration, _ *bus.Envelope) error {
				time.Sleep(d)
				return nil
			}))
			bustest.Start(t, b)
			offer := func(n int, takes, gap time.Duration) (refused int) {
				for range n {
					if s.TryPublish(&bus.Envelope{Payload: takes}) != nil {
						refused++
					}
					time.Sleep(gap)
				}
				return refused
			}
			offer(2000, service, service/2)
			for range 40 {
				offer(1, 3*time.Second, time.Second)
				offer(every-1, service, service)
			}
			time.Sleep(time.Minute)
			offer(700, service, service/2)
			require.Zero(t, offer(20*handlers, service, service/(2*handlers)), "one call in %d was slow", every)
		})
	}
}
