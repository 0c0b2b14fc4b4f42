package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/invariant"
	"github.com/sedabus/seda/internal/pipes"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
	"github.com/sedabus/seda/tune/client"
)

// plant is a real bus with one stage, work, behind its real API, all in the
// virtual time of a bubble.
type plant struct {
	t       *testing.T
	bus     *bus.Bus
	stage   *bus.Stage
	api     *tune.API
	handler http.Handler // what agents reach; the API by default
	events  []Event
	telling sync.Mutex
	net     *pipes.Listener
	rand    *rand.Rand
}

// newPlant starts a stage whose handler is work, at a concurrency that the
// program has set itself.
func newPlant(t *testing.T, concurrency int, work func(context.Context) error) *plant {
	t.Helper()
	return newPlantOn(t, 0, concurrency, work)
}

// newPlantOn is newPlant on a bus with that many shards.
func newPlantOn(t *testing.T, shards, concurrency int, work func(context.Context) error) *plant {
	t.Helper()
	b, err := bus.New(bus.Config{Name: "shop", Shards: shards})
	require.NoError(t, err)
	s, err := b.Stage("work", bus.StageConfig{Capacity: 10_000, Concurrency: concurrency, Full: bus.Reject, Blocking: shards > 0})
	require.NoError(t, err)
	require.NoError(t, s.Handle(func(ctx context.Context, _ *bus.Envelope) error { return work(ctx) }))
	require.NoError(t, b.Start())
	a, err := tune.New(b, tune.Options{Open: true})
	require.NoError(t, err)
	p := &plant{t: t, bus: b, stage: s, api: a, handler: a, net: pipes.Listen(), rand: rand.New(rand.NewPCG(1, 2))}
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.handler.ServeHTTP(w, r) })}
	go func() { _ = srv.Serve(p.net) }() // ends with the test
	t.Cleanup(func() {
		_ = srv.Close()
		a.Close()
		bustest.Drain(t, b)
	})
	return p
}

// agent returns an agent that follows a policy for the stage.
func (p *plant) agent(name string, s Stage) *Agent {
	policy := &Policy{Stages: map[string]Stage{"work": s}}
	require.NoError(p.t, policy.Complete())
	c, err := client.New(client.Config{Attempts: 1, Dial: p.net.Dial})
	require.NoError(p.t, err)
	return &Agent{Policy: policy, Client: c, Name: name, Tell: func(e Event) {
		p.telling.Lock() // by several agents
		defer p.telling.Unlock()
		p.events = append(p.events, e)
	}}
}

// run lets an agent work for a time, at rate(t) arrivals a second, by chance.
func (p *plant) run(a *Agent, length time.Duration, rate func(time.Duration) float64) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), length)
	defer cancel()
	var both sync.WaitGroup
	both.Go(func() {
		for begin := time.Now(); ctx.Err() == nil; {
			time.Sleep(time.Duration(p.rand.ExpFloat64() / rate(time.Since(begin)) * float64(time.Second)))
			_ = p.stage.TryPublish(&bus.Envelope{}) // a refusal is part of the load
		}
	})
	assert.NoError(p.t, a.Run(ctx))
	both.Wait()
	a.Client.Close()
}

// Handlers that hang hold their workers. An agent that followed the load of the
// others alone would take away all that still work.
func TestHandlersThatHangAreNotTakenForIdle(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]time.Duration{"with a time limit": time.Second, "without": 0} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const hung = 4
				back := make(chan struct{})
				var calls atomic.Int64
				p := newPlant(t, 8, func(context.Context) error {
					if calls.Add(1) <= hung {
						<-back
					}
					time.Sleep(20 * time.Millisecond)
					return nil
				})
				defer close(back)
				require.NoError(t, p.stage.Tune(func(c *bus.StageConfig) { c.HandlerTimeout = limit }))
				a := p.agent("agent", Stage{OfferedLoad: .8, Max: 64, DownAfter: Duration{10 * time.Second}})
				p.run(a, 5*time.Minute, func(time.Duration) float64 { return 100 })
				for _, c := range p.changes() {
					assert.Greater(t, c, hung, "%+v", p.events)
				}
				assert.Less(t, len(p.changes()), 6)
				done := calls.Load()
				p.run(a, time.Minute, func(time.Duration) float64 { return 100 })
				assert.Greater(t, calls.Load()-done, int64(2000), "it must not stand still")
			})
		})
	}
}

