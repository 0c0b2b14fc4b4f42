package tune_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"runtime"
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
	"github.com/sedabus/seda/internal/pipes"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

// withHangingHook runs f with a bus whose State hook does not return from that state before f has.
func withHangingHook(t *testing.T, state string, f func(t *testing.T, b *bus.Bus, a *tune.API)) {
	t.Helper()
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint(state, " on ", shards, " shards"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				gate := make(chan struct{})
				defer close(gate)
				b, err := bus.New(bus.Config{Shards: shards, NewShedder: shedder.Default, Hooks: bus.Hooks{State: func(i bus.StateInfo) {
					if i.State == state {
						<-gate
					}
				}}})
				require.NoError(t, err)
				bustest.Stage(t, b, "parse", bus.StageConfig{}, nil)
				require.NoError(t, b.Start())
				t.Cleanup(func() { bustest.Drain(t, b) })
				f(t, b, newAPI(t, b, tune.Options{}))
			})
		})
	}
}

// throwKillSwitch does so once all else stands. A wait for the lock would stop the bubble's time instead of failing.
func throwKillSwitch(t *testing.T, b *bus.Bus, a *tune.API) {
	t.Helper()
	synctest.Wait()
	require.True(t, b.Shedding())
	require.False(t, a.Locked(), "no request gets through")
	require.Equal(t, 200, patchBus(a, `{"shedding":"off"}`, "").Code)
	require.False(t, b.Shedding())
	require.Equal(t, `"off"`, busSetting(t, a, "shedding"))
}

func TestTheKillSwitchDoesNotWaitForTheHookOfAHold(t *testing.T) {
	for state, paths := range map[string][]string{
		"paused": {"bus/pause"}, "suspended": {"stages/parse/suspend"}, "resumed": {"bus/pause", "bus/resume"},
	} {
		withHangingHook(t, state, func(t *testing.T, b *bus.Bus, a *tune.API) {
			go func() {
				for _, path := range paths {
					do(a, "POST", "/v1/"+path, `{"actor":"ann","reason":"overload"}`)
				}
			}()
			throwKillSwitch(t, b, a)
		})
	}
}

func TestTheKillSwitchDoesNotWaitForItsOwnHook(t *testing.T) {
	for _, state := range []string{"shedding off", "shedding on"} {
		withHangingHook(t, state, func(t *testing.T, b *bus.Bus, a *tune.API) {
			answer := begin(a, `{"shedding":"off"}`, `,"lease":"30s"`)
			time.Sleep(time.Minute)
			require.Len(t, answer, 1)
			require.Equal(t, 200, (<-answer).Code)
			throwKillSwitch(t, b, a)
		})
	}
}

func TestTheKillSwitchDoesNotWaitForItsHookIfTheProgramHasTurnedItBack(t *testing.T) {
	withHangingHook(t, "shedding off", func(t *testing.T, b *bus.Bus, a *tune.API) {
		answer := begin(a, `{"shedding":"off"}`, "")
		b.SetShedding(true)
		time.Sleep(time.Minute)
		require.Len(t, answer, 1)
		require.Equal(t, `"on"`, busSetting(t, a, "shedding"))
		throwKillSwitch(t, b, a)
	})
}

// The second request is sent when the first has its answer, and the stream of events is such a watcher.
func TestTheLastWordOnTheKillSwitchIsHowItStands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bus.New(bus.Config{Hooks: bus.Hooks{State: func(i bus.StateInfo) {
			if i.State == "shedding off" {
				time.Sleep(10 * time.Second)
			}
		}}})
		require.NoError(t, err)
		defer bustest.Drain(t, b)
		var last atomic.Value
		defer b.WatchStates(func(i bus.StateInfo) { last.Store(i.State) })()
		a := newAPI(t, b, tune.Options{})
		require.Equal(t, 200, patchBus(a, `{"shedding":"off"}`, "").Code)
		require.Equal(t, 200, patchBus(a, `{"shedding":"on"}`, "").Code)
		time.Sleep(time.Minute)
		require.True(t, b.Shedding())
		require.Equal(t, "shedding on", last.Load())
	})
}

const annHolds = `{"actor":"ann","reason":"overload"}`

