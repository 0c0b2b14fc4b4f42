package tune_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

// story is the history in one line an entry.
func story(t *testing.T, a *tune.API) (lines []string) {
	t.Helper()
	var h api.History
	require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/history", "").Body.Bytes(), &h))
	for _, e := range h.Entries {
		parts := []string{fmt.Sprintf("%s %s %s: %s", e.Actor, e.Action, e.Resource, e.Reason)}
		for _, c := range e.Changes {
			parts = append(parts, fmt.Sprintf("%s %s > %s", c.Setting, c.From, c.To))
		}
		lines = append(lines, strings.Join(parts, "; "))
	}
	return lines
}

func TestLeasesHaveOneOwnerAndEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		s, _ := b.Lookup("parse")
		set := func(actor, v, more string) *httptest.ResponseRecorder {
			return do(a, "PATCH", "/v1/stages/parse", write(actor, `{"concurrency":`+v+`}`, more))
		}
		require.Equal(t, 200, set("hpa", "4", `,"lease":"30s","on_expiry":"revert"`).Code)
		time.Sleep(10 * time.Second)
		p := problemOf(t, set("other", "2", `,"lease":"30s"`), 409, api.Owned)
		require.Equal(t, &api.Owner{Actor: "hpa", Kind: "lease", Left: "20s", OnExpiry: "revert"}, p.Owner)
		require.Equal(t, 200, set("hpa", "5", `,"lease":"30s","on_expiry":"revert"`).Code, "restarted under its name")
		require.Equal(t, 200, set("ann", "6", `,"hold":"60s"`).Code, "a person outranks it")
		problemOf(t, set("hpa", "5", `,"lease":"30s"`), 409, api.Owned)
		problemOf(t, set("bob", "5", `,"hold":"30s"`), 409, api.Owned)
		time.Sleep(61 * time.Second)
		require.EqualValues(t, 1, a.Expiries())
		require.Equal(t, 6, s.Config().Concurrency, "kept")
		require.Equal(t, 200, set("hpa", "7", `,"lease":"5s","on_expiry":"revert"`).Code)
		synctest.Sleep(6 * time.Second)
		require.Equal(t, 1, s.Config().Concurrency, "reverted without any request")
		require.Contains(t, do(a, "GET", "/v1/history", "").Body.String(),
			`"actor":"hpa","action":"expired","resource":"stages/parse","reason":"the lease ran out","changes":[{"setting":"concurrency","from":7,"to":1}]`)
		require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse/shedder", write("x", `{"mode":"off"}`, `,"lease":"1s"`)).Code)
		require.Equal(t, shedder.Off, s.Shedder().Config().Mode)
		time.Sleep(2 * time.Second)
		require.Equal(t, shedder.On, s.Shedder().Config().Mode, "reverts unless told to keep")
	})
}

func TestWhatALeaseLeavesBehind(t *testing.T) {
	for name, c := range map[string]struct {
		path, settings, expiry string
		kept                   bool
	}{
		"concurrency":         {"/v1/stages/parse", `{"concurrency":3}`, "", true},
		"concurrency, revert": {"/v1/stages/parse", `{"concurrency":3}`, "revert", false},
		"shedder off":         {"/v1/stages/parse/shedder", `{"mode":"off"}`, "", false},
		"shedder off, keep":   {"/v1/stages/parse/shedder", `{"mode":"off"}`, "keep", true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := newAPI(t, newBus(t), tune.Options{})
				more := `,"lease":"30s"`
				if c.expiry != "" {
					more += `,"on_expiry":"` + c.expiry + `"`
				}
				settings := func() string {
					var r api.Resource
					require.NoError(t, json.Unmarshal(do(a, "GET", c.path, "").Body.Bytes(), &r))
					return string(r.Settings[strings.Split(c.settings, `"`)[1]].Value)
				}
				before := settings()
				require.Equal(t, 200, do(a, "PATCH", c.path, write("hpa", c.settings, more)).Code)
				set := settings()
				require.NotEqual(t, before, set)
				time.Sleep(31 * time.Second)
				require.EqualValues(t, 1, a.Expiries())
				require.Contains(t, story(t, a)[1], "hpa expired "+strings.TrimPrefix(c.path, "/v1/")+": the lease ran out")
				if c.kept {
					before = set
				}
				require.Equal(t, before, settings())
			})
		})
	}
}

func TestTheHistoryIsNotFilledByRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{})
		for range 10 {
			require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("hpa", `{"concurrency":1}`, `,"lease":"30s"`)).Code)
			require.Equal(t, 200, do(a, "POST", "/v1/bus/pause", `{"actor":"hpa","reason":"night","lease":"30s"}`).Code)
			time.Sleep(10 * time.Second)
		}
		require.Equal(t, []string{"hpa set stages/parse: test", "hpa pause bus: night"}, story(t, a))
	})
}

func TestARenewalOfAHoldThatTheProgramHasLiftedIsInTheHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		for range 2 {
			require.Equal(t, 200, do(a, "POST", "/v1/bus/pause", `{"actor":"hpa","reason":"night","lease":"30s"}`).Code)
			require.True(t, b.Resume("hpa"))
		}
		require.Equal(t, []string{"hpa pause bus: night", "hpa pause bus: night"}, story(t, a))
	})
}

func TestHoldsAreKeptApart(t *testing.T) {
	b := newBus(t)
	a := newAPI(t, b, tune.Options{})
	s, _ := b.Lookup("parse")
	require.Equal(t, 200, do(a, "POST", "/v1/stages/parse/suspend", `{"actor":"ann","reason":"db is down"}`).Code)
	require.Equal(t, "db is down", s.Holds()[0].Why)
	problemOf(t, do(a, "POST", "/v1/stages/parse/resume", `{"actor":"hpa","reason":"x"}`), 409, api.Conflict)
	require.Len(t, s.Holds(), 1)
	require.Equal(t, 200, do(a, "POST", "/v1/stages/parse/resume", `{"actor":"ann","reason":"up"}`).Code)
	require.Empty(t, s.Holds())
	require.Equal(t, 200, do(a, "POST", "/v1/bus/pause", `{"actor":"ann","reason":"x","for":"1h"}`).Code)
	require.Len(t, b.Holds(), 1)
	require.Equal(t, 200, do(a, "GET", "/readyz", "").Code, "paused is ready")
}

func TestAHoldEndsWithItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		s, _ := b.Lookup("parse")
		suspend := func(more string) int {
			return do(a, "POST", "/v1/stages/parse/suspend", `{"actor":"ctl","reason":"db is down"`+more+`}`).Code
		}
		require.Equal(t, 200, suspend(`,"lease":"30s"`))
		time.Sleep(20 * time.Second)
		require.Equal(t, 200, suspend(`,"lease":"30s"`))
		time.Sleep(20 * time.Second)
		require.Len(t, s.Holds(), 1, "renewed")
		time.Sleep(20 * time.Second)
		require.Empty(t, s.Holds())
		require.Equal(t, 200, suspend(`,"lease":"30s","on_expiry":"keep"`))
		time.Sleep(time.Minute)
		require.Len(t, s.Holds(), 1)
		require.EqualValues(t, 2, a.Expiries())
		problemOf(t, do(a, "POST", "/v1/stages/parse/resume", `{"actor":"ann","reason":"it is up"}`), 409, api.Conflict)
		require.Equal(t, 200, do(a, "POST", "/v1/stages/parse/resume", `{"actor":"ann","reason":"it is up","holder":"ctl"}`).Code)
		require.Empty(t, s.Holds())
		require.Equal(t, []string{
			"ctl suspend stages/parse: db is down",
			"ctl expired stages/parse: the hold ran out",
			"ctl suspend stages/parse: db is down",
			"ctl expired stages/parse: the lease ran out, and the hold stays until somebody resumes",
			`ann resume stages/parse: it is up (the hold of "ctl")`,
		}, story(t, a))
		for _, more := range []string{
			`,"lease":"1ms"`, `,"lease":"25h"`, `,"lease":"x"`, `,"for":"-1s"`, `,"for":"1s","lease":"1s"`,
			`,"on_expiry":"keep"`, `,"lease":"1s","on_expiry":"x"`, `,"holder":"x"`,
		} {
			require.Equal(t, 400, suspend(more), more)
		}
		require.Equal(t, 400, do(a, "POST", "/v1/stages/parse/resume", `{"actor":"a","reason":"r","lease":"1s"}`).Code)
		require.Empty(t, s.Holds())
	})
}

func TestTwoControllersThatFightAreSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		s, _ := b.Lookup("parse")
		want := func(actor, v string) *httptest.ResponseRecorder {
			return do(a, "PATCH", "/v1/stages/parse", write(actor, `{"concurrency":`+v+`}`, `,"lease":"10s"`))
		}
		require.Equal(t, 200, want("up", "9").Code)
		for range 200 { // both want their own value, again and again
			time.Sleep(5 * time.Second)
			w := want("down", "2")
			p := problemOf(t, w, 409, api.Owned)
			require.Equal(t, &api.Owner{Actor: "up", Kind: "lease", Left: "5s", OnExpiry: "keep"}, p.Owner)
			require.Equal(t, `concurrency is owned by "up" by lease for another 5s`, p.Detail)
			require.Equal(t, "5", w.Header().Get("Retry-After"))
			require.Equal(t, 200, want("up", "9").Code)
			require.Equal(t, 9, s.Config().Concurrency)
		}
		require.EqualValues(t, 200, a.Conflicts())
		require.Equal(t, []string{
			"up set stages/parse: test; concurrency 1 > 9",
			`down refused stages/parse: test (concurrency is owned by "up" by lease for another 5s)`,
			`down refused stages/parse: test (concurrency is owned by "up" by lease for another 5s; 119 more were refused before)`,
		}, story(t, a))
		problemOf(t, do(a, "PATCH", "/v1/stages/parse", write("ann", `{"concurrency":1}`, `,"dry_run":true`)), 409, api.Owned)
		require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("ann", `{"concurrency":1}`, `,"hold":"1h"`)).Code)
		problemOf(t, want("up", "9"), 409, api.Owned)
		require.EqualValues(t, 200, a.Conflicts(), "who only asks does not fight, and a hold is meant to keep controllers off")
	})
}

// A kind that waits fills in base, cap and factor, and immediate takes no base.
func TestAKindOfRetryGoesBackWithTheDefaultsThatItBrought(t *testing.T) {
	for _, settings := range []string{
		`{"retry_kind":"exponential","batch":2}`,
		`{"retry_kind":"constant","retry_base":"2m"}`,
		`{"retry_kind":"constant","retry_cap":"1ms"}`,
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t)
			a := newAPI(t, b, tune.Options{})
			s, _ := b.Lookup("parse")
			own := s.Config()
			set := func(settings, more string) *httptest.ResponseRecorder {
				return do(a, "PATCH", "/v1/stages/parse", write("ann", settings, more))
			}
			require.Equal(t, 200, set(settings, `,"hold":"30s","on_expiry":"revert"`).Code)
			time.Sleep(time.Minute)
			require.Equal(t, own, s.Config(), story(t, a))
			require.Equal(t, 200, set(`{"retry_kind":"exponential"}`, "").Code)
			require.Equal(t, 200, set(`{"retry_kind":null}`, "").Code)
			require.Equal(t, own, s.Config())
			require.Equal(t, 200, set(`{"retry_kind":"constant","retry_base":"2s"}`, "").Code)
			problemOf(t, set(`{"retry_kind":null}`, ""), 422, api.Invalid) // somebody has chosen that base
		})
	}
}

func TestAHoldThatTheProgramHasLiftedDoesNotRunOut(t *testing.T) {
	for _, how := range []string{`"for":"30s"`, `"lease":"30s","on_expiry":"keep"`} {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t)
			a := newAPI(t, b, tune.Options{})
			require.Equal(t, 200, do(a, "POST", "/v1/bus/pause", `{"actor":"ann","reason":"night",`+how+`}`).Code)
			time.Sleep(20 * time.Second)
			require.True(t, b.Resume("ann"))
			time.Sleep(20 * time.Second)
			require.Equal(t, []string{"ann pause bus: night"}, story(t, a))
			require.Zero(t, a.Expiries())
		})
	}
}

