package bus_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

// The slots of keys follow GOMAXPROCS. With claims from one of many, or with more handlers than slots, it was a tenth to a half of this.
func TestKeysShareTheJournalOnAnyNumberOfProcessors(t *testing.T) {
	for _, l := range []struct {
		processors int
		journalLoad
	}{
		{16, journalLoad{name: "many processors", order: bus.ByKey}},
		{2, journalLoad{name: "shards", order: bus.ByKey, shards: 2}},
		{16, journalLoad{name: "keys without an order", keys: true, shards: 2}},
		{2, journalLoad{name: "many handlers", order: bus.ByKey, handlers: 12}},
	} {
		t.Run(l.name, func(t *testing.T) {
			defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(l.processors))
			l.rate = 50_000
			eachGuard(t, func(t *testing.T, by guard) {
				t.Helper()
				rate, _ := l.goodput(t, by)
				require.Greater(t, rate, 30_000.0)
			})
		})
	}
}

// troubled is mostly quick, but may take long enough for its claim to be taken back, or fail. Then it calls h.
func troubled(fails bool, h bus.Handler) bus.Handler {
	return func(ctx context.Context, e *bus.Envelope) error {
		switch what := rand.IntN(200); {
		case what == 0:
			time.Sleep(5 * time.Millisecond)
		case fails && what < 4:
			return bus.RetryNow()
		case fails && what < 8:
			return errors.New("later")
		}
		time.Sleep(50 * time.Microsecond)
		return h(ctx, e)
	}
}

func TestAClaimOfManyKeysKeepsTheOrderOfEach(t *testing.T) {
	const n, keys = 3000, 100
	for _, c := range []struct {
		shards int
		order  bus.Order
	}{{0, bus.ByKey}, {2, bus.ByKey}, {2, bus.Unordered}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: c.shards, Journal: claimsTake1ms()}, func(t *testing.T, b *bus.Bus) {
				cfg := bus.StageConfig{Order: c.order, Concurrency: 4, Capacity: 96, Retry: retry.Policy{MaxAttempts: 20, Kind: retry.Constant, Base: 3 * time.Millisecond}}
				fails := c.order == bus.ByKey // else a retry is passed
				first := bustest.Stage(t, b, "first", cfg, troubled(fails, watchKeys(t, keys).handle))
				cfg.Capacity /= 2 // so that claims are cut short
				bustest.Stage(t, b, "next", cfg, troubled(false, watchKeys(t, keys).handle))
				bustest.Start(t, b)
				var sent [keys]int
				for range n {
					key := rand.IntN(keys)
					sent[key]++
					e := bus.Envelope{Key: strconv.Itoa(key), Payload: numbered{key, sent[key]}, Slip: bus.Via("next")}
					require.NoError(t, first.Publish(t.Context(), &e))
				}
				require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
			})
		})
	}
}

func TestAHandlerThatHangsInAClaimOfManyKeysKeepsOnlyItsOwn(t *testing.T) {
	const n, hangs = 600, 400
	bustest.Run(t, bus.Config{Journal: claimsTake1ms()}, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 2, Capacity: 48}, 50*time.Microsecond)
		bustest.Start(t, b)
		for k := range n {
			e := bus.Envelope{Key: strconv.Itoa(k)}
			if k == hangs {
				e.Payload = nap{d: time.Hour}
			}
			require.NoError(t, s.Publish(t.Context(), &e))
		}
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(hangs)}))
		time.Sleep(time.Second)
		require.EqualValues(t, n-1, bustest.RequireBalanced(t, b).Completed)
		require.EqualValues(t, n+1, bustest.Drain(t, b).Stats.Completed)
	})
}

