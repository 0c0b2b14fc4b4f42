package bus_test

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/reason"
	"github.com/sedabus/seda/shedder"
)

// byChance is a handler whose times are exponential, and the same in each run.
func byChance(mean time.Duration) bus.Handler {
	var calls atomic.Uint64
	return func(context.Context, *bus.Envelope) error {
		time.Sleep(time.Duration(float64(mean) * rand.New(rand.NewPCG(calls.Add(1), 1)).ExpFloat64()))
		return nil
	}
}

// twiceTooMuch offers s twice what eight stores can do, each to be done within 25 of their services. It
// returns which part of what they can do was.
func twiceTooMuch(s *bus.Stage, slip bus.Slip, key func(*rand.Rand) string) float64 {
	const workers, patience, warm, span = 8, 25 * storeTakes, time.Second, time.Second
	var inTime atomic.Int64
	rnd := rand.New(rand.NewPCG(1, 2))
	for start := time.Now(); time.Since(start) < warm+span; {
		e, began := dueIn(patience, slip), time.Now()
		e.Key = key(rnd)
		e.OnDone = func(r bus.Result) {
			if r.End == bus.Completed && began.Sub(start) > warm && time.Since(began) <= patience {
				inTime.Add(1)
			}
		}
		_ = s.TryPublish(e) // half of them are shed
		time.Sleep(time.Duration(rnd.ExpFloat64() * float64(storeTakes) / 2 / workers))
	}
	synctest.Sleep(patience)
	return float64(inTime.Load()) / float64(workers*span/storeTakes)
}

func noKey(*rand.Rand) string { return "" }

// What waits for a small stage does so in all parts of the one before it.
func TestAShedderCountsWhatWaitsForItOnAllShards(t *testing.T) {
	for _, pushes := range firstUnderRace([]bool{false, true}) {
		onShards(t, "pushed "+strconv.FormatBool(pushes), 8, func(t *testing.T, b *bus.Bus) {
			entry, slip, first := bus.StageConfig{Concurrency: 16}, bus.Via("store"), byChance(storeTakes/10)
			handler := first
			if pushes {
				entry.Shedder, slip = must(shedder.New(shedder.Config{})), bus.Slip{}
				handler = func(ctx context.Context, e *bus.Envelope) error {
					e.Push("store")
					return first(ctx, e)
				}
			}
			bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: 8, Capacity: 16, Shedder: must(shedder.New(shedder.Config{}))}, byChance(storeTakes))
			assert.Greater(t, twiceTooMuch(bustest.Stage(t, b, "entry", entry, handler), slip, noKey), 0.85)
		})
	}
}

// The only shedder is behind the bottleneck, whose own queue is short: the wait is in the stage before.
func TestTheWaitBeforeAFullStageWithoutAShedderCounts(t *testing.T) {
	onShards(t, "0", 0, func(t *testing.T, b *bus.Bus) {
		entry := bustest.Stage(t, b, "entry", bus.StageConfig{Concurrency: 16}, byChance(storeTakes/10))
		bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: 8, Capacity: 16}, byChance(storeTakes))
		bustest.Stage(t, b, "last", bus.StageConfig{Concurrency: 256, Shedder: must(shedder.New(shedder.Config{}))}, byChance(storeTakes))
		assert.Greater(t, twiceTooMuch(entry, bus.Via("store", "last"), noKey), 0.5)
	})
}

// But not what a high class passes there, nor what is for later.
func TestWhatIsNotInFrontBeforeAFullStageDoesNotCount(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		entry := bustest.Stage(t, b, "entry", bus.StageConfig{Concurrency: 1, Classes: highAndLow(5)}, ack)
		bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: 1, Capacity: 2, Blocking: true}, pause(storeTakes))
		bustest.Stage(t, b, "last", bus.StageConfig{Shedder: must(shedder.New(shedder.Config{}))}, ack)
		of := func(class string) *bus.Envelope {
			e := dueIn(50*storeTakes, bus.Via("store", "last"))
			e.Meta = &bus.Meta{Class: class}
			return e
		}
		for range 200 {
			require.NoError(t, entry.TryPublish(&bus.Envelope{Key: "k", Slip: bus.Via("store")}))
			must(entry.PublishAfter(t.Context(), time.Minute, &bus.Envelope{Key: "k"}))
		}
		time.Sleep(10*storeTakes + storeTakes/2)
		require.ErrorIs(t, entry.TryPublish(of("low")), bus.ErrShed)
		require.NoError(t, entry.TryPublish(of("high")))
		time.Sleep(time.Minute)
	})
}

