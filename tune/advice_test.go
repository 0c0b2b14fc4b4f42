package tune_test

import (
	"context"
	"encoding/json"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func fetch[T any](t *testing.T, a *tune.API, path string) (v T) {
	t.Helper()
	w := do(a, "GET", path, "")
	require.Equal(t, 200, w.Code, w.Body)
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &v))
	return v
}

func tenthOfASecond(context.Context, *bus.Envelope) error {
	time.Sleep(100 * time.Millisecond)
	return nil
}

// Who is woken at night is the first to ask for days.
func TestWhoAsksFirstSeesWhatIsOfLate(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "parse", bus.StageConfig{}, tenthOfASecond)
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		time.Sleep(5 * time.Minute)
		for range 8 * 22 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			time.Sleep(time.Second / 8)
		}
		require.InDelta(t, .8, fetch[api.Advice](t, a, "/v1/stages/parse/advice").Utilisation, .02)
		require.InDelta(t, 8, fetch[api.Graph](t, a, "/v1/graph").Edges[0].PerSecond, .2)
		bustest.Drain(t, b)
	})
}

func TestAStageSaysWhatItWaitsForIfNotForHandlers(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			stuck, quick := gate.Handler(nil), func(context.Context, *bus.Envelope) error { return nil }
			topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
			_, err := topic.Subscribe("slow", bus.StageConfig{Capacity: 1, Concurrency: 1, Blocking: true}, bus.LagWait, stuck)
			require.NoError(t, err)
			bustest.Stage(t, b, "back", bus.StageConfig{Capacity: 1, Concurrency: 1, Blocking: true}, stuck)
			bustest.Stage(t, b, "front", bus.StageConfig{}, quick)
			bustest.Stage(t, b, "keyed", bus.StageConfig{Order: bus.ByKey, Concurrency: 4, Blocking: true}, stuck)
			bustest.Stage(t, b, "idle", bus.StageConfig{}, quick)
			pulled := bustest.Stage(t, b, "pulled", bus.StageConfig{Pull: true}, nil)
			held := bustest.Stage(t, b, "held", bus.StageConfig{}, quick)
			held.Suspend(bus.Hold{})
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			for range 8 {
				require.NoError(t, b.Publish(t.Context(), "front", &bus.Envelope{Slip: bus.Via("back")}))
				for _, to := range []string{"topic", "keyed", "idle", "pulled", "held"} {
					require.NoError(t, b.Publish(t.Context(), to, &bus.Envelope{Key: "one"}))
				}
			}
			time.Sleep(time.Second)
			got := map[string]string{}
			for _, s := range fetch[api.Stages](t, a, "/v1/stages").Stages {
				got[s.Name] = s.WaitsFor
			}
			require.Equal(t, map[string]string{
				"topic": "subscribers", "topic.slow": "", "back": "", "front": "next_stage", "keyed": "keys", "idle": "", "pulled": "consumers", "held": "resume",
			}, got)
			require.Contains(t, fetch[api.Advice](t, a, "/v1/stages/front/advice").Why, "it waits for room in the next stage")
			require.Contains(t, fetch[api.Advice](t, a, "/v1/stages/keyed/advice").Why, "it waits for keys", "also before a call has ended")
			d := fetch[api.StageDetail](t, a, "/v1/stages/topic")
			require.True(t, d.Stage.Topic)
			require.Contains(t, d.Settings["concurrency"].Note, "its subscribers")
			gate.Open()
			held.Resume("")
			for range 8 {
				l, err := pulled.Receive(t.Context())
				require.NoError(t, err)
				require.NoError(t, l.Ack())
			}
			bustest.Drain(t, b)
		})
	}
}

func TestASettingSaysWhereItDoesNothing(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		bustest.Stage(t, b, "pulled", bus.StageConfig{Pull: true}, nil)
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		topic, pulled := fetch[api.StageDetail](t, a, "/v1/stages/topic").Settings, fetch[api.StageDetail](t, a, "/v1/stages/pulled").Settings
		require.Contains(t, topic["handler_timeout"].Note, "its subscribers")
		require.Contains(t, topic["retry_max_attempts"].Note, "its subscribers")
		require.Contains(t, pulled["handler_timeout"].Note, "pull_lease")
		require.Empty(t, pulled["retry_max_attempts"].Note)
		bustest.Drain(t, b)
	})
}

