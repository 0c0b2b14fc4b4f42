package tune_test

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http/httptest"
	"regexp"
	"runtime"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

// Who holds up which shard is told while it lasts, and no key is named, since it may be
// somebody's. A bus without shards has nothing of it.
func TestAHeldUpShardIsSeen(t *testing.T) {
	for _, shards := range []int{0, 3} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "slow", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
				time.Sleep(time.Minute)
				return nil
			})
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{Open: true})
			defer a.Close()
			began := time.Now().UTC()
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "card-4929"}))
			read := func(path string, v any) {
				t.Helper()
				synctest.Wait()
				w := do(a, "GET", path, "")
				require.NoError(t, json.Unmarshal(w.Body.Bytes(), v))
				require.NotContains(t, w.Body.String(), "card-4929")
				if shards == 0 {
					require.NotRegexp(t, `"(stalled|heat)"|"shards":\d`, w.Body.String())
				}
			}
			time.Sleep(10 * time.Second)
			var all api.Stages
			var whole api.BusDetail
			read("/v1/stages", &all)
			read("/v1/bus", &whole)
			require.Equal(t, all.Bus.Stalled, whole.Bus.Stalled)
			require.Equal(t, shards, all.Bus.Shards)
			if shards > 0 {
				require.Len(t, all.Bus.Stalled, 1)
				require.Equal(t, api.Stall{Shard: all.Bus.Stalled[0].Shard, Stage: "slow", Since: began}, all.Bus.Stalled[0])
			}
			time.Sleep(time.Minute)
			var later api.Stages
			var one api.StageDetail
			read("/v1/stages", &later)
			read("/v1/stages/slow", &one)
			require.Empty(t, later.Bus.Stalled)
			if shards > 0 {
				require.InDelta(t, 1, one.Stage.Heat.ShardShare, 0)
			}
			var advice api.Advice
			read("/v1/stages/slow/advice", &advice)
			require.NotContains(t, advice.Why, "one key", "one call says nothing")
			bustest.Drain(t, b)
		})
	}
}

// A stage that waits for one key is not to get more handlers.
func TestAdviceKnowsAHotKey(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "parse", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		why := func(keys int) string {
			t.Helper()
			for i := range 40_000 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i % keys)}))
			}
			time.Sleep(time.Second)
			var advice api.Advice
			require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/stages/parse/advice", "").Body.Bytes(), &advice))
			return advice.Why
		}
		require.NotContains(t, why(1000), "one key")
		require.Contains(t, why(1), "one key causes ")
		bustest.Drain(t, b)
	})
}

func TestAdviceDoesNotTakeShardsFromAStageThatRunsOnThem(t *testing.T) {
	for _, c := range []struct {
		shards int
		stage  bus.StageConfig
		keep   string // "" unless it runs on the shards
	}{
		{4, bus.StageConfig{}, "keep 4 handlers"},
		{4, bus.StageConfig{Concurrency: 8}, "keep 5 handlers"},
		{4, bus.StageConfig{Blocking: true}, ""},
		{4, bus.StageConfig{Pull: true}, ""},
		{0, bus.StageConfig{Concurrency: 4}, ""},
	} {
		bustest.Run(t, bus.Config{Shards: c.shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "parse", c.stage, nil)
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			if !c.stage.Pull {
				require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { time.Sleep(time.Millisecond); return nil }))
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
			}
			time.Sleep(time.Second)
			var one api.StageDetail
			require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/stages/parse", "").Body.Bytes(), &one))
			require.Equal(t, c.keep != "", one.Stage.Heat != nil && one.Stage.Heat.OnShards)
			why := do(a, "GET", "/v1/stages/parse/advice", "").Body.String()
			require.Equal(t, c.keep, regexp.MustCompile(`keep \d+ handlers`).FindString(why), why)
			bustest.Drain(t, b)
		})
	}
}

