package tune_test

import (
	"context"
	"encoding/json"
	"net/http/httptest"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func patchBus(a *tune.API, settings, more string, header ...string) *httptest.ResponseRecorder {
	return do(a, "PATCH", "/v1/bus", write("ann", settings, more), header...)
}

func busSetting(t *testing.T, a *tune.API, name string) string {
	t.Helper()
	var r api.Resource
	require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/bus", "").Body.Bytes(), &r))
	return string(r.Settings[name].Value)
}

func TestTheKillSwitchIsASetting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		require.Equal(t, `"on"`, busSetting(t, a, "shedding"))
		require.Equal(t, 200, patchBus(a, `{"shedding":"off"}`, "").Code)
		require.False(t, b.Shedding())
		require.Contains(t, do(a, "GET", "/v1/stages", "").Body.String(), `"shedding_off":true`)
		require.Equal(t, 200, patchBus(a, `{"shedding":null}`, "").Code)
		require.True(t, b.Shedding())
		problemOf(t, patchBus(a, `{"shedding":"observe"}`, ""), 422, api.Invalid)
		problemOf(t, patchBus(a, `{"shedding":"off","max_handlers":-1}`, ""), 422, api.Invalid)
		require.True(t, b.Shedding(), "all or nothing")

		require.Equal(t, 200, patchBus(a, `{"shedding":"off"}`, `,"lease":"30s"`).Code)
		time.Sleep(31 * time.Second)
		require.True(t, b.Shedding(), "nobody forgets that it is off")
		b.SetShedding(false)
		require.Equal(t, `"off"`, busSetting(t, a, "shedding"), "done by the program")
		require.Equal(t, 200, patchBus(a, `{"shedding":"on","max_handlers":7}`, "").Code)
		require.True(t, b.Shedding())
		require.Equal(t, 7, b.Config().MaxHandlers)
	})
}

// sharded has two shards and a stage whose handlers keep state until gate is closed.
func sharded(t *testing.T, gate chan struct{}, move func(*int, func(string) *int)) (*bus.Bus, *bus.Stage) {
	t.Helper()
	b, err := bus.New(bus.Config{Shards: 2, NewShedder: shedder.Default})
	require.NoError(t, err)
	s, err := b.Stage("parse", bus.StageConfig{HopTimeout: time.Minute})
	require.NoError(t, err)
	require.NoError(t, (&bus.Local[int]{Move: move}).Attach(s))
	require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { <-gate; return nil }))
	require.NoError(t, b.Start())
	t.Cleanup(func() { bustest.Drain(t, b) })
	return b, s
}

func moveNothing(*int, func(string) *int) {}

func TestShardsAreChangedOrRefusedWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		close(gate)
		b, _ := sharded(t, gate, moveNothing)
		a := newAPI(t, b, tune.Options{})
		require.Equal(t, 200, patchBus(a, `{"shards":3}`, `,"lease":"10s","on_expiry":"revert"`).Code)
		require.Equal(t, 3, b.Shards())
		time.Sleep(11 * time.Second)
		require.Equal(t, 2, b.Shards())

		b, _ = sharded(t, gate, nil)
		a = newAPI(t, b, tune.Options{})
		for _, more := range []string{"", `,"dry_run":true`} {
			p := problemOf(t, patchBus(a, `{"shards":3,"max_handlers":5,"shedding":"off"}`, more), 409, api.Conflict)
			require.Contains(t, p.Detail, "Local.Move is nil")
			require.Equal(t, 2, b.Shards())
			require.Zero(t, b.Config().MaxHandlers)
			require.True(t, b.Shedding())
		}
		problemOf(t, patchBus(a, `{"shards":1025}`, ""), 422, api.Invalid)

		a = newAPI(t, newBus(t), tune.Options{})
		require.Equal(t, "0", busSetting(t, a, "shards"))
		require.Contains(t, problemOf(t, patchBus(a, `{"shards":2}`, ""), 409, api.Conflict).Detail, "settled by New")
	})
}

