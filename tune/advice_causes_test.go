package tune_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/shedder/rate"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

// While a dependency is down a stage is full and refuses, and its handlers are idle.
func TestAStageSaysThatItWaitsForDelays(t *testing.T) {
	for name, c := range map[string]struct {
		config         bus.StageConfig
		failing, later int
		want           string
	}{
		"full of retries":            {bus.StageConfig{}, 100, 0, "delays"},
		"a few retries":              {bus.StageConfig{}, 3, 0, ""},
		"full of later publishes":    {bus.StageConfig{}, 0, 100, "delays"},
		"in order behind a retry":    {bus.StageConfig{Order: bus.InOrder}, 3, 0, "delays"},
		"in order beside later ones": {bus.StageConfig{Order: bus.InOrder}, 0, 3, ""},
		"a fixed window of retries":  {bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: 8}}, 8, 0, "delays"},
		"an adaptive one of retries": {bus.StageConfig{Full: bus.Credit, Capacity: 10000}, 1000, 0, "delays"},
		"later ones on top of it":    {bus.StageConfig{Full: bus.Credit, Capacity: 10000}, 0, 1000, ""},
	} {
		for _, shards := range []int{0, 2} {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				c.config.Capacity, c.config.Retry = max(100, c.config.Capacity), retry.Policy{MaxAttempts: 2, Kind: retry.Constant, Base: time.Minute}
				s := bustest.Stage(t, b, "store", c.config, func(context.Context, *bus.Envelope) error {
					time.Sleep(time.Millisecond / 2)
					return errors.New("down")
				})
				bustest.Start(t, b)
				a := newAPI(t, b, tune.Options{})
				defer a.Close()
				for range c.failing {
					_ = s.TryPublish(&bus.Envelope{}) // until the window is used up
					time.Sleep(time.Millisecond)
				}
				for range c.later {
					_, err := s.PublishAfter(t.Context(), time.Minute, &bus.Envelope{})
					require.NoError(t, err)
				}
				time.Sleep(time.Second)
				assert.Equal(t, c.want, fetch[api.StageDetail](t, a, "/v1/stages/store").Stage.WaitsFor, "%s, %d shards", name, shards)
				if c.want != "" {
					assert.Contains(t, fetch[api.Advice](t, a, "/v1/stages/store/advice").Why, "to become due", name)
				}
				bustest.Drain(t, b)
			})
		}
	}
}

// Such a stage is empty and refuses everything.
func TestAStageSaysWhoHasItsCredits(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "store", bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: 16, Lease: time.Hour}}, tenthOfASecond)
			bustest.Stage(t, b, "plain", bus.StageConfig{}, tenthOfASecond)
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			p := s.Producer()
			defer p.Close()
			require.NoError(t, p.Acquire(t.Context(), 16))
			require.NotContains(t, fetch[api.Advice](t, a, "/v1/stages/store/advice").Why, "unspent", "nobody lacks them")
			for range 100 {
				require.ErrorIs(t, s.TryPublish(&bus.Envelope{}), bus.ErrNoCredit)
				time.Sleep(time.Second / 10)
			}
			d := fetch[api.StageDetail](t, a, "/v1/stages/store")
			require.Equal(t, []any{new(16), 16, 0, 0}, []any{d.CreditWindow, d.CreditsInHand, d.CreditsUsed, d.CreditsFree})
			require.Nil(t, fetch[api.StageDetail](t, a, "/v1/stages/plain").CreditWindow)
			got := fetch[api.Advice](t, a, "/v1/stages/store/advice")
			require.Contains(t, got.Why, "all work has been refused since the start; producers hold 16 of its 16 credits unspent")
			require.InDelta(t, 10, got.Offered, 1)
		})
	}
}