// Some calls of such handlers are quick, after which a stage seems to be of quick ones.
func TestWorkWithoutAKeyWaitsAlikeOnAllShards(t *testing.T) {
	const shards, service = 8, 100 * time.Microsecond
	onShards(t, "8", shards, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 10 * shards, Full: bus.Reject}, byChance(service))
		rnd := rand.New(rand.NewPCG(1, 2))
		var st bus.StageStats
		for i := range 4000 {
			_ = s.TryPublish(&bus.Envelope{}) // half of them find no room
			time.Sleep(time.Duration(rnd.ExpFloat64() * float64(service) / 2 / shards))
			if i > 1000 && i%100 == 0 {
				s.ReadShard(i/100%shards, &st)
				assert.InDelta(t, 10, st.Depth, 6, "after %d", i)
			}
		}
	})
}

func TestShardsWithKeysStayBusyUnderOverload(t *testing.T) {
	for name, c := range map[string]struct {
		hot   float64
		least float64
	}{"even": {0, 0.9}, "half on one key": {0.5, 0.7}} {
		onShards(t, name, 8, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "store", bus.StageConfig{Shedder: must(shedder.New(shedder.Config{}))}, byChance(storeTakes))
			good := twiceTooMuch(s, bus.Slip{}, func(rnd *rand.Rand) string {
				if rnd.Float64() < c.hot {
					return "hot"
				}
				return strconv.Itoa(rnd.IntN(1000))
			})
			t.Logf("in time: %.0f %% of what eight handlers can do", 100*good)
			assert.Greater(t, good, c.least)
			st := caseStats(s)
			assert.Less(t, st.Dropped[reason.Expired]+st.Dropped[reason.Doomed], uint64(10), "the wait is that of the key's shard")
		})
	}
}

// Nothing ends at the quick stage while the slow one has the loops. These are busy for 60 % of the time.
func TestWaitingForTheLoopIsNoStandstill(t *testing.T) {
	const total, service = 2000, 2 * time.Millisecond
	onShards(t, "eight", 8, func(t *testing.T, b *bus.Bus) {
		front := newSleeper(t, b, "front", bus.StageConfig{Shedder: shedder.Default("front")}, 30*time.Microsecond)
		newSleeper(t, b, "slow", bus.StageConfig{}, service)
		rnd, refused := rand.New(rand.NewPCG(1, 2)), 0
		for range total {
			time.Sleep(time.Duration(rnd.ExpFloat64() * float64(service) / 8 / 0.6))
			if front.TryPublish(&bus.Envelope{Key: strconv.Itoa(rnd.Int()), Slip: bus.Via("slow")}) != nil {
				refused++
			}
		}
		require.Less(t, refused, total/50)
	})
}

// The first stage has one loop, and that only between two calls of the wide one.
func TestShedderOfASerialStageLetsInWhatAWideOneNeeds(t *testing.T) {
	const service, rounds = 2 * time.Millisecond, 40
	for name, tc := range map[string]struct {
		shards int
		front  time.Duration
		load   float64
	}{
		"overload":    {8, 30 * time.Microsecond, 2},
		"many shards": {32, time.Microsecond, 0.8},
	} {
		onShards(t, name, tc.shards, func(t *testing.T, b *bus.Bus) {
			front := newSleeper(t, b, "front", bus.StageConfig{Concurrency: 1, Shedder: shedder.Default("")}, tc.front)
			wide := newSleeper(t, b, "wide", bus.StageConfig{Shedder: shedder.Default("")}, service)
			inARound := tc.load * float64(tc.shards)
			offer := func(n int) int {
				for range int(float64(n) * inARound) {
					_ = front.TryPublish(&bus.Envelope{Slip: bus.Via("wide")})
					time.Sleep(time.Duration(float64(service) / inARound))
				}
				calls, _ := wide.counts()
				return calls
			}
			before := offer(1600 / tc.shards)
			require.Greater(t, float64(offer(rounds)-before)/rounds, 0.85*min(inARound, float64(tc.shards)))
		})
	}
}

