package bus_test

import (
	"context"
	"fmt"
	"math"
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

func dueIn(d time.Duration, slip bus.Slip) *bus.Envelope {
	e := &bus.Envelope{Slip: slip, Key: "k"}
	e.SetDeadline(time.Now().Add(d))
	return e
}

func TestTheLastShedderLeavesTimeForTheStagesAfterIt(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		first, middle := &asked{}, &asked{}
		a := bustest.Stage(t, b, "a", bus.StageConfig{Shedder: shell(t, first)}, acknowledge)
		bustest.Stage(t, b, "middle", bus.StageConfig{Shedder: shell(t, middle)}, acknowledge)
		bustest.Stage(t, b, "slow", bus.StageConfig{}, pause(time.Second))
		topic := bustest.Stage(t, b, "topic", bus.StageConfig{Delivery: bus.PubSub}, nil)
		subscribe(t, topic, "quick", bus.StageConfig{}, bus.LagWait, pause(100*time.Millisecond))
		subscribe(t, topic, "slow", bus.StageConfig{}, bus.LagWait, pause(500*time.Millisecond))
		subscribe(t, topic, "lossy", bus.StageConfig{}, bus.LagDrop, pause(700*time.Millisecond))
		busy := bustest.Stage(t, b, "busy", bus.StageConfig{Concurrency: 1}, pause(10*time.Millisecond))
		kept := func(p *asked, via ...string) time.Duration {
			for range 2 { // the first shows how long the stages take
				for range 3 {
					require.NoError(t, busy.TryPublish(&bus.Envelope{}))
					synctest.Wait()
				}
				require.NoError(t, a.TryPublish(dueIn(time.Minute, bus.Via(via...))))
				synctest.Sleep(2500 * time.Millisecond)
			}
			r := p.asks[len(p.asks)-1]
			return time.Minute - (r.Deadline - r.Now)
		}
		// Each service adds its time, and its square to that of a deviation, of which two are kept.
		of := func(services ...time.Duration) (sum time.Duration) {
			squares := 0.0
			for _, d := range append(services, 10*time.Millisecond, 10*time.Millisecond, 10*time.Millisecond) { // two that wait in busy, and its own
				sum, squares = sum+d, squares+float64(d)*float64(d)
			}
			return sum + time.Duration(2*math.Sqrt(squares))
		}
		require.Zero(t, kept(first))
		require.Zero(t, kept(first, "slow"), "it would queue nowhere")
		require.InDelta(t, of(), kept(first, "busy"), 10)
		require.InDelta(t, of(time.Second, time.Second), kept(first, "slow", "busy", "slow"), 10)
		require.InDelta(t, of(500*time.Millisecond), kept(first, "busy", "topic"), 10, "the slowest subscriber that is waited for")
		require.InDelta(t, of(), kept(first, "busy", "unknown", "slow"), 10)
		require.Zero(t, kept(first, "busy", "middle", "busy"), "the next shedder has the whole sum")
		require.InDelta(t, of(), kept(middle, "slow", "middle", "busy"), 10)
	})
}

// entryWithShedder makes a stage of quick handlers with the default shedder.
func entryWithShedder(t *testing.T, b *bus.Bus) *bus.Stage {
	t.Helper()
	shed, err := shedder.New(shedder.Config{})
	require.NoError(t, err)
	return bustest.Stage(t, b, "entry", bus.StageConfig{Concurrency: 16, Shedder: shed}, pause(time.Millisecond))
}

// A service with one shedder, at its entry, and a bottleneck behind it.
func TestWhatWouldExpireAfterTheLastShedderIsShedAtTheDoor(t *testing.T) {
	const service, patience, seconds = 10 * time.Millisecond, 200 * time.Millisecond, 3
	for _, workers := range []int{1, 4, 8} {
		t.Run(fmt.Sprint(workers, " workers"), func(t *testing.T) {
			inBothModes(t, func(t *testing.T, b *bus.Bus) {
				entry := entryWithShedder(t, b)
				bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: workers}, pause(service))
				slip, inTime := bus.Via("store"), 0
				possible := workers * int(seconds*time.Second/service)
				for i := range 2 * possible {
					e, began := dueIn(patience, slip), time.Now()
					e.Key = fmt.Sprint(i)
					e.OnDone = func(r bus.Result) {
						if r.End == bus.Completed && time.Since(began) <= patience+service {
							inTime++
						}
					}
					if err := entry.TryPublish(e); err != nil {
						require.ErrorIs(t, err, bus.ErrShed)
						require.ErrorIs(t, err, bus.ErrExpired)
					}
					time.Sleep(service / time.Duration(2*workers))
				}
				st := bustest.Drain(t, b).Stats
				t.Logf("of %d possible: in time %d, completed %d, expired %d", possible, inTime, st.Completed, st.Dropped[reason.Expired])
				if b.Shards() == 0 || workers <= b.Shards() { // else a part's share of the workers changes all the time
					require.Zero(t, st.Dropped[reason.Expired])
				}
				require.Greater(t, inTime, possible*95/100)
			})
		})
	}
}