// changes are the concurrencies that the agent set, one after the other.
func (p *plant) changes() (to []int) {
	for _, e := range p.events {
		if e.To != 0 {
			to = append(to, e.To)
		}
	}
	return to
}

// turns is how often the changes went the other way than the one before.
func turns(from int, to []int) (n int) {
	last := 0
	for _, c := range to {
		way := 1
		if c < from {
			way = -1
		}
		if last != 0 && way != last {
			n++
		}
		last, from = way, c
	}
	return n
}

// busyFor handles for d on average.
func busyFor(d time.Duration) func(context.Context) error {
	return func(context.Context) error {
		time.Sleep(d)
		return nil
	}
}

func constant(rate float64) func(time.Duration) float64 {
	return func(time.Duration) float64 { return rate }
}

const service = 800 * time.Millisecond // of the handlers, mostly

// targets are the three kinds, each for the same stage.
var targets = map[string]Stage{
	"utilisation":  {Utilisation: 0.8, Max: 100},
	"offered load": {OfferedLoad: 0.8, Max: 100},
	"wait":         {Wait: Duration{200 * time.Millisecond}, Max: 100},
}

// How often the agent may change its mind: no load may make it swing. A turn is a
// change against the way of the one before.
func TestLoadsDoNotMakeItSwing(t *testing.T) {
	t.Parallel()
	type most struct{ changes, turns int }
	for _, load := range []struct {
		name   string
		length time.Duration
		rate   func(time.Duration) float64
		most   map[string]most
	}{
		{"constant", time.Hour, constant(5), map[string]most{"utilisation": {6, 3}, "offered load": {4, 2}, "wait": {9, 6}}},
		{"steps", 40 * time.Minute, func(t time.Duration) float64 {
			if t > 10*time.Minute && t < 25*time.Minute {
				return 20
			}
			return 5
		}, map[string]most{"utilisation": {20, 3}, "offered load": {10, 3}, "wait": {24, 5}}},
		{"bursts", 30 * time.Minute, func(t time.Duration) float64 {
			if t%time.Minute < 10*time.Second {
				return 20
			}
			return 5
		}, map[string]most{"utilisation": {12, 3}, "offered load": {6, 2}, "wait": {24, 7}}},
		// Waves that are shorter than the stabilisation window are not followed.
		{"fast waves", 30 * time.Minute, wave(20 * time.Second), map[string]most{"utilisation": {12, 3}, "offered load": {5, 2}, "wait": {14, 5}}},
		// Three long ones turn six times themselves.
		{"slow waves", time.Hour, wave(20 * time.Minute), map[string]most{"utilisation": {44, 8}, "offered load": {32, 8}, "wait": {42, 11}}},
	} {
		if invariant.Enabled && load.name != "constant" {
			continue // each of these runs takes a quarter of a minute then
		}
		for name, target := range targets {
			t.Run(load.name+"/"+name, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					p := newPlant(t, 4, busyFor(service))
					p.run(p.agent("agent", target), load.length, load.rate)
					got, limit := p.changes(), load.most[name]
					var s bus.StageStats
					p.stage.ReadStats(&s)
					t.Logf("changes %d, turns %d, wait p99 %v: %v", len(got), turns(4, got), s.Wait.Quantile(.99), got)
					assert.LessOrEqual(t, len(got), limit.changes)
					assert.LessOrEqual(t, turns(4, got), limit.turns)
					assert.NotEmpty(t, got, "4 handlers are too few for each of these loads")
				})
			})
		}
	}
}

func wave(length time.Duration) func(time.Duration) float64 {
	return func(t time.Duration) float64 { return 10 + 5*math.Sin(2*math.Pi*t.Seconds()/length.Seconds()) }
}

func TestGoesFarWithoutOvershoot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 20, busyFor(10*time.Second))
		p.run(p.agent("agent", Stage{OfferedLoad: 0.8, Max: 5000}), 3*time.Minute, constant(80))
		got := p.changes()
		t.Log(got)
		require.NotEmpty(t, got)
		assert.LessOrEqual(t, len(got), 12)
		assert.Greater(t, got[len(got)-1], 900, "1,000 are wanted")
		for _, c := range got {
			assert.Less(t, c, 1500)
		}
	})
}