func TestAdviceKnowsTheLimitOfTheBus(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards, MaxHandlers: 3}, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			s := bustest.Stage(t, b, "parse", bus.StageConfig{Concurrency: 8, Blocking: true}, gate.Handler(nil))
			bustest.Stage(t, b, "idle", bus.StageConfig{}, gate.Handler(nil)) // one is kept for it
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			why := func(more int) string {
				for range more {
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
				}
				time.Sleep(time.Second)
				return do(a, "GET", "/v1/stages/parse/advice", "").Body.String()
			}
			require.NotContains(t, why(2), "max_handlers")
			require.Contains(t, why(1), "max_handlers of the bus is 3")
			gate.Open()
			bustest.Drain(t, b)
		})
	}
}

// Three consumers are no overload of one handler.
func TestAPullStageIsJudgedByWhatMayBeOutstanding(t *testing.T) {
	for _, shards := range []int{0, 8} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s, err := b.Stage("pulled", bus.StageConfig{Pull: true, MaxOutstanding: 30})
			require.NoError(t, err)
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			for range 20 {
				leases := make([]*bus.Lease, 3)
				for i := range leases {
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
					leases[i], err = s.Receive(t.Context())
					require.NoError(t, err)
				}
				time.Sleep(100 * time.Millisecond)
				for _, l := range leases {
					require.NoError(t, l.Ack())
				}
			}
			var advice api.Advice
			require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/stages/pulled/advice", "").Body.Bytes(), &advice))
			require.InDelta(t, .1, advice.Utilisation, .01)
			var d api.StageDetail
			require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/stages/pulled", "").Body.Bytes(), &d))
			require.True(t, d.Stage.Pull)
			require.Equal(t, 30, d.Stage.Concurrency)
			require.Contains(t, d.Settings["concurrency"].Note, "max_outstanding")
			bustest.Drain(t, b)
		})
	}
}

// A concurrency that the program has not set is one a shard, and is so again when it comes back.
func TestAConcurrencyFollowsTheShardsAgain(t *testing.T) {
	for _, own := range []int{0, 6} {
		bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "parse", bus.StageConfig{Concurrency: own}, nil)
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			set := func(to, more string) {
				t.Helper()
				require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("ann", `{"concurrency":`+to+`}`, more)).Code)
			}
			with := func(shards int) int {
				t.Helper()
				require.Equal(t, 200, patchBus(a, `{"shards":`+strconv.Itoa(shards)+`}`, "").Code)
				return s.Config().Concurrency
			}
			set("9", `,"lease":"1s","on_expiry":"revert"`)
			time.Sleep(2 * time.Second)
			require.Equal(t, cmp.Or(own, 8), with(8), "after a lease")
			set("3", "")
			set("8", "")
			set("0", "")
			require.Equal(t, 2, with(2), "0 is not set, also where the number stays")
			set("null", "")
			require.Equal(t, cmp.Or(own, 5), with(5), "to follow is not the program's doing")
		})
	}
}

// Else a hold would not hold it.
func TestAWrittenNumberStaysAlsoIfItIsInForceAlready(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "parse", bus.StageConfig{}, nil)
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		note := func() string {
			var r api.Resource
			require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/stages/parse", "").Body.Bytes(), &r))
			return r.Settings["concurrency"].Note
		}
		require.Equal(t, "it follows the shards", note())
		answer := do(a, "PATCH", "/v1/stages/parse", write("ann", `{"concurrency":4}`, `,"hold":"1m","on_expiry":"revert"`))
		require.Contains(t, answer.Body.String(), "it stays at this number now")
		require.Empty(t, note())
		require.Equal(t, 200, patchBus(a, `{"shards":8}`, "").Code)
		require.Equal(t, 4, s.Config().Concurrency)
		time.Sleep(2 * time.Minute)
		require.Equal(t, 8, s.Config().Concurrency)
	})
}