// The timer finds the turn taken, and gets the lock only when that write has ended.
func TestALeaseEndsAlthoughTheTimerHasMetAWrite(t *testing.T) {
	for range 20 {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t)
			s, _ := b.Lookup("parse")
			a := newAPI(t, b, tune.Options{})
			a.OnRecord(func(e api.Entry) {
				if e.Actor == "bob" {
					time.Sleep(time.Second)
					for range 100 { // the timer comes as far as it can
						runtime.Gosched()
					}
				}
			})
			set := func(actor, settings, more string) {
				require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write(actor, settings, more)).Code)
			}
			set("hpa", `{"concurrency":8}`, `,"lease":"30s","on_expiry":"revert"`)
			set("ann", `{"capacity":9}`, `,"hold":"1s","on_expiry":"revert"`)
			set("bob", `{"max_waiters":3}`, "")
			time.Sleep(time.Minute)
			require.Equal(t, 1, s.Config().Concurrency)
			require.Equal(t, 77, s.Config().Capacity)
		})
	}
}

// sedactl gives an agent and a person the name of the user, unless it is told another.
func TestALeaseDoesNotEndAHoldOfTheSameName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{})
		set := func(v, more string) *httptest.ResponseRecorder {
			return do(a, "PATCH", "/v1/stages/parse", write("root", `{"concurrency":`+v+`}`, more))
		}
		require.Equal(t, 200, set("4", `,"lease":"30s"`).Code)
		require.Equal(t, 200, set("9", `,"hold":"1m"`).Code)
		require.Equal(t, "hold", problemOf(t, set("4", `,"lease":"30s"`), 409, api.Owned).Owner.Kind)
		require.Equal(t, 200, set("8", `,"hold":"1m"`).Code, "who holds it changes it")
		require.Equal(t, 200, set("8", "").Code, "and gives it free")
		require.Equal(t, 200, set("4", `,"lease":"30s"`).Code)
	})
}

func TestALeaseThatReplacesAHoldWithATimeIsNoRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{})
		for _, how := range []string{`"reason":"repair","for":"1h"`, `"reason":"night","lease":"1s"`, `"reason":"night","lease":"1s"`} {
			require.Equal(t, 200, do(a, "POST", "/v1/bus/pause", `{"actor":"root",`+how+`}`).Code)
		}
		time.Sleep(2 * time.Second)
		require.Equal(t, []string{"root pause bus: repair", "root pause bus: night", "root expired bus: the hold ran out"}, story(t, a))
	})
}

func TestEachLeaseEndsAtItsOwnTimeAndInItsOwnName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{})
		for _, w := range [][3]string{
			{"ann", `{"capacity":9}`, `"lease":"30s"`},
			{"ann", `{"concurrency":2}`, `"lease":"10s"`},
			{"bob", `{"batch":2}`, `"lease":"10s"`},
			{"ann", `{"max_waiters":2}`, `"hold":"10s"`},
		} {
			require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write(w[0], w[1], `,"on_expiry":"revert",`+w[2])).Code)
		}
		require.Equal(t, 200, do(a, "POST", "/v1/bus/pause", `{"actor":"eve","reason":"r","for":"5s"}`).Code)
		require.Equal(t, time.Now().Add(5*time.Second).UTC(), *fetch[api.BusDetail](t, a, "/v1/bus").Bus.Holds[0].Until)
		time.Sleep(6 * time.Second)
		require.EqualValues(t, 1, a.Expiries())
		time.Sleep(5 * time.Second)
		require.Equal(t, []string{
			"eve expired bus: the hold ran out",
			"ann expired stages/parse: the lease ran out; concurrency 2 > 1",
			"bob expired stages/parse: the lease ran out; batch 2 > 0",
			"ann expired stages/parse: the hold ran out; max_waiters 2 > 5",
		}, story(t, a)[5:])
	})
}