func TestAdviceAsksForTheHandlerOfAStageThatStartsNothing(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "kept", bus.StageConfig{NoHandler: bus.NoHandlerHold}, nil)
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		require.Contains(t, fetch[api.Advice](t, a, "/v1/stages/kept/advice").Why, "ask again")
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		time.Sleep(time.Minute)
		why := fetch[api.Advice](t, a, "/v1/stages/kept/advice").Why
		require.Contains(t, why, "has it a handler?")
		require.NotContains(t, why, "ask again")
		require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { return nil }))
		bustest.Drain(t, b)
	})
}

func TestAStageSaysThatItsHandlersWaitForADependency(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		shed, err := shedder.New(shedder.Config{})
		require.NoError(t, err)
		pool := make(chan struct{}, 4)
		s := bustest.Stage(t, b, "query", bus.StageConfig{Concurrency: 128, Shedder: shed}, func(ctx context.Context, e *bus.Envelope) error {
			pool <- struct{}{}
			defer func() { <-pool }()
			return tenthOfASecond(ctx, e)
		})
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		for range 1000 {
			var e bus.Envelope
			e.SetDeadline(time.Now().Add(time.Second / 2))
			_ = s.TryPublish(&e) // half are refused
			time.Sleep(time.Second / 80)
		}
		require.Equal(t, api.WaitsForDependency, fetch[api.Stages](t, a, "/v1/stages").Stages[0].WaitsFor)
		require.Contains(t, fetch[api.Advice](t, a, "/v1/stages/query/advice").Why, "more of them do not help")
		time.Sleep(2 * time.Second)
		require.Empty(t, fetch[api.Stages](t, a, "/v1/stages").Stages[0].WaitsFor)
		bustest.Drain(t, b)
	})
}

// Most stages have no HandlerTimeout, so that nobody knows of calls that hang until they are back.
func TestCallsThatHungWithoutALimitAreNoLoadWhenTheyAreBack(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "parse", bus.StageConfig{Concurrency: 8}, bus.Typed(func(_ context.Context, d time.Duration, _ *bus.Envelope) error {
			time.Sleep(d)
			return nil
		}))
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		for range 4 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: 5*time.Minute + time.Second}))
		}
		for range 2 * 306 { // work for one handler
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: time.Second / 2}))
			time.Sleep(time.Second / 2)
		}
		require.Less(t, fetch[api.Advice](t, a, "/v1/stages/parse/advice").Load, 8.5, "no more than all workers had")
		bustest.Drain(t, b)
	})
}

func TestAdviceKnowsALaterStageFromItsBeginning(t *testing.T) {
	for _, ask := range []time.Duration{time.Second, 4 * time.Second} { // before and after the recorder has met it
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			time.Sleep(time.Minute + 2*time.Second)
			s := bustest.Stage(t, b, "late", bus.StageConfig{Capacity: 2, Full: bus.Reject}, tenthOfASecond)
			var refused uint64
			for range 20 {
				if s.TryPublish(&bus.Envelope{}) != nil {
					refused++
				}
			}
			time.Sleep(ask)
			got := fetch[api.Advice](t, a, "/v1/stages/late/advice")
			require.NotContains(t, got.Why, "no handler call has ended")
			require.Equal(t, map[string]uint64{"full": refused}, got.Refused)
			require.InDelta(t, 20/(2+ask.Seconds()), got.Offered, .01)
			bustest.Drain(t, b)
		})
	}
}

func TestAdviceOnLongCallsIsNotThatOfTheLatestArrival(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "encode", bus.StageConfig{Concurrency: 8}, func(context.Context, *bus.Envelope) error {
			time.Sleep(8*time.Minute - time.Second)
			return nil
		})
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		time.Sleep(1500 * time.Millisecond) // nothing happens at the instant of a reading
		for i := range 12 {                 // work for four handlers
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			for _, pause := range []time.Duration{2 * time.Second, 118 * time.Second} {
				if time.Sleep(pause); i >= 4 {
					require.InDelta(t, 4, fetch[api.Advice](t, a, "/v1/stages/encode/advice").Load, 1.5)
				}
			}
		}
		bustest.Drain(t, b)
	})
}

