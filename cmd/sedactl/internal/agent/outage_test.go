package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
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
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

// An outage lasts from the fifth to the tenth minute of fifteen.
const outageFrom, outageTo, outageRun = 5 * time.Minute, 10 * time.Minute, 15 * time.Minute

// inBothModes runs f in a bubble for a bus without shards, and for one with some.
func inBothModes(t *testing.T, name string, f func(t *testing.T, shards int)) {
	t.Helper()
	for _, shards := range []int{0, 4} {
		t.Run(fmt.Sprintf("%s on %d shards", name, shards), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { f(t, shards) })
		})
	}
}

// throughOutage runs the agent and returns the concurrencies that were in force, whoever had set them:
// in the outage and after it, each beginning with the one from before.
func (p *plant) throughOutage(a *Agent) (during, after []int) {
	p.t.Helper()
	var bySecond []int
	done := make(chan struct{})
	go func() { // ends with the run
		defer close(done)
		time.Sleep(time.Second / 2) // between two looks of the agent
		for range outageRun / time.Second {
			bySecond = append(bySecond, p.stage.Config().Concurrency)
			time.Sleep(time.Second)
		}
	}()
	p.run(a, outageRun, constant(5))
	<-done
	from, to := outageFrom/time.Second, outageTo/time.Second
	return slices.Compact(slices.Clone(bySecond[from:to])), slices.Compact(bySecond[to-1:])
}

func inOutage(begin time.Time) bool {
	d := time.Since(begin)
	return d > outageFrom && d < outageTo
}

func TestFailingCallsAreNoReasonForMoreHandlers(t *testing.T) {
	t.Parallel()
	inBothModes(t, "all fail", func(t *testing.T, shards int) {
		begin := time.Now()
		p := newPlantOn(t, shards, 8, func(ctx context.Context) error {
			if inOutage(begin) {
				time.Sleep(4 * service)
				return errors.New("the database is down")
			}
			return busyFor(service)(ctx)
		})
		during, after := p.throughOutage(p.agent("agent", Stage{OfferedLoad: 0.8, Max: 1000}))
		assert.Equal(t, during[0], slices.Max(during), "raised while all calls failed")
		assert.LessOrEqual(t, slices.Max(after), 16, "the backlog falls on what has just recovered")
		for i := 1; i < len(after); i++ {
			assert.LessOrEqual(t, after[i], 2*after[i-1], "it rises in steps")
		}
	})
}

// The program's own value is too low, so that it shows when the lease ends. Then that value is
// the fallback: it must not take turns with the agent's.
func TestReadingsThatFailChangeNothing(t *testing.T) {
	t.Parallel()
	const own = 4
	breakOff := func(http.ResponseWriter) { panic(http.ErrAbortHandler) }
	refuse := func(w http.ResponseWriter) { w.WriteHeader(http.StatusBadGateway) }
	for name, c := range map[string]struct {
		onExpiry  string
		every     int64 // of so many reads, and of so many writes, one fails
		fail      func(http.ResponseWriter)
		fallsBack bool
	}{
		"all, kept":     {"keep", 1, breakOff, false},
		"all, reverted": {"revert", 1, breakOff, true},
		"every other":   {"revert", 2, refuse, false}, // what is broken off the transport may ask again
	} {
		inBothModes(t, name, func(t *testing.T, shards int) {
			p, begin := newPlantOn(t, shards, own, busyFor(service)), time.Now()
			var reads, writes atomic.Int64
			p.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				count := &writes
				if r.Method == http.MethodGet {
					count = &reads
				}
				if inOutage(begin) && count.Add(1)%c.every == 0 {
					c.fail(w)
					return
				}
				p.api.ServeHTTP(w, r)
			})
			a := p.agent("agent", Stage{OfferedLoad: 0.8, Max: 100})
			a.Policy.OnExpiry = c.onExpiry
			during, after := p.throughOutage(a)
			require.Greater(t, during[0], own)
			want := []int{during[0]}
			if c.fallsBack {
				want = append(want, own)
			}
			assert.Equal(t, want, during)
			assert.LessOrEqual(t, slices.Max(after), 8, "5 are needed, and chance may ask for a few more")
			assert.Greater(t, after[len(after)-1], own)
			begun, over := p.troubles()
			assert.Positive(t, begun)
			assert.Equal(t, begun, over, "a line when it begins and one when it is over")
		})
	}
}