func TestAdviceShowsFirstCallsThatHangAsBusy(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		gate := bustest.NewGate()
		defer gate.Open()
		s := bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: 1}, gate.Handler(nil))
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		time.Sleep(time.Minute)
		got := fetch[api.Advice](t, a, "/v1/stages/store/advice")
		require.Contains(t, got.Why, "one has run for 1m0s")
		require.NotContains(t, got.Why, "may need more")
		require.InDelta(t, 1, got.Utilisation, 0)
	})
}

func TestAdviceSaysThatTheLoadIsRetries(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "store", bus.StageConfig{Retry: retry.Policy{MaxAttempts: 4}}, func(_ context.Context, e *bus.Envelope) error {
			err, _ := e.Payload.(error)
			return err
		})
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		time.Sleep(time.Millisecond) // or a publish would race with each reading of the recorder
		after := func(payload any) string {
			for range 30 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: payload}))
				time.Sleep(time.Second)
			}
			return fetch[api.Advice](t, a, "/v1/stages/store/advice").Why
		}
		require.Contains(t, after(errors.New("down")), "75% of the arrivals are retries")
		require.NotContains(t, after(nil), "retries")
	})
}

// adviceUnder is the advice for a stage with two handlers, after half a minute of 50 publishes a second.
func adviceUnder(t *testing.T, of bus.Config, c bus.StageConfig, h bus.Handler, deadline time.Duration, shed ...shedder.Config) (got api.Advice) {
	t.Helper()
	bustest.Run(t, of, func(t *testing.T, b *bus.Bus) {
		c.Concurrency, c.Capacity, c.Blocking = 2, 100, true
		if len(shed) > 0 {
			var err error
			c.Shedder, err = shedder.New(shed[0])
			require.NoError(t, err)
		}
		s := bustest.Stage(t, b, "store", c, h)
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		for range 1500 {
			e := &bus.Envelope{}
			if deadline > 0 {
				e.SetDeadline(time.Now().Add(deadline))
			}
			_ = s.TryPublish(e) // it may be overloaded
			time.Sleep(20 * time.Millisecond)
		}
		time.Sleep(7 * time.Millisecond)
		got = fetch[api.Advice](t, a, "/v1/stages/store/advice")
		bustest.Drain(t, b)
	})
	return got
}

// In an overload each call begins just before its deadline.
func TestCallsThatAreLateAndComeBackDoNotHang(t *testing.T) {
	for _, shards := range []int{0, 2} {
		got := adviceUnder(t, bus.Config{Shards: shards}, bus.StageConfig{}, tenthOfASecond, 505*time.Millisecond)
		assert.InDelta(t, 5, got.Load, .1)
		assert.NotContains(t, got.Why, "hang")
	}
}

// Handlers that all run into their timeout are as busy as those of a stage that is too small.
func TestAdviceSaysThatMostCallsFail(t *testing.T) {
	for _, shards := range []int{0, 2} {
		of := bus.Config{Shards: shards}
		got := adviceUnder(t, of, bus.StageConfig{HandlerTimeout: time.Second / 10}, func(ctx context.Context, _ *bus.Envelope) error {
			<-ctx.Done()
			return ctx.Err()
		}, 0)
		assert.Contains(t, got.Why, "100% of the calls fail")
		assert.NotContains(t, adviceUnder(t, of, bus.StageConfig{}, tenthOfASecond, 0).Why, "fail")
	}
}

func TestAdviceSaysThatLeasesRunOut(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "store", bus.StageConfig{Pull: true, Lease: time.Second}, nil)
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		for range 15 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			_, err := s.Receive(t.Context())
			require.NoError(t, err)
			time.Sleep(1900 * time.Millisecond)
		}
		require.Contains(t, fetch[api.Advice](t, a, "/v1/stages/store/advice").Why, "100% of the leases run out")
	})
}