// A controller begins by taking the number that it finds.
func TestANumberThatStaysStartsNoInterval(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		bustest.Stage(t, b, "parse", bus.StageConfig{}, nil)
		a := newAPI(t, b, tune.Options{Bounds: map[string]tune.Bound{"concurrency": {Min: 5, Interval: time.Minute}}})
		defer a.Close()
		for _, to := range []string{"4", "5"} {
			require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("ann", `{"concurrency":`+to+`}`, "")).Code, to)
		}
	})
}

func TestShardsStopFollowingAtTheSameNumber(t *testing.T) {
	procs := runtime.GOMAXPROCS(0)
	for _, back := range []string{"null", strconv.Itoa(procs)} {
		bustest.Run(t, bus.Config{Shards: procs}, func(t *testing.T, b *bus.Bus) {
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			for _, to := range []string{"-1", back} {
				require.Equal(t, 200, patchBus(a, `{"shards":`+to+`}`, "").Code)
				c := b.Config()
				require.Equal(t, to == "-1", c.ShardsFollow(), "after %s", to)
			}
		})
	}
}

func TestWhatWouldFollowTheShardsIsShownSo(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		bustest.Stage(t, b, "parse", bus.StageConfig{}, nil)
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("ann", `{"concurrency":9}`, "")).Code)
		require.Equal(t, 200, patchBus(a, `{"shards":2}`, "").Code)
		require.JSONEq(t, "2", string(fetch[api.StageDetail](t, a, "/v1/stages/parse").Settings["concurrency"].Baseline))
		for _, to := range []string{"0", "null"} {
			w := do(a, "PATCH", "/v1/stages/parse", write("ann", `{"concurrency":`+to+`}`, `,"dry_run":true`))
			require.Contains(t, w.Body.String(), `"to":2,"note":"it follows the shards"`)
		}
	})
}

// What follows another number would leave its bounds with that.
func TestToFollowIsAboveEveryBound(t *testing.T) {
	for _, own := range []int{0, 4, 6} {
		bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "parse", bus.StageConfig{Concurrency: own}, nil)
			a := newAPI(t, b, tune.Options{Bounds: map[string]tune.Bound{"concurrency": {Max: 8}, "shards": {Max: 1024}}})
			defer a.Close()
			set := func(to string) *httptest.ResponseRecorder {
				return do(a, "PATCH", "/v1/stages/parse", write("ann", `{"concurrency":`+to+`}`, ""))
			}
			for _, from := range []string{"4", "5"} {
				require.Equal(t, 200, set(from).Code)
				require.Contains(t, problemOf(t, set("0"), 422, api.OutOfBounds).Faults[0].Bound, "at most 8")
			}
			require.Equal(t, 200, set("null").Code)
			require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("ann", `{"capacity":9}`, "")).Code)
			c := s.Config()
			require.Equal(t, own == 0, c.ConcurrencyFollows())
			problemOf(t, patchBus(a, `{"shards":-1}`, ""), 422, api.OutOfBounds)
		})
	}
}

func TestABaselineHasFollowedTheShardsWhenALeaseEnds(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		bustest.Stage(t, b, "parse", bus.StageConfig{}, nil)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("hpa", `{"concurrency":9}`, `,"lease":"1s","on_expiry":"revert"`)).Code)
		require.Equal(t, 200, patchBus(a, `{"shards":2}`, "").Code)
		time.Sleep(2 * time.Second)
		c := fetch[api.StageDetail](t, a, "/v1/stages/parse").Settings["concurrency"]
		require.JSONEq(t, "2", string(c.Value))
		require.JSONEq(t, "2", string(c.Baseline))
	})
}

// A pull stage does not move with the shards, so nothing of it differs from the program's own.
func TestTheBaselineOfAPullStageStaysWithItsValue(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		bustest.Stage(t, b, "jobs", bus.StageConfig{Pull: true}, nil)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		require.Equal(t, 200, patchBus(a, `{"shards":2}`, "").Code)
		c := fetch[api.StageDetail](t, a, "/v1/stages/jobs").Settings["concurrency"]
		require.JSONEq(t, string(c.Value), string(c.Baseline))
	})
}
