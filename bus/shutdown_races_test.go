package bus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// door is a stage of very few places, and the books of what was let in.
type door struct {
	bus   *bus.Bus
	stage *bus.Stage

	published, told, redriven, handled atomic.Uint64
}

// comer is one goroutine that brings work to a door.
type comer struct {
	*door

	producer *bus.Producer
	letters  []uint64 // its own, that are still in the store
}

const comers, lettersEach, turnsEach = 6, 3, 12

func (d *door) envelope() bus.Envelope {
	return bus.Envelope{Key: strconv.Itoa(rand.IntN(8)), OnDone: func(bus.Result) { d.told.Add(1) }}
}

// publish brings work in that one of the ways that there are, and returns how much was accepted.
func (c *comer) publish(ctx context.Context, way int) (accepted int) {
	e := c.envelope()
	var err error
	switch way {
	case 0:
		err = c.stage.Publish(ctx, &e)
	case 1:
		err = c.stage.TryPublish(&e)
	case 2:
		err = c.producer.Publish(ctx, &e)
	case 3:
		err = c.producer.TryPublish(&e)
	case 4:
		_, err = c.stage.PublishAfter(ctx, 0, &e)
	case 5:
		_, err = c.stage.Call(ctx, &e)
	default:
		accepted, _ = c.stage.PublishBatch(ctx, []bus.Envelope{e, c.envelope()}, nil) // the number says it
		return accepted
	}
	if err != nil {
		return 0
	}
	return 1
}

func (c *comer) redrive(ctx context.Context) {
	if len(c.letters) == 0 {
		return
	}
	n := must(c.bus.Letters().Redrive(ctx, bus.RedriveOptions{Filter: bus.LetterFilter{ID: c.letters[0]}})).Redriven
	c.letters = c.letters[n:]
	c.redriven.Add(uint64(n))
}

// A stage gives its lock up while it looks for a place on other shards, or evicts there. A shutdown that
// begins meanwhile finds nothing to wait for. That moment is short, and a bus has only one shutdown: so these are many
// tiny buses, in which somebody is always looking. The stage preempt of .ci/run makes the most of them.
func TestNothingGetsInBehindAShutdown(t *testing.T) {
	for round := range repeats(1500) {
		synctest.Test(t, func(t *testing.T) { shutDownAmongComers(t, round) })
	}
}

func shutDownAmongComers(t *testing.T, round int) {
	t.Helper()
	shards := []int{0, 2, 4, 4, 8}[round%5]
	c := bus.StageConfig{Capacity: 1 + rand.IntN(2), Full: []bus.FullPolicy{bus.Block, bus.Reject, bus.DropOldest, bus.Credit}[round%4]}
	what := fmt.Sprintf("%d shards, %v, capacity %d", shards, c.Full, c.Capacity)

	d := &door{bus: newBus(t, bus.Config{Shards: shards})}
	d.stage = bustest.Stage(t, d.bus, "s", c, func(_ context.Context, e *bus.Envelope) error {
		if e.Payload != nil && !e.Redelivered() {
			return bus.DeadLetter("for a redrive")
		}
		d.handled.Add(1)
		return nil
	})
	var atFirst bus.Stats
	defer d.bus.WatchStates(func(s bus.StateInfo) {
		if s.State == "draining" {
			d.bus.ReadStats(&atFirst)
		}
	})()
	bustest.Start(t, d.bus)

	var wg sync.WaitGroup
	begin := make(chan struct{})
	for i := range comers {
		c := &comer{door: d, producer: d.stage.Producer()}
		for k := range lettersEach {
			c.letters = append(c.letters, must(d.stage.Call(t.Context(), &bus.Envelope{Payload: i, Key: strconv.Itoa(i*lettersEach + k)})).ID)
		}
		wg.Go(func() {
			<-begin
			for range turnsEach {
				if i < round%3 {
					d.published.Add(uint64(c.publish(t.Context(), rand.IntN(7))))
				} else {
					c.redrive(t.Context())
				}
				runtime.Gosched()
			}
		})
	}
	close(begin)
	for range rand.IntN(turnsEach) {
		runtime.Gosched()
	}
	r, err := d.bus.Shutdown(context.Background())
	told := d.told.Load()
	wg.Wait()
	time.Sleep(time.Second)

	require.NoError(t, err, what)
	st := bustest.RequireBalanced(t, d.bus)
	require.Equal(t, atFirst.Accepted, st.Accepted, "accepted while it was draining: %s", what)
	require.Equal(t, r.Stats.Account(), st.Account(), what)
	require.Equal(t, d.published.Load(), told, "callbacks: %s", what)
	require.Equal(t, comers*lettersEach+d.published.Load()+d.redriven.Load(), st.Accepted, what)
	require.Equal(t, d.handled.Load(), st.Completed, what)
	require.EqualValues(t, comers*lettersEach-d.redriven.Load(), st.Letters.Count, what)
}
