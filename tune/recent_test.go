package tune_test

import (
	"context"
	"encoding/json"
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

func recent(t *testing.T, a *tune.API, path string) api.Recent {
	t.Helper()
	var r api.Recent
	w := do(a, "GET", path, "")
	require.Equal(t, 200, w.Code, w.Body)
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &r))
	return r
}

func TestRecentShowsWhatWasBeforeAnybodyLooked(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "work", bus.StageConfig{Capacity: 10, Full: bus.Reject}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Second - time.Microsecond) // none ends at the moment of a reading
			return nil
		})
		bustest.Start(t, b)
		a, err := tune.New(b, tune.Options{})
		require.NoError(t, err)
		defer a.Close()
		require.Empty(t, recent(t, a, "/v1/recent").Points)
		for range 20 { // one is handled, ten wait, nine are refused
			_ = s.TryPublish(&bus.Envelope{})
			synctest.Wait()
		}
		time.Sleep(5500 * time.Millisecond)
		r := recent(t, a, "/v1/stages/work/recent")
		require.Equal(t, "5s", r.Every)
		require.Len(t, r.Points, 1)
		p := r.Points[0]
		require.InDelta(t, 11./5, p.In, 1e-6)
		require.InDelta(t, 9./5, p.Refused, 1e-6)
		require.InDelta(t, 1, p.Utilisation, .21)
		require.Equal(t, 1, p.Concurrency)
		require.Equal(t, 1, p.InFlight)
		service, err := time.ParseDuration(p.Service)
		require.NoError(t, err)
		require.InDelta(t, 1, service.Seconds(), .04)

		whole := recent(t, a, "/v1/recent")
		require.Equal(t, p, whole.Latest["work"])
		require.InDelta(t, 9./5, whole.Points[0].Refused, 1e-6)

		time.Sleep(20 * time.Minute)
		all := recent(t, a, "/v1/stages/work/recent").Points
		require.Len(t, all, 180)
		require.Zero(t, all[179].In)
		require.Equal(t, 15*time.Minute-5*time.Second, all[179].At.Sub(all[0].At))
		next := recent(t, a, "/v1/recent?after="+strconv.FormatUint(all[177].Seq, 10)).Points
		require.Len(t, next, 2)
		require.Equal(t, all[178].At, next[0].At)
		require.Empty(t, recent(t, a, "/v1/recent?after="+strconv.FormatUint(1<<63, 10)).Points)
		problemOf(t, do(a, "GET", "/v1/stages/none/recent", ""), 404, api.NotFound)
	})
}

func TestRecentTellsAStandstillFromQuiet(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		g := bustest.NewGate()
		s := bustest.Stage(t, b, "work", bus.StageConfig{}, g.Handler(func(context.Context, *bus.Envelope) error { return nil }))
		bustest.Start(t, b)
		a, err := tune.New(b, tune.Options{})
		require.NoError(t, err)
		defer a.Close()
		for range 2 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		}
		time.Sleep(10*time.Second + time.Millisecond)
		p := recent(t, a, "/v1/recent").Latest["work"]
		wait, err := time.ParseDuration(p.WaitP99)
		require.NoError(t, err)
		require.InDelta(t, 10, wait.Seconds(), .1, "nothing was started, so what waits tells")
		g.Open()
	})
}

func TestRecentShowsHandlersOfLongCallsAsBusy(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "work", bus.StageConfig{Concurrency: 4}, func(context.Context, *bus.Envelope) error {
			time.Sleep(time.Minute + time.Second)
			return nil
		})
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		for range 2 {
			for range 2 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			}
			time.Sleep(time.Minute + time.Second)
		}
		points := recent(t, a, "/v1/stages/work/recent").Points
		require.Len(t, points, 24)
		for _, p := range points {
			require.InDelta(t, .5, p.Utilisation, .01, "point %d", p.Seq)
		}
		bustest.Drain(t, b)
	})
}

func TestRecentTakesNoLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t, newBus(t), tune.Options{})
		time.Sleep(16 * time.Second)
		for _, path := range []string{"/v1/recent", "/v1/stages/parse/recent"} {
			require.Len(t, recent(t, a, path+"?limit=0").Points, 3, "an error would name bounds of what has no effect")
			problemOf(t, do(a, "GET", path+"?after=x", ""), 400, api.Invalid)
		}
	})
}

func TestRecentOfTheBusHasAllThatIsInFlightOnce(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		g := bustest.NewGate()
		defer g.Open()
		news, err := b.Stage("news", bus.StageConfig{Delivery: bus.PubSub})
		require.NoError(t, err)
		_, err = news.Subscribe("mail", bus.StageConfig{}, bus.LagWait, g.Handler(func(context.Context, *bus.Envelope) error { return nil }))
		require.NoError(t, err)
		pulled, err := b.Stage("pulled", bus.StageConfig{Pull: true})
		require.NoError(t, err)
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		require.NoError(t, news.Publish(t.Context(), &bus.Envelope{}))
		require.NoError(t, pulled.Publish(t.Context(), &bus.Envelope{}))
		lease, err := pulled.Receive(t.Context())
		require.NoError(t, err)
		time.Sleep(6 * time.Second)
		r := recent(t, a, "/v1/recent")
		require.NoError(t, lease.Ack())
		require.Equal(t, 1, r.Latest["news"].InFlight)
		require.Equal(t, 2, r.Points[0].InFlight, "one with the subscriber, one with the consumer")
	})
}