// troubles counts the lines that tell of one, and those that tell of its end.
func (p *plant) troubles() (begun, over int) {
	for _, e := range p.events {
		switch {
		case e.Text == "goes on", e.Text == onlyReads:
			over++
		case e.To == 0:
			begun++
		}
	}
	return begun, over
}

// Nothing has ended when a look comes just after a lump, and all handlers are at work: they do not hang.
func TestALumpAfterAPauseIsNoStandstill(t *testing.T) {
	t.Parallel()
	inBothModes(t, "lumps", func(t *testing.T, shards int) {
		const lump, pause = 200, 30 * time.Second
		p := newPlantOn(t, shards, 8, busyFor(400*time.Millisecond))
		a := p.agent("agent", Stage{OfferedLoad: 0.8, Max: 100})
		ctx, cancel := context.WithCancel(t.Context())
		go func() { // ends with the last lump
			defer cancel()
			time.Sleep(a.Policy.Every.Duration - 100*time.Millisecond)
			for range 8 {
				for range lump {
					assert.NoError(t, p.stage.TryPublish(&bus.Envelope{}))
				}
				time.Sleep(pause)
			}
		}()
		require.NoError(t, a.Run(ctx))
		a.Client.Close()
		assert.LessOrEqual(t, p.stage.Config().Concurrency, 20, "10 do a lump in ten seconds: %v", p.changes())
	})
}

func TestPausesBeforeRetriesAreNoWaitForHandlers(t *testing.T) {
	t.Parallel()
	inBothModes(t, "each fifth call fails", func(t *testing.T, shards int) {
		var calls atomic.Int64
		p := newPlantOn(t, shards, 2, func(context.Context) error {
			time.Sleep(service)
			if calls.Add(1)%5 == 0 {
				return errors.New("try again")
			}
			return nil
		})
		require.NoError(t, p.stage.Tune(func(c *bus.StageConfig) {
			c.Retry = retry.Policy{MaxAttempts: 3, Kind: retry.Exponential, Base: 5 * time.Second}
		}))
		p.run(p.agent("agent", targets["wait"]), 5*time.Minute, constant(4))
		assert.Greater(t, p.stage.Config().Concurrency, 4, "4 are busy")
		assert.LessOrEqual(t, slices.Max(p.changes()), 16, "%v", p.changes())
	})
}

// The wait of each poll has all pauses before it, so it outgrows the single pause that a look finds.
func TestPollsAreNoWaitForHandlers(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		pause    time.Duration
		attempts int
	}{{7 * time.Second, 30}, {2 * time.Minute, 2}} {
		inBothModes(t, fmt.Sprintf("%d attempts", c.attempts), func(t *testing.T, shards int) {
			p := newPlantOn(t, shards, 4, nil)
			require.NoError(t, p.stage.RemoveHandler())
			require.NoError(t, p.stage.Handle(func(_ context.Context, e *bus.Envelope) error {
				time.Sleep(service)
				if e.Attempt() < c.attempts {
					return bus.RetryAfter(c.pause)
				}
				return nil
			}))
			require.NoError(t, p.stage.Tune(func(to *bus.StageConfig) { to.Retry.MaxAttempts = c.attempts }))
			p.run(p.agent("agent", targets["wait"]), 10*time.Minute, constant(0.1))
			assert.LessOrEqual(t, slices.Max(append(p.changes(), 0)), 8, "%v", p.changes())
			time.Sleep(5 * time.Minute)
		})
	}
}

