package bus_test

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// claimsTake1ms is a journal that takes so long for anything but an accept.
func claimsTake1ms() bus.Journal {
	disk := journalFunc(func(entries []bus.Entry) error {
		if entries[0].Op != bus.OpAccept {
			time.Sleep(time.Millisecond)
		}
		return nil
	})
	return &disk
}

func callOf50us(context.Context, *bus.Envelope) error {
	time.Sleep(50 * time.Microsecond)
	return nil
}

// journalLine is a line of like stages behind a journal of 1 ms, for which claims may grow to 20.
type journalLine struct {
	shards, stages int
	config         bus.StageConfig
	keys           bool
}

// takes is the time for n envelopes, which are published as fast as there is room.
func (l *journalLine) takes(t *testing.T, n int) (took time.Duration) {
	t.Helper()
	bustest.Run(t, bus.Config{Shards: l.shards, Journal: claimsTake1ms()}, func(t *testing.T, b *bus.Bus) {
		first := bustest.Stage(t, b, "first", l.config, callOf50us)
		var later []string
		for i := range l.stages - 1 {
			later = append(later, strconv.Itoa(i))
			bustest.Stage(t, b, later[i], l.config, callOf50us)
		}
		bustest.Start(t, b)
		began := time.Now()
		for k := range n {
			e := bus.Envelope{Slip: bus.Via(later...)}
			if l.keys {
				e.Key = strconv.Itoa(k)
			}
			require.NoError(t, first.Publish(t.Context(), &e))
		}
		require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
		took = time.Since(began)
	})
	return took
}

// Under a steady load those who wait in one slot have come at different times.
func TestKeysOfAnyAgeShareTheirWaitForTheJournal(t *testing.T) {
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			c := bus.StageConfig{Order: bus.ByKey, Concurrency: 2, Blocking: true, Capacity: 128}
			l := journalLine{shards: shards, stages: 1, config: c, keys: true}
			require.Less(t, l.takes(t, 800), 110*time.Millisecond)
		})
	}
}

func TestEachOfAClaimBehindAJournalHasItsOwnWait(t *testing.T) {
	const n, apart = 50, 100 * time.Millisecond
	bustest.Run(t, bus.Config{Journal: claimsTake1ms()}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, callOf50us)
		bustest.Start(t, b)
		s.Suspend(bus.Hold{})
		for range n {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			time.Sleep(apart)
		}
		s.Resume("")
		time.Sleep(apart)
		var st bus.StageStats
		s.ReadStats(&st)
		for _, times := range []*bus.Timing{&st.Wait, &st.Total} {
			require.EqualValues(t, n, times.Count())
			require.InEpsilon(t, (n+1)*apart/2, times.Mean(), 0.02)
		}
		require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
	})
}

func TestManyHandlersOnShardsShareTheirWaitForTheJournal(t *testing.T) {
	for _, keys := range []bool{false, true} {
		t.Run(fmt.Sprint(keys), func(t *testing.T) {
			l := journalLine{shards: 4, stages: 1, config: bus.StageConfig{Concurrency: 12, Capacity: 256}, keys: keys}
			require.Less(t, l.takes(t, 1200), 60*time.Millisecond, "it is 105 ms with a call for each")
		})
	}
}

// The slots of one shard are too few for all handlers of the stage, but it has only some of them.
func TestMoreHandlersThanSlotsOnShardsShareTheirWaitForTheJournal(t *testing.T) {
	l := journalLine{shards: 4, stages: 1, config: bus.StageConfig{Concurrency: 96, Capacity: 2048}, keys: true}
	require.Less(t, l.takes(t, 9600), 60*time.Millisecond, "it is 105 ms with a call for each")
}

func TestBusyShardsLeaveNoPartOfAClaimToThieves(t *testing.T) {
	l := journalLine{shards: 4, stages: 3, config: bus.StageConfig{Capacity: 256}}
	require.Less(t, l.takes(t, 800), 110*time.Millisecond)
}

func TestASlotWithAKeyInAHandlerSharesItsWaitForTheJournal(t *testing.T) {
	const n = 800
	bustest.Run(t, bus.Config{Journal: claimsTake1ms()}, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 2}, 50*time.Microsecond)
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{Key: "long", Payload: nap{d: time.Second}}))
		time.Sleep(10 * time.Millisecond)
		for k := range n {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: strconv.Itoa(k)}))
		}
		time.Sleep(130 * time.Millisecond) // an eighth of them, with a call for each, would add 100 ms to 90
		require.EqualValues(t, n, bustest.RequireBalanced(t, b).Completed)
		require.EqualValues(t, n+1, bustest.Drain(t, b).Stats.Completed)
	})
}

// While few wait for each handler keys may be claimed one by one: a slot is not the queue of one handler then.
func TestABurstOfKeysBehindAJournalIsNotShedForItsSlots(t *testing.T) {
	const bursts, each = 4, 128
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // no handler starts during a burst
	bustest.Run(t, bus.Config{Journal: claimsTake1ms()}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 32, Shedder: shedder.Default("s")}, callOf50us)
		bustest.Start(t, b)
		for range bursts {
			for k := range each {
				e := bus.Envelope{Key: strconv.Itoa(k)}
				e.SetDeadline(time.Now().Add(10 * time.Millisecond)) // a burst takes four calls of the journal
				require.NoError(t, s.TryPublish(&e))
			}
			time.Sleep(20 * time.Millisecond)
		}
		require.EqualValues(t, bursts*each, bustest.Drain(t, b).Stats.Completed)
	})
}

// The last of a claim from several classes or slots need not be its youngest.
func TestAPolicyIsToldTheShortestWaitOfAClaim(t *testing.T) {
	const n, long = 400, 5 * time.Millisecond
	bustest.Run(t, bus.Config{Journal: claimsTake1ms()}, func(t *testing.T, b *bus.Bus) {
		policy := &asked{}
		cfg := bus.StageConfig{Shedder: shell(t, policy), Classes: []bus.Class{{Name: "high"}, {Name: "low", Strict: true}}}
		s := newSleeper(t, b, "s", cfg, 50*time.Microsecond)
		bustest.Start(t, b)
		for range n {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		}
		for range 100 { // for longer than these take, so that each claim has some
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Meta: &bus.Meta{Class: "high"}}))
			time.Sleep(time.Millisecond)
		}
		require.EqualValues(t, n+100, bustest.Drain(t, b).Stats.Completed)
		require.NotEmpty(t, policy.done)
		for _, d := range policy.done {
			require.Less(t, d.Wait, long)
		}
	})
}