func TestShardsFollowTheProcessorsAgain(t *testing.T) {
	b, err := bus.New(bus.Config{Shards: bus.AutoShards})
	require.NoError(t, err)
	defer b.Close() //nolint:errcheck // it has no work
	follows := func() bool { c := b.Config(); return c.ShardsFollow() }
	a := newAPI(t, b, tune.Options{})
	for _, back := range []string{"null", "-1"} {
		require.Equal(t, 200, patchBus(a, `{"shards":7}`, "").Code)
		require.Equal(t, "7", busSetting(t, a, "shards"))
		require.False(t, follows())
		require.Equal(t, 200, patchBus(a, `{"shards":`+back+`}`, "").Code)
		require.True(t, follows())
	}
}

// State moves to other shards only while no handler uses it. Who waits for that holds
// up nobody but those who want what the bus cannot do now, and they are told.
func TestAHandlerThatHangsHoldsUpNoOtherRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		b, s := sharded(t, gate, moveNothing)
		a := newAPI(t, b, tune.Options{})
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "k"}))
		synctest.Wait()
		answers := make(chan *httptest.ResponseRecorder, 2)
		ask := func() { answers <- patchBus(a, `{"shards":3}`, "", "Idempotency-Key", "k") }
		go ask()
		time.Sleep(time.Second)
		go ask() // its sender has lost patience
		time.Sleep(time.Second)

		began := time.Now()
		require.Equal(t, "2", busSetting(t, a, "shards"))
		for _, o := range operations() {
			if o[0] == "GET" {
				require.Less(t, do(a, o[0], o[1], "").Code, 500, o)
			}
		}
		require.Equal(t, 200, patchBus(a, `{"shedding":"off"}`, `,"lease":"10s"`).Code)
		require.False(t, b.Shedding())
		require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse/shedder", write("ann", `{"mode":"off"}`, "")).Code)
		require.Equal(t, 200, do(a, "POST", "/v1/stages/parse/suspend", `{"actor":"ann","reason":"r"}`).Code)
		require.Equal(t, 200, do(a, "POST", "/v1/stages/parse/resume", `{"actor":"ann","reason":"r"}`).Code)
		problemOf(t, patchBus(a, `{"shards":4}`, "", "Idempotency-Key", "k"), 409, api.Conflict)
		require.Zero(t, time.Since(began), "nobody has waited")

		p := problemOf(t, do(a, "PATCH", "/v1/stages/parse", write("ann", `{"capacity":9}`, "")), 409, api.Conflict)
		require.Contains(t, p.Detail, "waits until handlers return")
		time.Sleep(10 * time.Second)
		require.True(t, b.Shedding(), "the lease has ended")
		require.Empty(t, answers)
		close(gate)
		first, again := <-answers, <-answers
		require.Equal(t, 200, first.Code, first.Body)
		require.Equal(t, first.Body.String(), again.Body.String())
		require.Equal(t, first.Header(), again.Header())
		require.Equal(t, 3, b.Shards())
		require.Equal(t, "3", busSetting(t, a, "shards"))
		require.Equal(t, []string{
			`ann set bus: test; shedding "on" > "off"`,
			`ann set stages/parse/shedder: test; mode "on" > "off"`,
			"ann suspend stages/parse: r", "ann resume stages/parse: r",
			`ann expired bus: the lease ran out; shedding "off" > "on"`,
			"ann set bus: test; shards 2 > 3",
		}, story(t, a))
	})
}

// whileAsking calls meanwhile when a write of ann waits because the program changes the
// bus itself, and returns what the write is answered.
func whileAsking(t *testing.T, b *bus.Bus, a *tune.API, settings, more string, meanwhile func(), header ...string) *httptest.ResponseRecorder {
	t.Helper()
	began, gate, tuned := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	go func() {
		tuned <- b.Tune(func(c *bus.Config) {
			close(began)
			<-gate
			c.DeadLetters.MaxCount = 5
		})
	}()
	<-began
	answer := make(chan *httptest.ResponseRecorder, 1)
	go func() { answer <- patchBus(a, settings, more, header...) }()
	for !a.Asks() {
		runtime.Gosched()
	}
	for range 1000 { // it comes as far as it can
		runtime.Gosched()
	}
	meanwhile()
	close(gate)
	require.NoError(t, <-tuned)
	return <-answer
}