// The slots that a stage was given for a slow journal stay. With claims from one of them it was two fifths of the rate, for good.
func TestAJournalThatWasSlowOnceLeavesClaimsOfKeysNoSmaller(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	const n = 10_000
	takes := func(slowCalls int64) (took time.Duration) {
		var calls atomic.Int64
		disk := journalFunc(func(entries []bus.Entry) error {
			switch {
			case entries[0].Op == bus.OpAccept:
			case calls.Add(1) <= slowCalls:
				time.Sleep(time.Millisecond)
			default:
				time.Sleep(15 * time.Microsecond)
			}
			return nil
		})
		bustest.Run(t, bus.Config{Journal: &disk}, func(t *testing.T, b *bus.Bus) {
			s := newSleeper(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 2, Capacity: 256}, time.Microsecond)
			bustest.Start(t, b)
			for range 2 { // the second time counts
				start := time.Now()
				for k := range n {
					require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: strconv.Itoa(k)}))
				}
				took = time.Since(start)
			}
			require.EqualValues(t, 2*n, bustest.Drain(t, b).Stats.Completed)
		})
		return took
	}
	require.Less(t, takes(20), takes(0)*3/2)
}

// journalOfPace takes from a half to one and a half of that many nanoseconds for a claim.
func journalOfPace(takes *atomic.Int64) bus.Journal {
	disk := journalFunc(func(entries []bus.Entry) error {
		if d := takes.Load(); d > 0 && entries[0].Op != bus.OpAccept {
			time.Sleep(time.Duration(d/2 + rand.Int64N(d)))
		}
		return nil
	})
	return &disk
}

// Slots are added while claims are out. In an unordered part some have no key, and some are set aside for the next stage.
func TestEachIsHandledOnceAndInOrderWhenAJournalGetsSlow(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2)) // so that there are slots to add
	const n, keys = 1500, 40
	lives := 12
	if underRace {
		lives = 2
	}
	for _, c := range []struct {
		shards int
		order  bus.Order
		takes  time.Duration
	}{{0, bus.ByKey, time.Millisecond}, {1, bus.Unordered, time.Millisecond}, {1, bus.Unordered, 30 * time.Microsecond}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			for range lives {
				var takes atomic.Int64
				var calls [n]atomic.Int32
				bustest.Run(t, bus.Config{Shards: c.shards, Journal: journalOfPace(&takes)}, func(t *testing.T, b *bus.Bus) {
					cfg, check := bus.StageConfig{Order: c.order, Concurrency: 4, Capacity: 256, Blocking: c.shards > 0}, risingByKey(t)
					first := bustest.Stage(t, b, "first", cfg, bus.Typed(func(ctx context.Context, i int, e *bus.Envelope) error {
						if time.Sleep(200); rand.IntN(100) == 0 {
							time.Sleep(3 * time.Millisecond) // its claim is taken back
						}
						calls[i].Add(1)
						return check(ctx, e)
					}))
					cfg.Capacity /= 2
					bustest.Stage(t, b, "next", cfg, risingByKey(t))
					bustest.Start(t, b)
					for i := range n {
						if i == n/2 {
							takes.Store(int64(c.takes))
						}
						e := bus.Envelope{Payload: i, Slip: bus.Via("next")}
						if rand.IntN(3) > 0 {
							e.Key = strconv.Itoa(rand.IntN(keys))
						}
						require.NoError(t, first.Publish(t.Context(), &e))
					}
					require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
				})
				for i := range calls {
					require.EqualValues(t, 1, calls[i].Load(), "calls of %d", i)
				}
			}
		})
	}
}

func TestAClaimOfManyKeysLeavesNobodyBehindAKeyThatIsHeld(t *testing.T) {
	const n, rounds = 500, 8
	bustest.Run(t, bus.Config{Journal: claimsTake1ms()}, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 2}, time.Microsecond)
		bustest.Start(t, b)
		publish := func(from, to int) {
			for k := from; k < to; k++ {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: strconv.Itoa(k)}))
			}
		}
		require.NoError(t, s.TryPublish(&bus.Envelope{Key: "1", Payload: nap{d: time.Hour}}))
		publish(2, n) // claims grow
		time.Sleep(time.Second)
		for round := 1; round <= rounds; round++ {
			s.Suspend(bus.Hold{For: time.Millisecond})
			publish(0, n) // the second slot begins with the key that is held
			time.Sleep(time.Second)
			require.EqualValues(t, 1+round, bustest.RequireBalanced(t, b).Pending)
		}
		require.EqualValues(t, n-1+rounds*n, bustest.Drain(t, b).Stats.Completed)
	})
}