func TestAHoldDoesNotWaitForEverForTheHookOfAnother(t *testing.T) {
	withHangingHook(t, "paused", func(t *testing.T, b *bus.Bus, a *tune.API) {
		go do(a, "POST", "/v1/bus/pause", annHolds)
		synctest.Wait()
		for _, path := range []string{"/v1/stages/parse/suspend", "/v1/bus/resume"} {
			for patience, waits := range map[time.Duration]time.Duration{time.Second: time.Second, time.Hour: 5 * time.Second} {
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				r := httptest.NewRequestWithContext(ctx, "POST", "http://localhost"+path, strings.NewReader(annHolds))
				r.Header.Set("Content-Type", api.TypeJSON)
				answer := make(chan *httptest.ResponseRecorder, 1)
				go func() {
					w := httptest.NewRecorder()
					a.ServeHTTP(w, r)
					answer <- w
				}()
				synctest.Sleep(waits)
				cancel()
				require.Len(t, answer, 1)
				require.Contains(t, problemOf(t, <-answer, 409, api.Conflict).Detail, "State hook")
			}
		}
		s, _ := b.Lookup("parse")
		require.Empty(t, s.Holds())
		require.Len(t, b.Holds(), 1)
	})
}

func TestAHoldIsInTheHistoryAlthoughItsHookHangs(t *testing.T) {
	for state, c := range map[string]struct{ paths, story []string }{
		"paused":    {[]string{"bus/pause"}, []string{"ann pause bus: overload"}},
		"suspended": {[]string{"stages/parse/suspend"}, []string{"ann suspend stages/parse: overload"}},
		"resumed":   {[]string{"bus/pause", "bus/resume"}, []string{"ann pause bus: overload", "ann resume bus: overload"}},
	} {
		hold := func(a *tune.API) {
			for _, path := range c.paths {
				do(a, "POST", "/v1/"+path, annHolds)
			}
		}
		withHangingHook(t, state, func(t *testing.T, b *bus.Bus, a *tune.API) {
			go hold(a)
			throwKillSwitch(t, b, a)
			require.Equal(t, slices.Concat(c.story, []string{`ann set bus: test; shedding "on" > "off"`}), story(t, a))
		})
		withHangingHook(t, state, func(t *testing.T, _ *bus.Bus, a *tune.API) {
			go hold(a)
			time.Sleep(2 * time.Second)
			require.Equal(t, c.story, story(t, a))
		})
	}
}

func TestAHoldWhoseHookIsSlowIsToldOfOnceAndEndsInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bus.New(bus.Config{Hooks: bus.Hooks{State: func(i bus.StateInfo) {
			if i.State == "paused" {
				time.Sleep(time.Minute)
			}
		}}})
		require.NoError(t, err)
		defer bustest.Drain(t, b)
		a := newAPI(t, b, tune.Options{})
		go do(a, "POST", "/v1/bus/pause", `{"actor":"ann","reason":"overload","for":"10s"}`)
		told := []string{"ann pause bus: overload", "ann expired bus: the hold ran out"}
		time.Sleep(11 * time.Second)
		assert.Equal(t, told, story(t, a))
		time.Sleep(time.Minute)
		require.Equal(t, told, story(t, a))
	})
}

func TestTheKillSwitchDoesNotWaitForAudit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, gate := newBus(t), make(chan struct{})
		free := sync.OnceFunc(func() { close(gate) })
		defer free()
		var audited []uint64
		a := newAPI(t, b, tune.Options{History: 10, Audit: func(e api.Entry) {
			<-gate
			audited = append(audited, e.Seq)
		}})
		answer := begin(a, `{"max_handlers":3}`, "")
		require.Empty(t, answer, "an answer waits a while for its audit")
		throwKillSwitch(t, b, a)
		require.Equal(t, 200, (<-answer).Code)

		const mostWaiting = 1000
		for n := 2; n < mostWaiting; n++ {
			require.Equal(t, 200, patchBus(a, `{"max_handlers":3}`, "").Code)
		}
		require.Contains(t, problemOf(t, patchBus(a, `{"max_handlers":4,"shedding":"on"}`, ""), 409, api.Conflict).Detail, "Audit")
		require.Equal(t, 200, patchBus(a, `{"shedding":"on"}`, "").Code)
		require.True(t, b.Shedding())

		free()
		a.Close()
		require.Len(t, audited, mostWaiting+1)
		require.True(t, slices.IsSorted(audited))
	})
}