func TestAWriteThatWaitsTakesNothingElseOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		off := func() {
			w := do(a, "PATCH", "/v1/bus", write("bob", `{"shedding":"off"}`, `,"hold":"1s"`))
			require.Equal(t, 200, w.Code, w.Body)
		}
		require.Equal(t, 200, whileAsking(t, b, a, `{"max_handlers":3}`, "", off).Code)
		require.Equal(t, 3, b.Config().MaxHandlers)
		require.False(t, b.Shedding())
		require.Equal(t, `"off"`, busSetting(t, a, "shedding"))
		time.Sleep(2 * time.Second)
		require.True(t, b.Shedding(), "the hold has ended")
		require.Equal(t, []string{
			`bob set bus: test; shedding "on" > "off"`,
			"ann set bus: test; max_handlers 0 > 3",
			`bob expired bus: the hold ran out; shedding "off" > "on"`,
		}, story(t, a))
		require.Equal(t, 200, patchBus(a, `{"letters_max_count":9}`, "").Code)
		require.Equal(t, 200, patchBus(a, `{"letters_max_count":null}`, "").Code)
		require.Equal(t, 5, b.Config().DeadLetters.MaxCount, "what the program has set meanwhile")

		problemOf(t, whileAsking(t, b, a, `{"max_handlers":4,"shedding":"on"}`, "", off), 409, api.Owned)
		time.Sleep(2 * time.Second)
		version := do(a, "PATCH", "/v1/bus", write("ann", `{"max_handlers":3}`, "")).Header().Get("ETag")
		problemOf(t, whileAsking(t, b, a, `{"max_handlers":4}`, "", off, "If-Match", version), 412, api.Stale)
		require.Equal(t, 3, b.Config().MaxHandlers)
	})
}

// A write of the kill switch is in force at once, whatever else stands in it, and who takes
// the switch over meanwhile keeps it.
func TestAMixedWriteDoesNotTakeTheKillSwitchBack(t *testing.T) {
	for name, c := range map[string]struct {
		hold     string // what bob makes of the switch while ann's write waits
		hangs    bool   // the handler, for longer than the bus waits
		code     int
		shedding bool
	}{
		"done":                 {"", false, 200, false},
		"refused":              {"", true, 409, true},
		"done, taken over":     {"on", false, 200, true},
		"refused, taken over":  {"off", true, 409, false},
		"refused, switched on": {"on", true, 409, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				gate := make(chan struct{})
				b, s := sharded(t, gate, moveNothing)
				a := newAPI(t, b, tune.Options{})
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "k"}))
				synctest.Wait()
				answer := make(chan *httptest.ResponseRecorder, 1)
				go func() { answer <- patchBus(a, `{"shards":3,"shedding":"off"}`, "") }()
				time.Sleep(time.Second)
				require.False(t, b.Shedding(), "it waits for nothing")
				if c.hold != "" {
					w := do(a, "PATCH", "/v1/bus", write("bob", `{"shedding":"`+c.hold+`"}`, `,"hold":"1h"`))
					require.Equal(t, 200, w.Code, w.Body)
				}
				if c.hangs {
					time.Sleep(2 * time.Minute)
				}
				close(gate)
				require.Equal(t, c.code, (<-answer).Code)
				require.Equal(t, c.shedding, b.Shedding())
				require.Equal(t, map[bool]int{true: 2, false: 3}[c.hangs], b.Shards())
				var r api.Resource
				require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/bus", "").Body.Bytes(), &r))
				require.Equal(t, c.hold != "", r.Settings["shedding"].Owner != nil, "bob holds it")
				if name == "refused" {
					require.Equal(t, []string{
						`ann set bus: test; shedding "on" > "off"`,
						`ann set bus: test (taken back, since the rest was refused); shedding "off" > "on"`,
					}, story(t, a))
				}
			})
		})
	}
}