func TestWhatIsNotTakenBackStaysAndTheHistorySaysWhy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, a, hang, _ := hanging(t)
		for _, shards := range []string{"4", "3"} { // a renewal that changes something
			require.Equal(t, 200, patchBus(a, `{"shards":`+shards+`}`, `,"lease":"5s","on_expiry":"revert"`).Code)
		}
		hang()
		time.Sleep(time.Minute)
		require.Equal(t, 3, b.Shards())
		told := story(t, a)
		require.Len(t, told, 3)
		require.Regexp(t, `^ann expired bus: the lease ran out, and its settings stay: .*parse`, told[2])
		require.NotContains(t, told[2], "3 > 2")
	})
}

func TestNoLeaseChangesAnythingAfterClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		require.Equal(t, 200, patchBus(a, `{"shedding":"off"}`, `,"lease":"5s"`).Code)
		require.Equal(t, 200, do(a, "POST", "/v1/bus/pause", `{"actor":"ann","reason":"r","for":"5s"}`).Code)
		a.Close()
		time.Sleep(time.Minute)
		require.Equal(t, `"off"`, busSetting(t, a, "shedding"))
		require.Equal(t, 200, do(a, "PATCH", "/v1/bus", write("bob", `{"shedding":"off"}`, "")).Code, "it is nobody's any more")
		require.Zero(t, a.Expiries())
		problemOf(t, do(a, "GET", "/v1/events", ""), 503, api.Closed)
	})
}

func TestTheKillSwitchComesBackAlthoughTheRestOfItsLeaseCannot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, a, hang, _ := hanging(t)
		require.Equal(t, 200, patchBus(a, `{"shards":3,"shedding":"off"}`, `,"lease":"5s","on_expiry":"revert"`).Code)
		hang()
		time.Sleep(6 * time.Second)
		require.True(t, b.Shedding())
		time.Sleep(time.Minute)
		require.Contains(t, story(t, a)[2], "its settings stay")
	})
}

func TestTheRestOfALeaseGoesBackAlthoughTheShardsCannot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, a, hang, _ := hanging(t)
		require.Equal(t, 200, patchBus(a, `{"shards":3,"max_handlers":9}`, `,"lease":"5s","on_expiry":"revert"`).Code)
		hang()
		time.Sleep(time.Minute)
		require.Equal(t, 3, b.Shards())
		require.Zero(t, b.Config().MaxHandlers)
		require.Regexp(t, `^ann expired bus: the lease ran out, and shards stays: .*parse.*; max_handlers 9 > 0$`, story(t, a)[1])
	})
}

// Another has set what rules one of the program's values out.
func TestTheRestOfALeaseGoesBackAlthoughOneValueIsNoLongerValid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		s, err := b.Stage("send", bus.StageConfig{Retry: retry.Policy{Kind: retry.Exponential, Base: time.Second, Cap: 2 * time.Second}})
		require.NoError(t, err)
		a := newAPI(t, b, tune.Options{})
		want := s.Config()
		const path, lease = "/v1/stages/send", `,"lease":"5s","on_expiry":"revert"`
		require.Equal(t, 200, do(a, "PATCH", path, write("ann", `{"full":"reject","retry_cap":"1m"}`, lease)).Code)
		require.Equal(t, 200, do(a, "PATCH", path, write("bob", `{"retry_base":"30s"}`, "")).Code)
		time.Sleep(6 * time.Second)
		want.Retry.Base, want.Retry.Cap = 30*time.Second, time.Minute
		require.Equal(t, want, s.Config())
		require.Regexp(t, `^ann expired stages/send: the lease ran out, and retry_cap stays: retry_\w+ is [^A-Z]*; full "reject" > "block"$`, story(t, a)[2])
	})
}