func TestConsumersAfterTheLastShedderCountToo(t *testing.T) {
	const service = 10 * time.Millisecond
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		entry := entryWithShedder(t, b)
		store := bustest.Stage(t, b, "store", bus.StageConfig{Pull: true}, nil)
		for range 4 {
			go consumeEach(store, func(l *bus.Lease) {
				time.Sleep(service)
				assert.NoError(t, l.Ack())
			})
		}
		for i := range 400 { // work for a second
			require.NoError(t, store.TryPublish(&bus.Envelope{Key: fmt.Sprint(i)}))
		}
		time.Sleep(10*service + service/2)
		require.ErrorIs(t, entry.TryPublish(dueIn(500*time.Millisecond, bus.Via("store"))), bus.ErrShed)
		require.NoError(t, entry.TryPublish(dueIn(2*time.Second, bus.Via("store"))))
		_, err := entry.PublishAfter(t.Context(), 2*time.Second, dueIn(2500*time.Millisecond, bus.Via("store")))
		require.NoError(t, err, "the queue of now says nothing about then")
		require.EqualValues(t, 402, bustest.Drain(t, b).Stats.Completed)
	})
}

// A backlog of a later stage sheds nothing that will pass it.
func TestWhatPassesABacklogAfterTheLastShedderIsAdmitted(t *testing.T) {
	const service = 10 * time.Millisecond
	for name, c := range map[string]struct {
		store        bus.StageConfig
		behind, pass bus.Envelope
	}{
		"class": {
			bus.StageConfig{Concurrency: 1, Classes: []bus.Class{{Name: "high"}, {Name: "low"}}},
			bus.Envelope{Meta: &bus.Meta{Class: "low"}},
			bus.Envelope{Meta: &bus.Meta{Class: "high"}},
		},
		"key": {bus.StageConfig{Concurrency: 8, Order: bus.ByKey}, bus.Envelope{Key: "hot"}, bus.Envelope{Key: "other"}},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, b *bus.Bus) {
				entry := entryWithShedder(t, b)
				store := bustest.Stage(t, b, "store", c.store, pause(service))
				time.Sleep(time.Minute) // no deadline is put before the start of the bus
				for range 500 {
					require.NoError(t, store.TryPublish(&c.behind))
				}
				time.Sleep(10*service + service/2)
				try := func(e bus.Envelope) error {
					e.Slip = bus.Via("store")
					e.SetDeadline(time.Now().Add(20 * service))
					return entry.TryPublish(&e)
				}
				err := try(c.behind)
				require.ErrorIs(t, err, bus.ErrShed)
				require.Regexp(t, `it would be [45]\.\d+s late`, err.Error(), "behind five seconds of work")
				require.NoError(t, try(c.pass))
				require.EqualValues(t, 501, bustest.Drain(t, b).Stats.Completed)
			})
		})
	}
}

// The first call may have to make a connection.
func TestOneSlowCallAfterTheLastShedderShedsNothing(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		entry := entryWithShedder(t, b)
		mended := time.Now().Add(2 * time.Second)
		bustest.Stage(t, b, "store", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(max(time.Millisecond, time.Until(mended)))
			return nil
		})
		slip := bus.Via("store")
		require.NoError(t, entry.TryPublish(dueIn(time.Second, slip)))
		time.Sleep(3 * time.Second)
		for range 100 {
			require.NoError(t, entry.TryPublish(dueIn(time.Second, slip)))
			time.Sleep(10 * time.Millisecond)
		}
		require.EqualValues(t, 101, bustest.Drain(t, b).Stats.Completed)
	})
}

func TestAStageAfterTheLastShedderCountsHoweverLongItsCallsAre(t *testing.T) {
	for _, service := range []time.Duration{10 * time.Millisecond, time.Hour} {
		t.Run(service.String(), func(t *testing.T) {
			inBothModes(t, func(t *testing.T, b *bus.Bus) {
				const workers, possible = 2, 400
				entry := entryWithShedder(t, b)
				bustest.Stage(t, b, "store", bus.StageConfig{Concurrency: workers, Blocking: true}, takesItsPayload)
				for i := range 2 * possible {
					e := dueIn(20*service, bus.Via("store"))
					e.Key, e.Payload = fmt.Sprint(i), service*time.Duration(1+i*i%199)/100
					_ = entry.TryPublish(e) // half is too much
					time.Sleep(service/(2*workers) + time.Microsecond)
				}
				st := bustest.Drain(t, b).Stats
				require.Less(t, st.Dropped[reason.Expired], uint64(possible/4))
				require.Greater(t, st.Completed, uint64(possible*3/4), "nothing expires either if all is shed")
			})
		})
	}
}

// What waited on another shard when its last call ended has expired there, and no call has followed.
func TestAQueueThatHasExpiredOnAnotherShardIsNotHeldAgainstDeadlines(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for shard := range 2 {
			onShards(t, fmt.Sprint(shards, shard), shards, func(t *testing.T, b *bus.Bus) {
				entry := entryWithShedder(t, b)
				c := bus.StageConfig{Concurrency: 2, Order: bus.ByKey, Blocking: true, Full: bus.Credit, Credit: bus.CreditConfig{Window: 64}}
				store := bustest.Stage(t, b, "store", c, pause(storeTakes))
				for range 20 {
					e := dueIn(5*storeTakes/2, bus.Slip{})
					e.Key = keyOnShard(1-shard, 2)
					require.NoError(t, store.TryPublish(e))
				}
				time.Sleep(time.Minute)
				for range 10 {
					for range 3 {
						e := dueIn(8*storeTakes, bus.Via("store"))
						e.Key = keyOnShard(shard, 2)
						require.NoError(t, entry.TryPublish(e))
						time.Sleep(storeTakes / 3)
					}
					time.Sleep(10 * storeTakes)
				}
				require.EqualValues(t, 3+30, bustest.Drain(t, b).Stats.Completed)
			})
		}
	}
}