// Who stops all shedding while shards wait for a handler finds it stopped afterwards.
func TestAReshardLeavesTheKillSwitchAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		b, s := sharded(t, gate, moveNothing)
		a := newAPI(t, b, tune.Options{})
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "k"}))
		synctest.Wait()
		answer := make(chan *httptest.ResponseRecorder, 1)
		go func() { answer <- patchBus(a, `{"shards":3}`, "") }()
		time.Sleep(time.Second)
		require.Equal(t, 200, patchBus(a, `{"shedding":"off"}`, `,"hold":"1h"`).Code)
		close(gate)
		require.Equal(t, 200, (<-answer).Code)
		require.Equal(t, 3, b.Shards())
		require.False(t, b.Shedding())
		require.Equal(t, `"off"`, busSetting(t, a, "shedding"))
	})
}

// The page and sedactl apply send the version with every write.
func TestTheKillSwitchWaitsForNothingWithAVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		b, s := sharded(t, gate, moveNothing)
		a := newAPI(t, b, tune.Options{})
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "k"}))
		synctest.Wait()
		answer := make(chan *httptest.ResponseRecorder, 1)
		go func() { answer <- patchBus(a, `{"shards":3}`, "") }()
		defer func() {
			close(gate)
			require.Equal(t, 200, (<-answer).Code)
		}()
		time.Sleep(time.Second)
		version, began := do(a, "GET", "/v1/bus", "").Header().Get("ETag"), time.Now()
		w := patchBus(a, `{"shedding":"off"}`, "", "If-Match", version)
		require.Equal(t, 200, w.Code, w.Body)
		require.False(t, b.Shedding())
		problemOf(t, patchBus(a, `{"shedding":"on"}`, "", "If-Match", version), 412, api.Stale)
		require.Zero(t, time.Since(began))
	})
}

func TestTheProgramsKillSwitchIsSeenWhileAChangeWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		b, s := sharded(t, gate, moveNothing)
		a := newAPI(t, b, tune.Options{})
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "k"}))
		synctest.Wait()
		require.Equal(t, 200, patchBus(a, `{"shedding":"off"}`, "").Code)
		answer := make(chan *httptest.ResponseRecorder, 1)
		go func() { answer <- patchBus(a, `{"shards":3}`, "") }()
		defer func() {
			close(gate)
			require.Equal(t, 200, (<-answer).Code)
		}()
		time.Sleep(time.Second)
		b.SetShedding(true)
		require.Equal(t, 200, patchBus(a, `{"shedding":"off"}`, "").Code)
		require.False(t, b.Shedding(), "what is answered is in force")
		b.SetShedding(true)
		require.Equal(t, `"on"`, busSetting(t, a, "shedding"))
	})
}

// hanging has a handler that keeps a change of the shards waiting, for 15 s or until release.
func hanging(t *testing.T) (b *bus.Bus, a *tune.API, hang, release func()) {
	t.Helper()
	gate := make(chan struct{})
	b, s := sharded(t, gate, moveNothing)
	release = sync.OnceFunc(func() { close(gate) })
	t.Cleanup(func() {
		release()
		time.Sleep(time.Second) // the change that has waited ends
	})
	require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.HopTimeout = 15 * time.Second }))
	return b, newAPI(t, b, tune.Options{}), func() {
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "k"}))
		synctest.Wait()
	}, release
}

// begin returns when a write of ann has come as far as it can.
func begin(a *tune.API, settings, more string) <-chan *httptest.ResponseRecorder {
	answer := make(chan *httptest.ResponseRecorder, 1)
	go func() { answer <- patchBus(a, settings, more) }()
	synctest.Wait()
	return answer
}

