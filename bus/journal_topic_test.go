package bus_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// topicTree is a topic with a subscriber that works. That is below as many topics as beside has elements, and has an idle one beside it where these say so.
type topicTree struct {
	beside   []bool
	handlers int
	service  time.Duration
	slip     bus.Slip
}

// Publishes come five times as fast as the journal takes calls.
func TestPublishesToATopicShareTheirWaitForTheJournal(t *testing.T) {
	on := bus.Via("next")
	for i, tree := range []topicTree{
		{[]bool{false}, 1, time.Microsecond, bus.Slip{}}, // a claim has the copies of many groups
		{[]bool{true, false}, 1, time.Microsecond, bus.Slip{}},
		{[]bool{false}, 1, time.Microsecond, on},
		{[]bool{true}, 1, time.Microsecond, on},
		{[]bool{true}, 16, 2 * time.Millisecond, on}, // claims of one, which go on in turn
		{[]bool{false, true}, 16, 2 * time.Millisecond, on},
		{[]bool{true, true}, 16, 2 * time.Millisecond, on},
	} {
		shards := i % 2 * 2
		t.Run(fmt.Sprint(i, "/", shards), func(t *testing.T) { tree.behindJournal(t, shards) })
	}
}

func (tree topicTree) build(t *testing.T, b *bus.Bus) *bus.Stage {
	t.Helper()
	c := bus.StageConfig{Delivery: bus.PubSub, Order: bus.InOrder}
	topic := bustest.Stage(t, b, "topic", c, nil)
	last := topic
	for i, idle := range tree.beside {
		if i > 0 {
			last = must(last.Subscribe("inner", c, bus.LagWait, nil))
		}
		if idle {
			must(last.Subscribe("idle", bus.StageConfig{Order: bus.InOrder}, bus.LagWait, ack))
		}
	}
	must(last.Subscribe("works", bus.StageConfig{Concurrency: tree.handlers, Blocking: true}, bus.LagWait, func(context.Context, *bus.Envelope) error {
		time.Sleep(tree.service)
		return nil
	}))
	return topic
}

func (tree topicTree) behindJournal(t *testing.T, shards int) {
	t.Helper()
	const n, write = 80, 5 * time.Millisecond
	var mu sync.Mutex
	var recorded, came []int
	disk := journalFunc(func(entries []bus.Entry) error {
		if entries[0].Op == bus.OpAccept || entries[0].Stage != "topic" {
			return nil
		}
		time.Sleep(write)
		mu.Lock()
		defer mu.Unlock()
		for _, e := range entries {
			recorded = append(recorded, e.Envelope.Payload.(int))
		}
		return nil
	})
	bustest.Run(t, bus.Config{Shards: shards, Journal: &disk}, func(t *testing.T, b *bus.Bus) {
		topic := tree.build(t, b)
		bustest.Stage(t, b, "next", bus.StageConfig{Order: bus.InOrder}, func(_ context.Context, e *bus.Envelope) error {
			mu.Lock()
			defer mu.Unlock()
			if came = append(came, e.Payload.(int)); !slices.Contains(recorded, e.Payload.(int)) {
				t.Errorf("%v has gone on before its record", e.Payload)
			}
			return nil
		})
		bustest.Start(t, b)
		began, want := time.Now(), make([]int, n)
		for i := range want {
			want[i] = i
			require.NoError(t, topic.TryPublish(&bus.Envelope{Payload: i, Slip: tree.slip}))
			time.Sleep(write / 5)
		}
		require.EqualValues(t, n, bustest.Drain(t, b).Stats.Completed)
		require.Less(t, time.Since(began), n*write/2, "half of what it takes with a call for each")
		require.Equal(t, want, recorded)
		if tree.slip.Len() > 0 {
			require.Equal(t, want, came)
		}
	})
}

func TestAPanicOfTheJournalOverSeveralPublishesNamesTheirTopic(t *testing.T) {
	const n = 10
	var most int
	disk := journalFunc(func(entries []bus.Entry) error {
		if entries[0].Op == bus.OpAccept {
			return nil
		}
		time.Sleep(5 * time.Millisecond)
		most = max(most, len(entries))
		panic("disk")
	})
	hooks := bus.Hooks{Panic: func(p bus.PanicInfo) { assert.Equal(t, "topic", p.Stage) }}
	bustest.Run(t, bus.Config{Journal: &disk, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
		topic := topicTree{beside: []bool{false}, handlers: 1}.build(t, b)
		bustest.Start(t, b)
		for range n {
			require.NoError(t, topic.TryPublish(&bus.Envelope{}))
			time.Sleep(time.Millisecond)
		}
		st := bustest.Drain(t, b).Stats
		require.Greater(t, most, 1)
		require.EqualValues(t, n, st.JournalErrors)
		require.EqualValues(t, n, st.Completed)
	})
}

// With one subscriber left publishes need no turn, but for those that wait for theirs already.
func TestAnUnsubscribeLetsNoPublishPassOneThatWaitsForTheJournal(t *testing.T) {
	for name, beside := range map[string][]bool{"topic": {true}, "topic.inner": {false, true}} {
		for _, claim := range []int{1, 3} {
			t.Run(fmt.Sprint(name, "/", claim), func(t *testing.T) {
				disk := journalFunc(func(entries []bus.Entry) error {
					if entries[0].Op == bus.OpAdvance && entries[0].Envelope.Payload == 0 {
						time.Sleep(time.Second)
					}
					return nil
				})
				bustest.Run(t, bus.Config{Journal: &disk}, func(t *testing.T, b *bus.Bus) {
					topic := topicTree{beside: beside, handlers: 1, service: time.Microsecond}.build(t, b)
					leaves, _ := b.Lookup(name)
					stays, _ := b.Lookup(name + ".idle")
					require.NoError(t, stays.Tune(func(c *bus.StageConfig) { c.Batch = claim }))
					var came []any
					bustest.Stage(t, b, "next", bus.StageConfig{Order: bus.InOrder}, func(_ context.Context, e *bus.Envelope) error {
						came = append(came, e.Payload)
						return nil
					})
					bustest.Start(t, b)
					for i := range 4 {
						if i == 1 {
							require.NoError(t, leaves.Unsubscribe("works"))
							stays.Suspend(bus.Hold{})
						}
						require.NoError(t, topic.TryPublish(&bus.Envelope{Payload: i, Slip: bus.Via("next")}))
						time.Sleep(time.Millisecond)
					}
					stays.Resume("")
					require.EqualValues(t, 4, bustest.Drain(t, b).Stats.Completed)
					require.Equal(t, []any{0, 1, 2, 3}, came)
				})
			})
		}
	}
}