// What the handlers call does ten things at once and no more: the longer the
// queue there, the longer each call takes.
func TestMoreHandlersThanHelpAreTakenBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		database := make(chan struct{}, 10)
		p := newPlant(t, 10, func(ctx context.Context) error {
			database <- struct{}{}
			defer func() { <-database }()
			return busyFor(service)(ctx)
		})
		p.run(p.agent("agent", Stage{OfferedLoad: 0.8, Max: 1000}), 30*time.Minute, constant(30))
		got := p.changes()
		t.Log(got)
		require.NotEmpty(t, got)
		assert.LessOrEqual(t, len(got), 16, "one attempt in ten minutes")
		for _, c := range got {
			assert.LessOrEqual(t, c, 80, "no climb without end")
		}
		assert.Equal(t, 10, p.stage.Config().Concurrency)
	})
}

func TestWhenTheAgentIsGoneTheProgramHasItsOwnValueAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 4, busyFor(service))
		p.run(p.agent("agent", Stage{OfferedLoad: 0.8, Max: 100}), time.Minute, constant(20))
		assert.Greater(t, p.stage.Config().Concurrency, 15)
		time.Sleep(15 * time.Second)
		assert.Greater(t, p.stage.Config().Concurrency, 15, "one that is started anew goes on from there")
		again := p.agent("agent", Stage{OfferedLoad: 0.8, Max: 100})
		p.events = nil
		p.run(again, time.Minute, constant(20))
		assert.LessOrEqual(t, len(p.changes()), 1)
		time.Sleep(31 * time.Second)
		assert.Equal(t, 4, p.stage.Config().Concurrency)
	})
}

func TestTwoAgentsDoNotShareAStage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 4, busyFor(service))
		first, second := p.agent("first", Stage{OfferedLoad: 0.8, Min: 10, Max: 10}), p.agent("second", Stage{OfferedLoad: 0.8, Min: 20, Max: 20})
		var telling sync.Mutex
		var told []Event
		second.Tell = func(e Event) {
			telling.Lock()
			defer telling.Unlock()
			told = append(told, e)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		over := make(chan error)
		go func() {
			time.Sleep(time.Second)
			over <- second.Run(ctx)
		}()
		p.run(first, 5*time.Minute, constant(5))
		assert.Equal(t, []int{10}, p.changes())
		telling.Lock()
		require.Len(t, told, 1, "it is told once")
		assert.Contains(t, told[0].Text, `concurrency is owned by "first" by lease`)
		assert.Contains(t, told[0].Text, "standing by")
		assert.EqualValues(t, 1, p.api.Conflicts(), "it stands by, and does not fight")
		telling.Unlock()

		time.Sleep(time.Minute)
		assert.Equal(t, 20, p.stage.Config().Concurrency, "the second takes over when the first is gone")
		cancel()
		require.NoError(t, <-over)
		second.Client.Close()
	})
}

func TestAgentsOfOneNameFindOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 4, busyFor(service))
		twin := p.agent("agent", Stage{OfferedLoad: 0.8, Min: 20, Max: 20})
		go func() {
			time.Sleep(time.Second)
			_ = twin.Run(t.Context()) // until the test is over
		}()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		a := p.agent("agent", Stage{OfferedLoad: 0.8, Min: 10, Max: 10})
		require.ErrorIs(t, a.Run(ctx), ErrTwin)
		// The program itself may change its own setting.
		require.NoError(t, p.stage.Tune(func(c *bus.StageConfig) { c.Concurrency = 7 }))
		time.Sleep(10 * time.Second)
		assert.Equal(t, 20, p.stage.Config().Concurrency)
		p.api.Close()
		a.Client.Close()
		_ = p.bus.Close()
		twin.Client.Close()
	})
}

func TestAPullStageIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 1, func(context.Context) error { return nil })
		_, err := p.bus.Stage("pulled", bus.StageConfig{Pull: true})
		require.NoError(t, err)
		a := p.agent("a", Stage{OfferedLoad: .8, Max: 8})
		defer a.Client.Close()
		a.Policy.Stages = map[string]Stage{"pulled": a.Policy.Stages["work"]}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorContains(t, a.Run(ctx), "stage pulled is pulled and has no handlers")
	})
}

func TestDryRunChangesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 4, busyFor(service))
		a := p.agent("agent", Stage{OfferedLoad: 0.8, Max: 100})
		a.DryRun = true
		p.run(a, time.Minute, constant(20))
		assert.NotEmpty(t, p.changes())
		assert.LessOrEqual(t, len(p.changes()), 4, "what stays the same is told once")
		assert.Equal(t, 4, p.stage.Config().Concurrency)
	})
}

func TestAPersonOutranksTheAgent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 4, busyFor(service))
		a, person := p.agent("agent", Stage{OfferedLoad: 0.8, Min: 10, Max: 10}), p.agent("ann", Stage{OfferedLoad: 0.8, Max: 1}).Client
		go func() { // over long before the agent is
			time.Sleep(time.Minute)
			_, err := person.Write(t.Context(), "stages/work", 0, &api.Write{
				Actor: "ann", Reason: "incident", Hold: "5m", Settings: map[string]json.RawMessage{"concurrency": json.RawMessage("30")},
			})
			assert.NoError(t, err)
			person.Close()
			time.Sleep(4 * time.Minute)
			assert.Equal(t, 30, p.stage.Config().Concurrency)
		}()
		p.run(a, 10*time.Minute, constant(5))
		assert.Equal(t, []int{10, 10}, p.changes())
		require.Len(t, p.events, 4)
		assert.Contains(t, p.events[1].Text, `concurrency is owned by "ann" by hold for another`)
		assert.Equal(t, "goes on", p.events[2].Text)
		assert.Equal(t, 10, p.stage.Config().Concurrency)
	})
}

func TestAProgramThatIsStartedAnewGetsItsPolicyAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, again, begin := newPlant(t, 4, busyFor(service)), newPlant(t, 4, busyFor(service)), time.Now()
		p.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch d := time.Since(begin); {
			case d < time.Minute:
				p.api.ServeHTTP(w, r)
			case d < 2*time.Minute:
				panic(http.ErrAbortHandler)
			default:
				again.api.ServeHTTP(w, r)
			}
		})
		p.run(p.agent("agent", Stage{OfferedLoad: 0.8, Min: 10, Max: 20}), 3*time.Minute, constant(5))
		assert.Equal(t, []int{10, 10}, p.changes())
		assert.Equal(t, 10, again.stage.Config().Concurrency)
	})
}

// More handlers would be useless, and those before a full stage harmful: each parks one
// more envelope, until these wait for longer than the hop's time and become dead letters.
func TestNoHandlersAreAddedWhileSomeAreFree(t *testing.T) {
	t.Parallel()
	for name, publish := range map[string]func(*bus.Stage){
		"the next stage is full": func(s *bus.Stage) { _ = s.TryPublish(&bus.Envelope{Key: time.Now().String(), Slip: bus.Via("next")}) },
		"there is one key":       func(s *bus.Stage) { _ = s.TryPublish(&bus.Envelope{Key: "one"}) },
		"nothing is due": func(s *bus.Stage) {
			for range 2 {
				_, _ = s.PublishAfter(context.Background(), 2*time.Minute, &bus.Envelope{})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := newPlant(t, 1, busyFor(0))
				slow := func(d time.Duration) bus.Handler {
					return func(context.Context, *bus.Envelope) error { time.Sleep(d); return nil }
				}
				bustest.Stage(t, p.bus, "next", bus.StageConfig{Capacity: 1, HopTimeout: 8 * time.Second}, slow(time.Second))
				s := bustest.Stage(t, p.bus, "keyed", bus.StageConfig{Capacity: 500, Concurrency: 4, Order: bus.ByKey, Full: bus.Reject}, slow(time.Second/2))
				a := p.agent("agent", Stage{Wait: Duration{time.Second / 10}, Max: 64})
				a.Policy.Stages = map[string]Stage{"keyed": a.Policy.Stages["work"]}
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				var both sync.WaitGroup
				both.Go(func() {
					for ; ctx.Err() == nil; time.Sleep(230 * time.Millisecond) {
						publish(s)
					}
				})
				assert.NoError(t, a.Run(ctx))
				both.Wait()
				assert.LessOrEqual(t, s.Config().Concurrency, 4, "%+v", p.events)
				assert.Empty(t, p.bus.Letters().List(bus.LetterFilter{}))
				a.Client.Close()
				p.api.Close()
				time.Sleep(10 * time.Minute)
			})
		})
	}
}