// No look sees these lumps in the queue: only the mean wait tells of them.
func TestPublishesForLaterAreNoPausesBeforeRetries(t *testing.T) {
	t.Parallel()
	inBothModes(t, "few calls fail", func(t *testing.T, shards int) {
		const lump, length = 50, 6 * time.Minute
		var calls atomic.Int64
		p := newPlantOn(t, shards, 4, func(context.Context) error {
			time.Sleep(200 * time.Millisecond)
			if calls.Add(1)%lump == 0 {
				return errors.New("try again")
			}
			return nil
		})
		require.NoError(t, p.stage.Tune(func(c *bus.StageConfig) { c.Retry = retry.Policy{MaxAttempts: 3} }))
		for range 100 {
			_, err := p.stage.PublishAfter(t.Context(), length+time.Second, &bus.Envelope{})
			require.NoError(t, err)
		}
		a := p.agent("agent", targets["wait"])
		ctx, cancel := context.WithTimeout(t.Context(), length)
		defer cancel()
		go func() { // ends with the agent
			for time.Sleep(100 * time.Millisecond); ctx.Err() == nil; time.Sleep(a.Policy.Every.Duration) {
				for range lump {
					assert.NoError(t, p.stage.TryPublish(&bus.Envelope{}))
				}
			}
		}()
		require.NoError(t, a.Run(ctx))
		a.Client.Close()
		assert.GreaterOrEqual(t, p.stage.Config().Concurrency, 14, "17 keep the wait: %v", p.changes())
		time.Sleep(time.Minute)
	})
}

// Ten seconds have one arrival of such work or none, and what waits needs one handler each.
func TestLongCallsAreNoOverload(t *testing.T) {
	t.Parallel()
	const long = 5 * time.Minute
	for name, s := range map[string]Stage{"offered load": {OfferedLoad: 0.8, Max: 100}, "wait": {Wait: Duration{long / 4}, Max: 100}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := newPlant(t, 3, busyFor(long))
				a := p.agent("agent", s)
				a.Policy.Every.Duration = 10 * time.Second
				p.run(a, 5*long, constant(4/long.Seconds()))
				assert.LessOrEqual(t, slices.Max(append(p.changes(), 3)), 12, "for the work of four")
			})
		})
	}
}

// The mean of the last calls has the handlers of minutes ago, beside which those of now look idle.
func TestLongCallsThatKeepAllBusyGetMoreHandlersSoon(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 8, busyFor(time.Minute))
		p.run(p.agent("agent", Stage{Utilisation: 0.8, Max: 128}), 4*time.Minute, constant(0.5))
		assert.Greater(t, p.stage.Config().Concurrency, 30, "for the work of thirty: %v", p.changes())
	})
}

func TestAServerThatTellsNoAgesHasNoIdleHandlersForThat(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		hung          int64
		service       time.Duration
		limit, length time.Duration
	}{
		"over their limit": {7, 20 * time.Millisecond, time.Second, 2 * time.Minute},
		"long calls":       {0, time.Minute, 0, 3 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var calls atomic.Int64
				p := newPlant(t, 8, func(context.Context) error {
					if calls.Add(1) <= c.hung {
						time.Sleep(c.length)
					}
					time.Sleep(c.service)
					return nil
				})
				require.NoError(t, p.stage.Tune(func(s *bus.StageConfig) { s.HandlerTimeout = c.limit }))
				p.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.api.ServeHTTP(withoutAges{w}, r) })
				p.run(p.agent("agent", Stage{Utilisation: 0.8, Max: 8, DownAfter: Duration{10 * time.Second}}), c.length, constant(2))
				assert.Empty(t, p.changes())
			})
		})
	}
}

// withoutAges gives in_flight_seconds a name that no client knows.
type withoutAges struct{ http.ResponseWriter }

func (w withoutAges) Write(b []byte) (int, error) {
	return w.ResponseWriter.Write([]byte(strings.ReplaceAll(string(b), "in_flight_seconds", "IN-FLIGHT-SECONDS")))
}