// Whether shedding comes back by itself is worth an entry.
func TestARenewalThatChangesItsEndIsInTheHistory(t *testing.T) {
	for _, c := range []struct{ method, path, body string }{
		{"PATCH", "/v1/bus", write("ann", `{"shedding":"off"}`, `,"lease":"5s","on_expiry":"%s"`)},
		{"POST", "/v1/bus/pause", `{"actor":"ann","reason":"r","lease":"5s","on_expiry":"%s"}`},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := newAPI(t, newBus(t), tune.Options{})
			for i, end := range []string{"revert", "revert", "keep", "keep", "revert"} {
				require.Equal(t, 200, do(a, c.method, c.path, fmt.Sprintf(c.body, end)).Code)
				require.Len(t, story(t, a), 1+i/2, "%s, write %d", c.path, i)
			}
			told := story(t, a)
			require.Contains(t, told[1], "(on_expiry is keep now)")
			require.Contains(t, told[2], "(on_expiry is revert now)")
			time.Sleep(6 * time.Second)
		})
	}
}

func TestTheRestOfALeaseStaysIfTheAPIIsClosedWhileTheShardsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, a, hang, _ := hanging(t)
		require.Equal(t, 200, patchBus(a, `{"shards":3,"max_handlers":9}`, `,"lease":"5s","on_expiry":"revert"`).Code)
		hang()
		time.Sleep(6 * time.Second)
		a.Close()
		time.Sleep(time.Minute)
		require.Equal(t, 9, b.Config().MaxHandlers)
		require.Contains(t, story(t, a)[1], "max_handlers stays: the API is closed")
	})
}

func TestCloseWaitsForALeaseThatIsEnding(t *testing.T) {
	for _, takes := range []time.Duration{time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t)
			var audited atomic.Int32
			a := newAPI(t, b, tune.Options{Audit: func(api.Entry) { audited.Add(1); time.Sleep(takes / 2) }})
			require.Equal(t, 200, patchBus(a, `{"max_handlers":9}`, `,"lease":"5s","on_expiry":"revert"`).Code)
			defer b.WatchStates(func(bus.StateInfo) { time.Sleep(takes) })()
			time.Sleep(5 * time.Second)
			synctest.Wait()
			begun := time.Now()
			a.Close()
			if takes == time.Second {
				require.EqualValues(t, 2, audited.Load())
				require.Zero(t, b.Config().MaxHandlers)
			} else {
				require.Equal(t, 5*time.Second, time.Since(begun), "for the change and Audit together")
			}
			time.Sleep(2 * takes)
		})
	}
}

// The stage stands still while a change waits for its handler, and so do all other changes.
func TestTheEndOfALeaseWaitsForAHandlerOnce(t *testing.T) {
	for _, c := range []struct{ path, settings, told string }{
		{"/v1/bus", `{"shards":3,"letters_max_count":7}`, `shards stays: .*has waited.*; letters_max_count 7 > 10000$`},
		{"/v1/stages/parse", `{"concurrency":1,"retry_max_attempts":7}`, `concurrency stays: .*has waited.*; retry_max_attempts 7 > 1$`},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, a, hang, _ := hanging(t)
			require.Equal(t, 200, do(a, "PATCH", c.path, write("ann", c.settings, `,"lease":"5s","on_expiry":"revert"`)).Code)
			hang()
			time.Sleep((5 + 15 + 1) * time.Second)
			told := story(t, a)
			time.Sleep(time.Minute)
			require.Len(t, told, 2, c.path)
			require.Regexp(t, c.told, told[1])
		})
	}
}

// Without its kind, the program's base of 0 would be the default, which nobody has chosen.
func TestTheRetryPolicyOfALeaseGoesBackWholeOrStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		s, _ := b.Lookup("parse")
		const path, lease = "/v1/stages/parse", `,"lease":"5s","on_expiry":"revert"`
		require.Equal(t, 200, do(a, "PATCH", path, write("ann", `{"batch":7,"retry_kind":"exponential","retry_base":"5s"}`, lease)).Code)
		require.Equal(t, 200, do(a, "PATCH", path, write("bob", `{"retry_jitter":"full"}`, "")).Code)
		want := s.Config()
		want.Batch = 0
		time.Sleep(6 * time.Second)
		require.Equal(t, want, s.Config())
		require.Regexp(t, `retry_kind stays: .*retry_base stays: .*; batch 7 > 0$`, story(t, a)[2])
	})
}

