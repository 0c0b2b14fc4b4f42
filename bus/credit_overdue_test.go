package bus_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

const lumpService = 10 * time.Millisecond

// lumpStage has eight handlers, and has found its window.
func lumpStage(t *testing.T, b *bus.Bus, c bus.StageConfig) *bus.Stage {
	t.Helper()
	c.Full, c.Capacity, c.Concurrency, c.Blocking = bus.Credit, 1024, 8, true
	s := newSleeper(t, b, "s", c, lumpService).Stage
	warmUp(t, s)
	return s
}

// fallDue returns when 500 with so many keys just have.
func fallDue(t *testing.T, s *bus.Stage, keys int) {
	t.Helper()
	at := time.Now().Add(time.Second)
	for i := range 500 {
		_, err := s.PublishAt(t.Context(), at, &bus.Envelope{Key: "lump" + strconv.Itoa(i%keys)})
		require.NoError(t, err)
	}
	time.Sleep(time.Until(at) + 2*lumpService)
}

func TestALumpThatFallsDueLeavesCreditsToOtherKeys(t *testing.T) {
	for _, c := range []struct{ shards, keys int }{{0, 1}, {0, 3}, {4, 1}, {4, 3}} {
		onShards(t, fmt.Sprint(c), c.shards, func(t *testing.T, b *bus.Bus) {
			s := lumpStage(t, b, bus.StageConfig{Order: bus.ByKey})
			fallDue(t, s, c.keys)
			for i := range 500 {
				began := time.Now()
				_, err := s.Call(t.Context(), &bus.Envelope{Key: strconv.Itoa(i)})
				require.NoError(t, err)
				require.LessOrEqual(t, time.Since(began), 2*lumpService)
			}
		})
	}
}

func TestALumpThatFallsDueLeavesCreditsToAHigherClass(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		s := lumpStage(t, b, bus.StageConfig{Classes: []bus.Class{{Name: "high"}, {Name: "low"}}})
		fallDue(t, s, 1)
		began := time.Now()
		_, err := s.Call(t.Context(), &bus.Envelope{Meta: &bus.Meta{Class: "high"}})
		require.NoError(t, err)
		require.LessOrEqual(t, time.Since(began), 2*lumpService)
		time.Sleep(time.Second)
	})
}

func TestTheRoomForALumpEndsWithIt(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *bus.Bus, *bus.Stage){
		"worked off": func(*testing.T, *bus.Bus, *bus.Stage) {},
		"moved": func(t *testing.T, b *bus.Bus, _ *bus.Stage) {
			require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 1 }))
		},
		"without a handler": func(t *testing.T, _ *bus.Bus, s *bus.Stage) {
			require.NoError(t, s.RemoveHandler())
			require.NoError(t, s.Handle(func(context.Context, *bus.Envelope) error { time.Sleep(lumpService); return nil }))
		},
		"another policy": func(t *testing.T, _ *bus.Bus, s *bus.Stage) {
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.Block }))
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.Credit }))
		},
	} {
		onShards(t, name, 4, func(t *testing.T, b *bus.Bus) {
			s := lumpStage(t, b, bus.StageConfig{Order: bus.ByKey})
			fallDue(t, s, 3)
			change(t, b, s)
			for began := time.Now(); time.Since(began) < 4*time.Second; {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "lump0"}))
			}
			require.Less(t, checkCredit(t, s).Used, 40)
			time.Sleep(time.Second)
		})
	}
}

func TestWhoPublishesTooMuchForSoonIsHeldBack(t *testing.T) {
	for _, c := range []struct{ shards, keys int }{{0, 1}, {0, 1000}, {4, 1}, {4, 1000}} {
		onShards(t, fmt.Sprint(c), c.shards, func(t *testing.T, b *bus.Bus) {
			s := lumpStage(t, b, bus.StageConfig{Order: bus.ByKey})
			for i := range 2000 {
				_, err := s.PublishAfter(t.Context(), lumpService, &bus.Envelope{Key: strconv.Itoa(i % c.keys)})
				require.NoError(t, err)
				time.Sleep(lumpService / 16)
				require.Less(t, checkCredit(t, s).Used, 80)
			}
			time.Sleep(time.Second)
		})
	}
}

func TestATimeLongPastIsSoon(t *testing.T) {
	for _, year := range []int{1999, 1500} { // the distance to the second is beyond a Duration
		onShards(t, fmt.Sprint(year), 0, func(t *testing.T, b *bus.Bus) {
			s := lumpStage(t, b, bus.StageConfig{Order: bus.ByKey})
			fallDue(t, s, 1)
			require.Greater(t, checkCredit(t, s).Window, 400)
			must(s.PublishAt(t.Context(), time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC), &bus.Envelope{}))
			time.Sleep(time.Second)
			require.Less(t, checkCredit(t, s).Window, 40)
		})
	}
}

// highPushesOut admits the first class in place of another.
type highPushesOut struct{ shedder.Passive }

func (highPushesOut) Admit(r *shedder.Request) shedder.Verdict {
	if r.Class == 0 {
		return shedder.Verdict{Action: shedder.PushOut}
	}
	return shedder.Verdict{}
}

func TestTheRoomForALumpEndsWithWhatIsPushedOut(t *testing.T) {
	for _, shards := range []int{0, 4} {
		onShards(t, fmt.Sprint(shards), shards, func(t *testing.T, b *bus.Bus) {
			s := lumpStage(t, b, bus.StageConfig{
				Classes: []bus.Class{{Name: "high"}, {Name: "low"}}, Shedder: must(shedder.New(shedder.Config{Policy: highPushesOut{}})),
			})
			fallDue(t, s, 1)
			for range 200 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Meta: &bus.Meta{Class: "high"}}))
			}
			time.Sleep(time.Minute)
			require.Less(t, checkCredit(t, s).Window, 60)
			require.EqualValues(t, 200, bustest.Drain(t, b).Stats.Dropped[reason.PushedOut])
		})
	}
}