func TestAdviceSaysWhatTheShedderHasToDoWithIt(t *testing.T) {
	for _, shards := range []int{0, 2} {
		why := func(c shedder.Config) string {
			return adviceUnder(t, bus.Config{Shards: shards}, bus.StageConfig{}, tenthOfASecond, 0, c).Why
		}
		fixed := func(limit int) shedder.Config {
			p, err := shedder.NewFixed(limit)
			require.NoError(t, err)
			return shedder.Config{Policy: p}
		}
		five, err := rate.New(rate.Config{Rate: 5, Burst: 2})
		require.NoError(t, err)
		assert.Contains(t, why(shedder.Config{Policy: five}), "90% of the arrivals are above a rate limit")
		assert.Contains(t, why(fixed(2)), "its shedder lets in no more than 2 at a time")
		assert.Contains(t, why(shedder.Config{Mode: shedder.Observe}), "its shedder refuses nothing")
		assert.NotContains(t, why(fixed(20)), "shedder")
		assert.NotContains(t, why(shedder.Config{}), "shedder")
	}
}

// The wait for the journal counts as time of the handlers, which then look slow.
func TestAdviceSaysThatTheJournalIsSlow(t *testing.T) {
	for _, shards := range []int{0, 2} {
		with := func(journal, handler time.Duration) api.Advice {
			of := bus.Config{Shards: shards, Journal: &waitingJournal{func() { time.Sleep(journal) }}}
			return adviceUnder(t, of, bus.StageConfig{Batch: 1}, func(context.Context, *bus.Envelope) error {
				time.Sleep(handler)
				return nil
			}, 0)
		}
		got := with(70*time.Millisecond, 2*time.Millisecond)
		assert.Contains(t, got.Why, "the journal is always busy")
		call, err := time.ParseDuration(got.Journal)
		require.NoError(t, err)
		assert.InDelta(t, .07, call.Seconds(), .02)
		assert.NotContains(t, with(21*time.Millisecond, 200*time.Millisecond).Why, "journal")
		assert.NotContains(t, with(0, 2*time.Millisecond).Why, "journal")
	}
}

// The subscriber is idle from then on, and the topic completes all its work.
func TestATopicSaysThatItHasDetachedASubscriber(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			news := bustest.Stage(t, b, "news", bus.StageConfig{Delivery: bus.PubSub}, nil)
			_, err := news.Subscribe("mail", bus.StageConfig{Capacity: 2, Blocking: true}, bus.LagDetach, tenthOfASecond)
			require.NoError(t, err)
			bustest.Start(t, b)
			a := newAPI(t, b, tune.Options{})
			defer a.Close()
			for range 20 {
				require.NoError(t, news.Publish(t.Context(), &bus.Envelope{}))
			}
			time.Sleep(time.Second)
			require.EqualValues(t, 1, fetch[api.StageDetail](t, a, "/v1/stages/news").Stage.Detached)
		})
	}
}

// Both stages get 50 a second and need five handlers. What the second one cannot take is refused by the first.
func TestAdviceSaysThatWorkHeldBackIsNotInTheLoad(t *testing.T) {
	const hint = "may need more"
	for _, shards := range []int{0, 2} {
		behind := func(handlers int) (got api.Advice) {
			bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
				first := bustest.Stage(t, b, "parse", bus.StageConfig{Capacity: 10}, func(context.Context, *bus.Envelope) error { return nil })
				bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: handlers, Capacity: 10, Blocking: true}, tenthOfASecond)
				bustest.Start(t, b)
				a := newAPI(t, b, tune.Options{})
				defer a.Close()
				for range 1500 {
					_ = first.TryPublish(&bus.Envelope{Slip: bus.Via("store")}) // it may be overloaded
					time.Sleep(20 * time.Millisecond)
				}
				got = fetch[api.Advice](t, a, "/v1/stages/store/advice")
				bustest.Drain(t, b)
			})
			return got
		}
		short := behind(2)
		assert.Less(t, short.For80, 5)
		assert.Contains(t, short.Why, hint)
		assert.NotContains(t, behind(7).Why, hint)
		assert.NotContains(t, adviceUnder(t, bus.Config{Shards: shards}, bus.StageConfig{}, tenthOfASecond, 0).Why, hint, "it sees what it refuses")
	}
}
