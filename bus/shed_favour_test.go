package bus_test

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// favouring is a stage of four handlers with two classes, and a stage before it. With calls of 4 ms it does one a millisecond.
type favouring struct {
	front, back *sleeper
	few, many   bus.Meta
	rand        *rand.Rand
}

func newFavouring(t *testing.T, b *bus.Bus, capacity int) *favouring {
	t.Helper()
	c := bus.StageConfig{Concurrency: 4, Capacity: capacity, Blocking: true, Classes: []bus.Class{{Name: "high"}, {Name: "low"}}}
	front := newSleeper(t, b, "front", c, time.Microsecond)
	c.Shedder = shell(t, nil)
	return &favouring{front, newSleeper(t, b, "back", c, 0), bus.Meta{Class: "high"}, bus.Meta{Class: "low"}, rand.New(rand.NewPCG(1, 2))}
}

// offer publishes three calls of d a millisecond for half a second, and returns how many of the 100 few were let in.
func (c *favouring) offer(d time.Duration) (passed int) {
	for i := range 1500 {
		time.Sleep(time.Duration(c.rand.ExpFloat64() * 1e6 / 3))
		e := bus.Envelope{Meta: &c.many, Payload: nap{d: d, at: time.Now()}}
		if c.front != c.back {
			e.Slip = bus.Via("back")
		}
		if i%15 == 0 {
			e.Meta = &c.few
		}
		if c.front.TryPublish(&e) == nil && i%15 == 0 {
			passed++
		}
	}
	synctest.Wait()
	return passed
}

func TestAClassSavesUpNoShareWhileCallsEndAtOnce(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		c := newFavouring(t, b, 1024)
		c.offer(200 * time.Nanosecond)
		c.offer(4 * time.Millisecond)
		require.Less(t, c.back.ShedderState().Load.Waiting, 50)
		bustest.Drain(t, b)
	})
}

func TestAHighClassPassesALaterStageThatGotSlow(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		c := newFavouring(t, b, 1024)
		c.offer(100 * time.Microsecond)
		c.offer(4 * time.Millisecond)
		require.Greater(t, c.offer(4*time.Millisecond), 90)
		bustest.Drain(t, b)
	})
}

// Both stages together have fewer places than may wait in a burst.
func TestAHighClassPassesSmallStagesBeforeTheBottleneck(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		c := newFavouring(t, b, 8)
		c.offer(4 * time.Millisecond)
		require.Greater(t, c.offer(4*time.Millisecond), 90)
		bustest.Drain(t, b)
	})
}

func TestAModestSenderPassesInAStageWithClasses(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		c := newFavouring(t, b, 1024)
		c.front = c.back
		c.few, c.many = bus.Meta{Class: "low", Sender: "modest"}, bus.Meta{Class: "low", Sender: "greedy"}
		c.offer(4 * time.Millisecond)
		require.Greater(t, c.offer(4*time.Millisecond), 90)
		bustest.Drain(t, b)
	})
}