func TestAdviceForgetsAFirstCallThatHungWithItsRefusals(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		back := time.Now().Add(30 * time.Minute)
		s := bustest.Stage(t, b, "parse", bus.StageConfig{Concurrency: 1, Capacity: 2, Full: bus.Reject}, func(context.Context, *bus.Envelope) error {
			time.Sleep(max(time.Until(back), time.Second/4))
			return nil
		})
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		time.Sleep(time.Second / 3) // nothing happens at the instant of a reading
		offer := func(until time.Time) api.Advice {
			for time.Now().Before(until) {
				_ = s.TryPublish(&bus.Envelope{}) // a refusal is part of the load
				time.Sleep(time.Second)
			}
			return fetch[api.Advice](t, a, "/v1/stages/parse/advice")
		}
		require.NotEmpty(t, offer(back.Add(-time.Minute)).Refused)
		after := offer(back.Add(35 * time.Second))
		require.InDelta(t, .25, after.Load, .05)
		require.Empty(t, after.Refused)
		bustest.Drain(t, b)
	})
}

func TestAdviceSaysThatCreditsKeepHandlersIdle(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Stage(t, b, "wide", bus.StageConfig{Full: bus.Credit, Concurrency: 4000}, tenthOfASecond)
		bustest.Stage(t, b, "fixed", bus.StageConfig{Full: bus.Credit, Concurrency: 8, Credit: bus.CreditConfig{Window: 4}}, tenthOfASecond)
		bustest.Stage(t, b, "even", bus.StageConfig{Full: bus.Credit, Concurrency: 8, Capacity: 8}, tenthOfASecond)
		bustest.Stage(t, b, "both", bus.StageConfig{Full: bus.Credit, Concurrency: 8, Capacity: 4, Credit: bus.CreditConfig{Window: 4}}, tenthOfASecond)
		bustest.Stage(t, b, "narrow", bus.StageConfig{Full: bus.Credit, Concurrency: 8}, tenthOfASecond)
		bustest.Stage(t, b, "blocks", bus.StageConfig{Concurrency: 4000}, tenthOfASecond)
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		why := func(stage string) string { return fetch[api.Advice](t, a, "/v1/stages/"+stage+"/advice").Why }
		require.Contains(t, why("wide"), "its capacity lets no more than 1024 run")
		require.Contains(t, why("fixed"), "its window lets no more than 4 run")
		require.Contains(t, why("even"), "its capacity lets no more than 8 run")
		require.Contains(t, why("both"), "its capacity, like its window, lets no more than 4 run")
		require.NotContains(t, why("narrow"), "credit")
		require.NotContains(t, why("blocks"), "credit")
	})
}

func TestAStageSaysThatItsCreditsAreAllInHandlers(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			fill := map[*bus.Stage]int{}
			for name, c := range map[string]struct{ capacity, window, published int }{
				"capacity": {4, 0, 4}, "window": {100, 4, 4}, "even": {100, 8, 8}, "spare": {100, 4, 3}, "enough": {100, 12, 12},
			} {
				fill[bustest.Stage(t, b, name, bus.StageConfig{
					Full: bus.Credit, Concurrency: 8, Blocking: true, Capacity: c.capacity, Credit: bus.CreditConfig{Window: c.window},
				}, gate.Handler(nil))] = c.published
			}
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			for s, n := range fill {
				for range n {
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
				}
			}
			time.Sleep(time.Second)
			got := map[string]string{}
			for _, s := range fetch[api.Stages](t, a, "/v1/stages").Stages {
				got[s.Name] = s.WaitsFor
			}
			require.Equal(t, map[string]string{"capacity": "credits", "window": "credits", "even": "credits", "spare": "", "enough": ""}, got)
			gate.Open()
			bustest.Drain(t, b)
		})
	}
}