func TestSheddingComesBackInTimeWhileShardsWait(t *testing.T) {
	for name, writes := range map[string]func(a *tune.API, hang func()){
		"in the same write": func(a *tune.API, hang func()) {
			hang()
			begin(a, `{"shards":3,"shedding":"off"}`, `,"lease":"10s"`)
		},
		"at the end of their lease": func(a *tune.API, hang func()) {
			patchBus(a, `{"shards":3}`, `,"lease":"5s","on_expiry":"revert"`)
			patchBus(a, `{"shedding":"off"}`, `,"lease":"10s"`)
			hang()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, a, hang, _ := hanging(t)
				writes(a, hang)
				time.Sleep(9 * time.Second)
				require.False(t, b.Shedding())
				time.Sleep(2 * time.Second)
				require.True(t, b.Shedding())
			})
		})
	}
}

func TestARefusedWriteTakesBackWhatNobodyElseHasSet(t *testing.T) {
	for name, c := range map[string]struct {
		before, more, bob string
		shedding          bool
	}{
		"bob wants the same":      {"on", "", "off", false},
		"its lease has kept it":   {"on", `,"lease":"10s","on_expiry":"keep"`, "", true},
		"its lease has undone it": {"off", `,"lease":"10s"`, "", false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, a, hang, _ := hanging(t)
				require.Equal(t, 200, patchBus(a, `{"shedding":"`+c.before+`"}`, "").Code)
				hang()
				answer := begin(a, `{"shards":3,"shedding":"off"}`, c.more)
				if c.bob != "" {
					require.Equal(t, 200, do(a, "PATCH", "/v1/bus", write("bob", `{"shedding":"`+c.bob+`"}`, "")).Code)
				}
				problemOf(t, <-answer, 409, api.Conflict)
				require.Equal(t, c.shedding, b.Shedding())
			})
		})
	}
}

func TestALeaseIsRenewedWhileShardsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, a, hang, release := hanging(t)
		s, _ := b.Lookup("parse")
		const lease = `,"lease":"7s","on_expiry":"revert"`
		renew := func() {
			for path, settings := range map[string]string{"/v1/stages/parse": `{"capacity":9}`, "/v1/bus": `{"letters_max_count":7}`} {
				w := do(a, "PATCH", path, write("hpa", settings, lease))
				require.Equal(t, 200, w.Code, w.Body)
			}
		}
		renew()
		hang()
		answer := begin(a, `{"shards":3}`, "")
		for range 4 {
			time.Sleep(2 * time.Second)
			renew()
		}
		problemOf(t, do(a, "PATCH", "/v1/stages/parse", write("hpa", `{"capacity":10}`, lease)), 409, api.Conflict)
		problemOf(t, do(a, "PATCH", "/v1/stages/parse", write("hpa", `{"capacity":9}`, lease), "If-Match", `"1"`), 412, api.Stale)
		release()
		require.Equal(t, 200, (<-answer).Code)
		synctest.Wait()
		require.Zero(t, a.Expiries())
		require.Equal(t, 9, s.Config().Capacity)
		require.Len(t, story(t, a), 3)
		time.Sleep(3 * time.Second)
		require.EqualValues(t, 2, a.Expiries(), "seven seconds after the last renewal")
	})
}

func TestTheHistoryOfTheKillSwitchIsInOrder(t *testing.T) {
	const off, on = `ann set bus: test; shedding "on" > "off"`, `bob set bus: test; shedding "off" > "on"`
	for name, c := range map[string]struct {
		bob, hangs bool
		story      []string
	}{
		"alone":               {false, false, []string{off + "; shards 2 > 3"}},
		"taken over":          {true, false, []string{off, on, "ann set bus: test; shards 2 > 3"}},
		"taken over, refused": {true, true, []string{off, on}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, a, hang, release := hanging(t)
				hang()
				answer := begin(a, `{"shards":3,"shedding":"off"}`, "")
				if c.bob {
					require.Equal(t, 200, do(a, "PATCH", "/v1/bus", write("bob", `{"shedding":"on"}`, "")).Code)
				}
				if !c.hangs {
					release()
				}
				<-answer
				require.Equal(t, c.story, story(t, a))
			})
		})
	}
}