// How often and how long to try does not depend on the waits between.
func TestTheLimitsOfRetriesGoBackAlthoughTheirWaitsStay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		s, _ := b.Lookup("parse")
		own := s.Config().Retry
		const path, lease = "/v1/stages/parse", `,"lease":"5s","on_expiry":"revert"`
		const leased = `{"retry_kind":"exponential","retry_base":"5s","retry_cap":"9s","retry_factor":3,` +
			`"retry_max_attempts":100,"retry_max_elapsed":"1h","retry_budget":50}`
		require.Equal(t, 200, do(a, "PATCH", path, write("ann", leased, lease)).Code)
		require.Equal(t, 200, do(a, "PATCH", path, write("bob", `{"retry_jitter":"full"}`, "")).Code)
		want := s.Config().Retry
		want.MaxAttempts, want.MaxElapsed, want.Budget = own.MaxAttempts, own.MaxElapsed, own.Budget
		time.Sleep(6 * time.Second)
		require.Equal(t, want, s.Config().Retry)
	})
}

func TestTheAnswerTellsOfOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{})
		const (
			lease = `{"actor":"agent","kind":"lease","left":"1m0s","on_expiry":"revert"}`
			hold  = `{"actor":"ann","kind":"hold","left":"1h0m0s","on_expiry":"keep"}`
		)
		for _, c := range [][3]string{
			{"agent", `,"lease":"1m","on_expiry":"revert"`, `,"owners":[{"setting":"capacity","to":` + lease + `}]`},
			{"ann", `,"hold":"1h","dry_run":true`, `,"owners":[{"setting":"capacity","from":` + lease + `,"to":` + hold + `}]`},
			{"ann", `,"hold":"1h"`, `,"owners":[{"setting":"capacity","from":` + lease + `,"to":` + hold + `}]`},
			{"ann", "", `,"owners":[{"setting":"capacity","from":` + hold + `}]`},
			{"ann", "", ""},
		} {
			w := do(a, "PATCH", "/v1/stages/parse", write(c[0], `{"capacity":77}`, c[1]))
			require.Contains(t, w.Body.String(), `"changes":[]`+c[2]+"}")
		}
	})
}

func TestTheHistoryTellsOfOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{})
		for _, c := range [][3]string{
			{"agent", `{"capacity":77,"concurrency":2}`, `,"lease":"1m"`},
			{"agent", `{"concurrency":3}`, `,"lease":"1m"`},
			{"ann", `{"capacity":77}`, `,"hold":"1h"`},
			{"ann", `{"capacity":77}`, ""},
		} {
			require.Equal(t, http.StatusOK, do(a, "PATCH", "/v1/stages/parse", write(c[0], c[1], c[2])).Code)
		}
		time.Sleep(2 * time.Minute)
		require.Equal(t, []string{
			"lease for 1m0s on capacity, concurrency",
			"",
			"ends the lease of agent on capacity; hold for 1h0m0s on capacity",
			"ends the hold of ann on capacity",
			"lease on concurrency",
		}, details(t, a))
	})
}

func TestTheHistoryTellsWhatEndsAPauseOrSuspension(t *testing.T) {
	for path, ended := range map[string]string{"/v1/bus/pause": "ends its pause", "/v1/stages/parse/suspend": "ends its suspension"} {
		for terms, want := range map[string][]string{
			``:                                  {"until somebody resumes"},
			`,"for":"90s"`:                      {"for 1m30s", ended},
			`,"lease":"30s"`:                    {"lease for 30s", ended},
			`,"lease":"30s","on_expiry":"keep"`: {"lease for 30s, then until somebody resumes", ""},
		} {
			synctest.Test(t, func(t *testing.T) {
				a := newAPI(t, newBus(t), tune.Options{})
				require.Equal(t, http.StatusOK, do(a, "POST", path, `{"actor":"ann","reason":"repair"`+terms+`}`).Code)
				time.Sleep(time.Hour)
				require.Equal(t, want, details(t, a), path+terms)
			})
		}
	}
}

// details returns the Detail of each entry in the history.
func details(t *testing.T, a *tune.API) (all []string) {
	t.Helper()
	var h api.History
	require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/history", "").Body.Bytes(), &h))
	for _, e := range h.Entries {
		all = append(all, e.Detail)
	}
	return all
}