// Each call holds a credit, so that handlers beyond their number never run.
func TestNoMoreHandlersAreAddedThanThereAreCredits(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ capacity, window, want int }{
		"capacity": {6, 0, 6},
		"window":   {1000, 6, 6},
		"both":     {6, 100, 6},
		"enough":   {1000, 100, 12},
	} {
		inBothModes(t, name, func(t *testing.T, shards int) {
			p := newPlantOn(t, shards, 2, busyFor(0))
			p.stage = bustest.Stage(t, p.bus, "credited", bus.StageConfig{
				Full: bus.Credit, Capacity: c.capacity, Credit: bus.CreditConfig{Window: c.window}, Concurrency: 2, Blocking: shards > 0,
			}, func(context.Context, *bus.Envelope) error { time.Sleep(service); return nil })
			a := p.agent("agent", Stage{OfferedLoad: .8, Max: 12})
			a.Policy.Stages = map[string]Stage{"credited": a.Policy.Stages["work"]}
			p.run(a, time.Minute, constant(30))
			assert.Equal(t, c.want, slices.Max(append(p.changes(), 2)), "%+v", p.events)
			told := slices.DeleteFunc(slices.Clone(p.events), func(e Event) bool { return !strings.Contains(e.Text, "credit") })
			if name == "enough" {
				assert.Empty(t, told)
			} else if assert.Len(t, told, 1, "once") {
				assert.Contains(t, told[0].Text, "no more than 6 run")
			}
		})
	}
}

// A stage before a full one starts a call for each hop that gets in. When several do in a row, nothing is parked and all its handlers are busy.
func TestABusyMomentBeforeAFullStageIsNoWantOfHandlers(t *testing.T) {
	t.Parallel()
	inBothModes(t, "uneven calls", func(t *testing.T, shards int) {
		p := newPlantOn(t, shards, 1, busyFor(0))
		slow := bus.Typed(func(_ context.Context, d time.Duration, _ *bus.Envelope) error { time.Sleep(d); return nil })
		next := bustest.Stage(t, p.bus, "next", bus.StageConfig{Capacity: 16, Concurrency: 2, Blocking: true}, slow)
		s := bustest.Stage(t, p.bus, "front", bus.StageConfig{Capacity: 50, Concurrency: 4, Full: bus.Reject, Blocking: true}, slow)
		ctx, cancel := context.WithCancel(t.Context())
		var load sync.WaitGroup
		defer load.Wait()
		defer cancel()
		load.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(130 * time.Millisecond) {
				takes := time.Duration((.5 + p.rand.Float64()) * float64(time.Second))
				_ = s.TryPublish(&bus.Envelope{Payload: takes, Slip: bus.Via("next")}) // most are refused
			}
		})
		time.Sleep(30 * time.Second) // the next stage is full
		a := p.agent("agent", Stage{OfferedLoad: .8, Max: 64})
		defer a.Client.Close()
		a.Policy.Stages, a.Policy.Every.Duration = map[string]Stage{"front": a.Policy.Stages["work"]}, time.Second
		run := func(length time.Duration) {
			limited, end := context.WithTimeout(ctx, length)
			defer end()
			require.NoError(t, a.Run(limited))
		}
		run(90 * time.Second)
		assert.Empty(t, p.changes(), "%+v", p.events)
		time.AfterFunc(20*time.Second, func() { assert.NoError(t, next.Tune(func(c *bus.StageConfig) { c.Concurrency = 16 })) })
		run(35 * time.Second)
		assert.Greater(t, s.Config().Concurrency, 4, "now it does lack handlers")
	})
}