// programTunes begins a change of the program that ends with finish.
func programTunes(t *testing.T, b *bus.Bus, letters int) (finish func()) {
	t.Helper()
	gate := make(chan struct{})
	go func() {
		if err := b.Tune(func(c *bus.Config) { <-gate; c.DeadLetters.MaxCount = letters }); err != nil {
			t.Error(err)
		}
	}()
	synctest.Wait()
	return func() { close(gate) }
}

func TestTheProgramsValueIsThatAfterTheWait(t *testing.T) {
	for _, by := range []string{"null", "lease"} {
		t.Run(by, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBus(t)
				a := newAPI(t, b, tune.Options{})
				require.Equal(t, 200, patchBus(a, `{"letters_max_count":9}`, `,"lease":"10s","on_expiry":"revert"`).Code)
				finish := programTunes(t, b, 5)
				if by == "null" {
					begin(a, `{"letters_max_count":null}`, "")
				}
				time.Sleep(11 * time.Second)
				finish()
				synctest.Wait()
				require.Equal(t, 5, b.Config().DeadLetters.MaxCount)
			})
		})
	}
}

func TestAChangeOfTheProgramBehindACheckIsNotOfTheWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		finish := programTunes(t, b, 5)
		a := newAPI(t, b, tune.Options{})
		a.OnRecord(func(e api.Entry) {
			if e.Action == "purge" { // the write has been checked, and cannot go on yet
				finish()
				require.NoError(t, b.Tune(func(c *bus.Config) { c.DeadLetters.MaxCount = 6 }))
			}
		})
		answer := begin(a, `{"max_handlers":3}`, "")
		require.Equal(t, 200, do(a, "POST", "/v1/letters/purge", `{"actor":"bob","reason":"r"}`).Code)
		require.Equal(t, 200, (<-answer).Code)
		require.Equal(t, "ann set bus: test; max_handlers 0 > 3", story(t, a)[1])
	})
}

// A renewal passes by the checks of a write, so that nothing else may pass for one.
func TestWhatIsNoRenewalWaitsForItsTurn(t *testing.T) {
	const same, lease = `{"capacity":9}`, `,"lease":"7s"`
	for name, c := range map[string]struct {
		stage, body string
		after       time.Duration
	}{
		"a dry run":     {"parse", write("hpa", same, lease+`,"dry_run":true`), 0},
		"another actor": {"parse", write("bob", same, lease), 0},
		"another kind":  {"parse", write("hpa", same, `,"hold":"7s"`), 0},
		"too long":      {"parse", write("hpa", same, `,"lease":"25h"`), 0},
		"too late":      {"parse", write("hpa", same, lease), 8 * time.Second},
		"no such stage": {"other", write("hpa", same, lease), 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, a, hang, _ := hanging(t)
				require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("hpa", same, lease)).Code)
				hang()
				begin(a, `{"shards":3}`, "")
				time.Sleep(c.after)
				problemOf(t, do(a, "PATCH", "/v1/stages/"+c.stage, c.body), 409, api.Conflict)
			})
		})
	}
}

// The entry that the kill switch gets for itself tells of no hold on the rest, which may never be.
func TestTheEntryOfTheKillSwitchTellsOfItsOwnerAlone(t *testing.T) {
	const hold = "hold for 1h0m0s on "
	for name, c := range map[string]struct {
		again, hangs bool
		details      []string
	}{
		"alone":      {false, false, []string{hold + "shedding, shards"}},
		"refused":    {false, true, []string{hold + "shedding", "ends the hold of ann on shedding"}},
		"taken over": {true, false, []string{hold + "shedding", "ends the hold of ann on shedding", hold + "shards"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, a, hang, release := hanging(t)
				hang()
				answer := begin(a, `{"shards":3,"shedding":"off"}`, `,"hold":"1h"`)
				if c.again {
					require.Equal(t, 200, patchBus(a, `{"shedding":"on"}`, "").Code)
				}
				if !c.hangs {
					release()
				}
				<-answer
				var got api.History
				require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/history", "").Body.Bytes(), &got))
				var details []string
				for _, e := range got.Entries {
					details = append(details, e.Detail)
				}
				require.Equal(t, c.details, details)
			})
		})
	}
}