// The lease is shorter than the time that the program wants between two changes.
func TestAChangeThatIsRefusedDoesNotCostTheLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 2, busyFor(service))
		bounded, err := tune.New(p.bus, tune.Options{Open: true, Bounds: map[string]tune.Bound{"concurrency": {Interval: time.Minute}}})
		require.NoError(t, err)
		defer bounded.Close()
		p.handler = bounded
		p.run(p.agent("agent", Stage{OfferedLoad: 0.8, Max: 100}), 3*time.Minute, constant(20))
		assert.Zero(t, bounded.Expiries())
		assert.Greater(t, p.stage.Config().Concurrency, 15, p.changes())
		begun, _ := p.troubles()
		assert.LessOrEqual(t, begun, len(p.changes()), "it tells once of each wait")
	})
}

func TestAProgramThatGoesBackToTheAgentsNumberIsNoTwin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 30, busyFor(service))
		go func() { // over before the agent is
			for _, n := range []int{15, 20} {
				time.Sleep(22 * time.Second)
				assert.NoError(t, p.stage.Tune(func(c *bus.StageConfig) { c.Concurrency = n }))
			}
		}()
		p.run(p.agent("agent", Stage{OfferedLoad: 0.8, Max: 20}), 55*time.Second, constant(5))
		assert.Equal(t, []int{20}, p.changes())
	})
}

// The agent takes up the program's number meanwhile, and must not forget that it has not read its own entry.
func TestAHistoryThatWasNotToBeHadMakesNoTwin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 30, busyFor(service))
		var down atomic.Bool
		p.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/history") && down.Load() {
				w.WriteHeader(http.StatusBadGateway)
				return
			}
			p.api.ServeHTTP(w, r)
		})
		go func() { // over before the agent is
			for _, n := range []int{15, 20} {
				time.Sleep(22 * time.Second)
				down.Store(n == 15)
				assert.NoError(t, p.stage.Tune(func(c *bus.StageConfig) { c.Concurrency = n }))
				time.Sleep(15 * time.Second)
				down.Store(false)
			}
		}()
		p.run(p.agent("agent", Stage{OfferedLoad: 0.8, Max: 20}), 75*time.Second, constant(5))
	})
}

// A program whose calls all failed has ended, and the next has made more when the agent sees it first.
func TestARestartIsSeenByAnyCountThatGoesBack(t *testing.T) {
	t.Parallel()
	counts := func(calls, failed uint64) *api.Stage {
		all := api.Timing{Count: calls, Seconds: float64(calls) / 100}
		return &api.Stage{Concurrency: 4, Entered: calls, Delivered: calls, Nacked: failed, Wait: all, Service: all}
	}
	for name, before := range map[string][]*api.Stage{
		"more calls than ever":           {counts(10, 10)},
		"more calls than a span earlier": {counts(10, 0), counts(900, 0)},
	} {
		synctest.Test(t, func(t *testing.T) {
			k := &keeper{}
			for _, s := range before {
				k.reading(s)
				time.Sleep(4 * time.Second)
			}
			r := k.reading(counts(500, 0))
			assert.Zero(t, r.Failing, name)
			assert.False(t, r.Load.Known, name)
			time.Sleep(5 * time.Second)
			r = k.reading(counts(1000, 0))
			assert.Zero(t, r.Failing, name)
			assert.InDelta(t, 100, r.Load.Calls, .01, name)
		})
	}
}

func TestAProgramThatDoesNotAnswerIsNamed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 4, busyFor(service))
		began := time.Now()
		p.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if time.Since(began) > 7*time.Second {
				<-r.Context().Done()
			}
			p.api.ServeHTTP(w, r)
		})
		p.run(p.agent("agent", Stage{OfferedLoad: 0.8, Max: 20}), 30*time.Second, constant(5))
		assert.Contains(t, fmt.Sprint(p.events), "no answer within 5s from http://127.0.0.1:7030")
	})
}