// What a serial stage gathers for a wide one waits all the same.
func TestAFixedLimitHoldsWhileAStageWaitsForItsLoop(t *testing.T) {
	const limit = 4
	onShards(t, "eight", 8, func(t *testing.T, b *bus.Bus) {
		fixed, err := shedder.NewFixed(limit)
		require.NoError(t, err)
		shed, err := shedder.New(shedder.Config{Policy: fixed})
		require.NoError(t, err)
		front := newSleeper(t, b, "front", bus.StageConfig{Concurrency: 1, Shedder: shed}, 30*time.Microsecond)
		newSleeper(t, b, "wide", bus.StageConfig{}, 100*time.Millisecond)
		most := 0
		for range 200 {
			_ = front.TryPublish(&bus.Envelope{Slip: bus.Via("wide")})
			time.Sleep(5 * time.Millisecond)
			most = max(most, front.read().Depth)
		}
		require.Equal(t, limit, most)
	})
}

// The serial stage is the bottleneck: to pass on two for each shard takes it three deadlines.
func TestWhatIsGatheredCountsAgainstADeadline(t *testing.T) {
	const service, deadline = 2 * time.Millisecond, 8 * time.Millisecond
	onShards(t, "many", 32, func(t *testing.T, b *bus.Bus) {
		front := newSleeper(t, b, "front", bus.StageConfig{Concurrency: 1, Shedder: shedder.Default("")}, service/10)
		newSleeper(t, b, "wide", bus.StageConfig{Shedder: shedder.Default("")}, service)
		offer := func() (most int) {
			for range 2000 {
				e := bus.Envelope{Slip: bus.Via("wide")}
				e.SetDeadline(time.Now().Add(deadline))
				_ = front.TryPublish(&e)
				time.Sleep(47 * time.Microsecond)
				most = max(most, front.read().Depth)
			}
			return most
		}
		offer()
		require.LessOrEqual(t, offer(), 20, "what it does in a deadline, with its loop for half of the time")
	})
}

func TestLimitsOfTimeHoldForWhatIsGathered(t *testing.T) {
	const service, target = 2 * time.Millisecond, 5 * time.Millisecond
	budget, err := shedder.NewAdaptive(shedder.AdaptiveConfig{Budget: 4 * target})
	require.NoError(t, err)
	for name, c := range map[string]shedder.Config{"MaxTarget": {Guards: shedder.Guards{MaxTarget: target}}, "Budget": {Policy: budget}} {
		onShards(t, name, 32, func(t *testing.T, b *bus.Bus) {
			shed, err := shedder.New(c)
			require.NoError(t, err)
			front := newSleeper(t, b, "front", bus.StageConfig{Concurrency: 1, Shedder: shed}, service/10)
			wide := newSleeper(t, b, "wide", bus.StageConfig{}, service)
			for range 5000 {
				_ = front.TryPublish(&bus.Envelope{Slip: bus.Via("wide"), Payload: nap{at: time.Now(), d: service}})
				time.Sleep(97 * time.Microsecond)
			}
			require.Less(t, wide.waited(0.5), 2*target)
		})
	}
}

// Calls of the wide stage differ, so that its shards run out of work while the narrow one waits for its loop.
func TestAWideStageIsFedBeforeItRunsDry(t *testing.T) {
	const service, calls = 2 * time.Millisecond, 1600
	for name, tc := range map[string]struct {
		shards, width int
		load          float64
		shed          func(string) *shedder.Shedder
	}{
		"no shedder":  {4, 1, 2, nil},
		"overload":    {4, 1, 2, shedder.Default},
		"no overload": {32, 2, 0.8, shedder.Default},
	} {
		t.Run(name, func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: tc.shards, NewShedder: tc.shed}, func(t *testing.T, b *bus.Bus) {
				front := newSleeper(t, b, "front", bus.StageConfig{Concurrency: tc.width}, 30*time.Microsecond)
				wide := newSleeper(t, b, "wide", bus.StageConfig{Concurrency: tc.shards}, service)
				bustest.Start(t, b)
				r := rand.New(rand.NewPCG(1, 1))
				offer := func() int {
					for range int(calls * tc.load) {
						_ = front.TryPublish(&bus.Envelope{Slip: bus.Via("wide"), Payload: nap{d: service/2 + time.Duration(r.Int64N(int64(service)))}})
						time.Sleep(time.Duration(float64(service) / tc.load / float64(tc.shards)))
					}
					n, _ := wide.counts()
					return n
				}
				before := offer()
				require.Greater(t, float64(offer()-before)/calls/min(tc.load, 1), 0.93)
			})
		})
	}
}