func TestWhatHasHeldAStageUpIsRememberedForLessThanAMinute(t *testing.T) {
	t.Parallel()
	for waitsFor, want := range map[string]int{api.WaitsForNextStage: 9, api.WaitsForMaxHandlers: 9, api.WaitsForKeys: 0, api.WaitsForResume: 0} {
		var k keeper
		now := time.Unix(0, 0)
		look := func(waitsFor string) bool {
			now = now.Add(5 * time.Second)
			return k.heldUp(now, waitsFor, true)
		}
		for range 100 {
			require.True(t, look(waitsFor))
		}
		for range want {
			require.True(t, look(""), waitsFor)
		}
		for range 20 {
			require.False(t, look(""), waitsFor)
		}
		require.True(t, look(waitsFor))
		require.False(t, look(""), "once is chance")
	}
}

// Between two lumps the stage names the next one, since a hop is parked there. But nothing waits then, and in a lump it lacks handlers.
func TestAFewParkedHopsDoNotKeepHandlersFromLumps(t *testing.T) {
	t.Parallel()
	inBothModes(t, "a full branch", func(t *testing.T, shards int) {
		p := newPlantOn(t, shards, 1, busyFor(0))
		bustest.Stage(t, p.bus, "next", bus.StageConfig{Capacity: 1, Blocking: true}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Second)
			return nil
		})
		s := bustest.Stage(t, p.bus, "front", bus.StageConfig{Concurrency: 4, EgressCap: 16, Blocking: true}, func(context.Context, *bus.Envelope) error {
			time.Sleep(500 * time.Millisecond)
			return nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		var load sync.WaitGroup
		defer load.Wait()
		defer cancel()
		every := func(d time.Duration, n int, via ...string) {
			for ; ctx.Err() == nil; time.Sleep(d) {
				for range n {
					assert.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via(via...)}))
				}
			}
		}
		for range 3 { // the next stage just keeps up, and never catches up
			require.NoError(t, s.TryPublish(&bus.Envelope{Slip: bus.Via("next")}))
		}
		load.Go(func() { every(time.Second, 1, "next") })
		load.Go(func() { time.Sleep(20 * time.Second); every(7*time.Second, 24) })
		time.Sleep(100 * time.Millisecond) // so that no look meets a publish on its way
		a := p.agent("agent", Stage{Wait: Duration{300 * time.Millisecond}, Max: 64})
		defer a.Client.Close()
		a.Policy.Stages = map[string]Stage{"front": a.Policy.Stages["work"]}
		require.NoError(t, a.Run(ctx))
		assert.Greater(t, s.Config().Concurrency, 4, "%+v", p.events)
	})
}

// The agent says it once and does not exit, so that one line must tell that it is of no use meanwhile.
func TestRefusedCredentialsAreToldWithWhatFollows(t *testing.T) {
	t.Parallel()
	token := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(token, []byte("one-that-the-agent-does-not-have"), 0o600))
	for name, options := range map[string]tune.Options{
		"it may not read":  {Tokens: []tune.Token{{Name: "ops", Path: token, Role: tune.Write}}},
		"it may not write": {},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := newPlant(t, 4, busyFor(service))
				guarded, err := tune.New(p.bus, options)
				require.NoError(t, err)
				defer guarded.Close()
				p.handler = guarded
				p.run(p.agent("agent", targets["offered load"]), time.Minute, constant(10))
				require.Len(t, p.events, 1)
				assert.Contains(t, p.events[0].Text, "; the agent changes nothing until it is let in, and keeps trying")
			})
		})
	}
}

// A check reads the stage and the history, and its write begins with another read.
func TestAProgramThatAnswersSlowlyGetsItsPolicy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 1, busyFor(time.Millisecond))
		p.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(time.Second)
			p.api.ServeHTTP(w, r)
			time.Sleep(time.Second)
		})
		p.run(p.agent("agent", Stage{OfferedLoad: .8, Min: 8, Max: 64}), 2*time.Minute, constant(1))
		time.Sleep(2 * time.Second) // for a request that was given up
		assert.Equal(t, 8, p.stage.Config().Concurrency)
		assert.Len(t, p.events, 1, "one change, and no trouble")
	})
}