func TestAnAuditThatDoesNotReturnLetsTheNextOneRun(t *testing.T) {
	for _, end := range []func(){func() { panic("audit") }, runtime.Goexit} {
		synctest.Test(t, func(t *testing.T) {
			calls := 0
			a := newAPI(t, newBus(t), tune.Options{Audit: func(api.Entry) { calls++; end() }})
			for n := range 3 {
				require.Equal(t, 200, patchBus(a, `{"max_handlers":3}`, "").Code)
				require.Equal(t, n+1, calls)
			}
		})
	}
}

func TestLeasesAreRenewedAndHoldsLiftedAlthoughAuditIsFarBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, gate := newBus(t), make(chan struct{})
		defer close(gate)
		a := newAPI(t, b, tune.Options{History: 10, Audit: func(api.Entry) { <-gate }})
		renew := func() {
			assert.Equal(t, 200, patchBus(a, `{"max_handlers":3}`, `,"lease":"1m","on_expiry":"revert"`).Code)
			assert.Equal(t, 200, do(a, "POST", "/v1/bus/pause", `{"actor":"ann","reason":"r","lease":"1m"}`).Code)
		}
		renew()
		for range 998 {
			do(a, "POST", "/v1/letters/purge", annHolds)
		}
		told := story(t, a)
		for range 3 {
			time.Sleep(40 * time.Second)
			renew()
		}
		problemOf(t, patchBus(a, `{"max_handlers":4}`, `,"lease":"1m"`), 409, api.Conflict)
		for _, path := range []string{"/v1/bus/pause", "/v1/stages/parse/suspend", "/v1/letters/purge"} {
			problemOf(t, do(a, "POST", path, annHolds), 409, api.Conflict)
		}
		require.Equal(t, told, story(t, a))
		require.Equal(t, 3, b.Config().MaxHandlers)
		require.Len(t, b.Holds(), 1)
		require.Equal(t, 200, do(a, "POST", "/v1/bus/resume", annHolds).Code)
		require.Empty(t, b.Holds())
	})
}

func TestASlowAuditIsWaitedForAtTheEnd(t *testing.T) {
	set := func(a *tune.API) { patchBus(a, `{"max_handlers":3}`, "") }
	serve := func(a *tune.API) {
		over, cancel := context.WithCancel(context.Background())
		cancel()
		_ = a.ServeOn(over, pipes.Listen())
	}
	for name, steps := range map[string][]func(*tune.API){
		"Serve": {set, serve}, "Serve and Close": {set, serve, (*tune.API).Close}, "a write after Close": {(*tune.API).Close, set},
	} {
		for takes, audits := range map[time.Duration]bool{3 * time.Second: true, time.Minute: false} {
			t.Run(fmt.Sprint(name, " ", takes), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var audited atomic.Bool
					a := newAPI(t, newBus(t), tune.Options{Audit: func(api.Entry) { time.Sleep(takes); audited.Store(true) }})
					defer time.Sleep(takes)
					began := time.Now()
					for _, step := range steps {
						step(a)
					}
					require.Equal(t, audits, audited.Load())
					require.LessOrEqual(t, time.Since(began), 6*time.Second)
				})
			})
		}
	}
}

func TestAuditHasAnEntryOfItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{Audit: func(e api.Entry) {
			c := &e.Changes[0]
			c.Setting, c.From[0], c.To[0] = e.Resource+":"+c.Setting, '9', '9'
		}})
		require.Contains(t, patchBus(a, `{"max_handlers":3}`, "").Body.String(), `"setting":"max_handlers","from":0,"to":3`)
		require.Equal(t, []string{"ann set bus: test; max_handlers 0 > 3"}, story(t, a))
	})
}

// fullPipe is a log that nobody reads until it is closed.
type fullPipe chan struct{}

func (p fullPipe) Write(line []byte) (int, error) {
	<-p
	return len(line), nil
}

func TestAWriteBehindALogThatBlocksIsToldSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pipe := make(fullPipe)
		b, err := bus.New(bus.Config{Logger: slog.New(slog.NewTextHandler(pipe, nil))})
		require.NoError(t, err)
		defer bustest.Drain(t, b)
		defer close(pipe)
		a := newAPI(t, b, tune.Options{})
		require.Empty(t, begin(a, `{"max_handlers":3}`, ""))
		require.Contains(t, problemOf(t, patchBus(a, `{"max_handlers":4}`, ""), 409, api.Conflict).Detail, "its log")
		require.Equal(t, 200, do(a, "GET", "/v1/stages", "").Code)
	})
}