// Work for ten handlers comes to two, and there are credits for six.
func TestAdviceSaysThatThereAreNoCreditsForAllThatItAsksFor(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		for name, c := range map[string]bus.StageConfig{
			"window":   {Full: bus.Credit, Credit: bus.CreditConfig{Window: 6}},
			"capacity": {Full: bus.Credit, Capacity: 6},
			"enough":   {Full: bus.Credit, Capacity: 20},
			"rejects":  {Full: bus.Reject, Capacity: 6},
		} {
			c.Concurrency, c.Blocking = 2, true
			bustest.Stage(t, b, name, c, tenthOfASecond)
		}
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		want := map[string]int{"window": 6, "capacity": 6, "enough": 20, "rejects": 0}
		for range 500 {
			for name := range want {
				s, _ := b.Lookup(name)
				_ = s.TryPublish(&bus.Envelope{}) // most are refused
			}
			time.Sleep(10 * time.Millisecond)
		}
		for name, credits := range want {
			v := fetch[api.Advice](t, a, "/v1/stages/"+name+"/advice")
			require.InDelta(t, 13, v.For80, 1, name)
			if credits == 6 {
				require.Contains(t, v.Why, "its "+name+" lets no more than 6 run: raise that too")
			} else {
				require.NotContains(t, v.Why, "credit", name)
			}
			require.Equal(t, credits, v.Credits, name)
		}
		bustest.Drain(t, b)
	})
}

// A publish starts an executor, which learns only when it runs that the key is taken. An agent that
// met such a moment doubled the concurrency of a stage with one key.
func TestAHandlerThatHasOnlyBeenStartedIsFree(t *testing.T) {
	for _, shards := range []int{0, 1} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			gate := bustest.NewGate()
			s := bustest.Stage(t, b, "keyed", bus.StageConfig{Order: bus.ByKey, Concurrency: 2, Blocking: true}, gate.Handler(nil))
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			for i := range 200 {
				time.Sleep(time.Second)
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "one"}))
				if i > 1 {
					assert.Equal(t, api.WaitsForKeys, fetch[api.StageDetail](t, a, "/v1/stages/keyed").Stage.WaitsFor, "%d shards, publish %d", shards, i)
				}
			}
			gate.Open()
			bustest.Drain(t, b)
		})
	}
}

// Before a quick stage that is full nothing is started, and so nothing is parked either.
func TestKeysAreNotBlamedWhileNoneIsBeingHandled(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		const n = 10_000
		s := bustest.Stage(t, b, "keyed", bus.StageConfig{Order: bus.ByKey, Concurrency: 1, Capacity: n}, func(context.Context, *bus.Envelope) error { return nil })
		bustest.Stage(t, b, "next", bus.StageConfig{Concurrency: 1, Capacity: 64}, func(context.Context, *bus.Envelope) error {
			time.Sleep(10 * time.Microsecond)
			return nil
		})
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		for i := range n {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(i), Slip: bus.Via("next")}))
		}
		for range 6 {
			time.Sleep(15 * time.Millisecond)
			got := fetch[api.StageDetail](t, a, "/v1/stages/keyed").Stage
			require.Positive(t, got.Depth)
			assert.NotEqual(t, api.WaitsForKeys, got.WaitsFor)
		}
		bustest.Drain(t, b)
	})
}

// What is parked for such a subscriber stays, maybe for good, and must not hide what the topic does wait for.
func TestATopicDoesNotWaitForASubscriberThatHasLeft(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			const n = 8
			ack := func(context.Context, *bus.Envelope) error { return nil }
			topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
			subscribe := func(lag bus.Lag) *bus.Stage {
				s, err := topic.Subscribe("stuck", bus.StageConfig{Capacity: 1}, lag, ack)
				require.NoError(t, err)
				return s
			}
			stuck := subscribe(bus.LagWait)
			stuck.Suspend(bus.Hold{})
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			for range n {
				require.NoError(t, topic.Publish(t.Context(), &bus.Envelope{Key: "one"}))
			}
			var got []string
			look := func() {
				time.Sleep(time.Second)
				got = append(got, fetch[api.StageDetail](t, a, "/v1/stages/topic").Stage.WaitsFor)
			}
			look()
			for _, lag := range []bus.Lag{bus.LagDrop, bus.LagWait} {
				require.NoError(t, topic.Unsubscribe("stuck"))
				look()
				subscribe(lag)
				look()
			}
			stuck.Resume("")
			bustest.Drain(t, b)
			require.EqualValues(t, n, bustest.RequireBalanced(t, b).Completed)
			require.Equal(t, []string{"subscribers", "", "", "", "subscribers"}, got, "%d shards", shards)
		})
	}
}
