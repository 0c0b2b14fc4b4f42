package bus_test

import (
	"runtime"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// overtake makes change while read has seen only the first shard of s.
func overtake(t *testing.T, s *bus.Stage, read, change func()) {
	t.Helper()
	other := must(bus.New(bus.Config{}))
	synctest.Wait()
	s.Overtake(must(other.Stage("aside", bus.StageConfig{})), read, change)
	require.NoError(t, other.Close())
}

// It would have the old counts of one shard beside the new ones of the other, which is neither the count before nor that after.
func TestAReadingThatCreditOffAndOnOvertakesHasNoCounts(t *testing.T) {
	onShards(t, "2", 2, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", credit(4), ack)
		for _, key := range keysApart(2) {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: key}))
		}
		var c bus.CreditState
		overtake(t, s, func() { s.ReadCredit(&c) }, func() {
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.Block }))
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.Credit }))
		})
		require.False(t, c.On, "%+v", c)
		require.Zero(t, c.Granted)
		require.Zero(t, checkCredit(t, s).Granted)
		bustest.Drain(t, b)
	})
}

// Without Credit every free place would pass for a free credit.
func TestAReadingThatTheEndOfCreditFollowsShowsNoPlacesAsCredits(t *testing.T) {
	onShards(t, "2", 2, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", credit(4), ack)
		var c bus.CreditState
		overtake(t, s, func() { s.ReadCredit(&c) }, func() { s.BlockInPart(0) })
		require.Zero(t, c.Free)
		require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Full = bus.Block }))
		bustest.Drain(t, b)
	})
}

// Any other change leaves the series whole.
func TestAReadingThatAnotherChangeOvertakesKeepsItsCredits(t *testing.T) {
	onShards(t, "2", 2, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", credit(4), ack)
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		var c bus.CreditState
		overtake(t, s, func() { s.ReadCredit(&c) }, func() {
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Credit.Window = 8 }))
			require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 3 }))
		})
		require.EqualValues(t, 1, c.Spent)
		bustest.Drain(t, b)
	})
}

// The shares of the shards are dealt out anew, and an old one beside a new one adds up to more or less.
func TestAFixedWindowIsReadWholeWhileItsStageMoves(t *testing.T) {
	for _, shards := range []int{1, 4} {
		onShards(t, strconv.Itoa(shards), 2, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", credit(16), ack)
			var c bus.CreditState
			overtake(t, s, func() { s.ReadCredit(&c) }, func() {
				require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = shards }))
			})
			require.Equal(t, 16, c.Window)
			bustest.Drain(t, b)
		})
	}
}

// The free ones are counted after the window, and without a lock.
func TestAReadingHasNoMoreFreeCreditsThanItsWindow(t *testing.T) {
	onShards(t, "2", 2, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Full: bus.Credit, Capacity: 2}, ack)
		var c bus.CreditState
		overtake(t, s, func() { s.ReadCredit(&c) }, func() {
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 64 }))
		})
		require.Positive(t, c.Free)
		require.LessOrEqual(t, c.Free, c.Window)
		bustest.Drain(t, b)
	})
}

// A copy is counted as made where it entered, and as ended where a change of shards has taken it.
func TestCopiesThatHaveMovedAreNotPendingBelowZero(t *testing.T) {
	onShards(t, "2", 2, func(t *testing.T, b *bus.Bus) {
		reshard := func(n int) { require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = n })) }
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		s := must(topic.Subscribe("s", bus.StageConfig{}, bus.LagWait, ack))
		reshard(1)
		s.Suspend(bus.Hold{})
		var whole, part bus.StageStats
		overtake(t, s, func() { s.ReadStats(&whole) }, func() {
			require.NoError(t, topic.Publish(t.Context(), &bus.Envelope{Key: keysApart(2)[1]}))
			for s.ReadShard(0, &part) && part.Entered == 0 {
				runtime.Gosched()
			}
			reshard(2)
			s.Resume("")
			for s.ReadShard(1, &part) && part.Completed == 0 {
				runtime.Gosched()
			}
		})
		assert.Zero(t, part.Copies.Pending, "the shard where it has ended")
		assert.Zero(t, whole.Copies.Pending, "a reading that has missed its entry")
		s.ReadStats(&whole)
		assert.Equal(t, bus.CopyStats{Made: 1, Completed: 1}, whole.Copies)
		bustest.Drain(t, b)
	})
}

func TestPostponedIsPartOfDelayedWhileCloseWaitsForOne(t *testing.T) {
	onShards(t, "0", 0, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
		must(s.PublishAfter(t.Context(), time.Hour, &bus.Envelope{}))
		release := s.HoldCancel(must(s.PublishAfter(t.Context(), time.Hour, &bus.Envelope{})))
		var closing sync.WaitGroup
		closing.Go(func() { assert.ErrorIs(t, b.Close(), bus.ErrNotDrained) })
		var st bus.StageStats
		for ; st.Abandoned == 0; runtime.Gosched() {
			s.ReadStats(&st)
		}
		release()
		closing.Wait()
		require.Equal(t, [2]int{1, 1}, [2]int{st.Delayed, st.Postponed})
	})
}
