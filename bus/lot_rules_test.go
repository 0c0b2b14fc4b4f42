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
	"github.com/sedabus/seda/shedder"
)

// The queue is full far below the bound, so that by the bound alone there would be lots for ever.
func TestAProducerIsShedByTheRulesBelowTheBound(t *testing.T) {
	const (
		handlers = 64
		service  = 100 * time.Microsecond
		rounds   = 600
	)
	for name, c := range map[string]struct {
		config         bus.StageConfig
		greedy, modest bus.Envelope
	}{
		"hot key": {config: bus.StageConfig{Order: bus.ByKey}, greedy: bus.Envelope{Key: "hot"}},
		"classes": {
			config: bus.StageConfig{Classes: []bus.Class{{Name: "high"}, {Name: "low"}}},
			modest: bus.Envelope{Meta: &bus.Meta{Class: "high"}},
		},
		"senders": {greedy: bus.Envelope{Meta: &bus.Meta{Sender: "a"}}, modest: bus.Envelope{Meta: &bus.Meta{Sender: "b"}}},
	} {
		for _, shards := range []int{0, 2} {
			t.Run(fmt.Sprint(name, "/", shards), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
					c.config.Capacity, c.config.Concurrency = 48, handlers
					s := bustest.Stage(t, b, "s", c.config, func(context.Context, *bus.Envelope) error {
						time.Sleep(service)
						return nil
					})
					bustest.Start(t, b)
					p := s.Producer()
					defer p.Close()
					refused := 0
					for i := range 3 * rounds { // calm, the onset, overload
						for j := 0; j < 8 && i >= rounds; j++ {
							_ = p.TryPublish(&c.greedy) // much of it is refused
						}
						e := c.modest
						if e.Key = strconv.Itoa(i); p.TryPublish(&e) != nil && i >= 2*rounds {
							refused++
						}
						time.Sleep(4 * service / handlers)
					}
					require.Less(t, refused, rounds/20)
				})
			})
		}
	}
}

// What comes of a lot is counted at the end of a claim at the earliest, which tells it from what is asked about.
func TestSendersHaveLotsWithEveryPolicy(t *testing.T) {
	for _, full := range []bus.FullPolicy{bus.Block, bus.Credit, bus.DropOldest} {
		t.Run(full.String(), func(t *testing.T) {
			bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
				s := bustest.Stage(t, b, "s", bus.StageConfig{Full: full}, pause(time.Microsecond))
				bustest.Start(t, b)
				p, e := s.Producer(), &bus.Envelope{Meta: &bus.Meta{Sender: "a"}}
				for range 200 {
					time.Sleep(10 * time.Microsecond)
					require.NoError(t, s.TryPublish(e))
				}
				for range 4 {
					require.NoError(t, s.TryPublish(e))
					require.NoError(t, p.TryPublish(e))
				}
				require.EqualValues(t, 200, s.ShedderState().Asked)
				p.Close()
				bustest.Drain(t, b)
				require.EqualValues(t, 208, s.ShedderState().Asked)
			})
		})
	}
}
