package bus_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// tenancy is an overload of two handlers by three senders, or a low class, beside one that asks for a tenth of what these can do.
type tenancy struct {
	load     float64
	service  time.Duration
	within   time.Duration // 0 is no deadline
	capacity int
	classes  bool
	front    bool // a quicker stage without a shedder comes first
}

func (c tenancy) build(t *testing.T, b *bus.Bus) (*bus.Stage, bus.Slip) {
	t.Helper()
	stage := func(name string, config bus.StageConfig, quicker time.Duration) *bus.Stage {
		if config.Capacity, config.Concurrency = c.capacity, 2; c.classes {
			config.Classes = []bus.Class{{Name: "high"}, {Name: "low"}}
		}
		return bustest.Stage(t, b, name, config, bus.Typed(func(_ context.Context, d time.Duration, _ *bus.Envelope) error {
			time.Sleep(d / quicker)
			return nil
		}))
	}
	defer bustest.Start(t, b)
	if s := stage("s", bus.StageConfig{Shedder: shell(t, nil)}, 1); !c.front {
		return s, bus.Slip{}
	}
	return stage("front", bus.StageConfig{}, 20), bus.Via("s")
}

// refused returns the part of the modest one's work that is, once the overload stands.
func (c tenancy) refused(t *testing.T, b *bus.Bus) float64 {
	t.Helper()
	s, slip := c.build(t, b)
	r, n := rand.New(rand.NewPCG(1, 2)), int(6000*c.load)
	var asked, refused float64
	for i := range n {
		time.Sleep(time.Duration(r.ExpFloat64() * float64(c.service) / 2 / c.load))
		e := bus.Envelope{Payload: time.Duration(r.ExpFloat64() * float64(c.service)), Slip: slip, Meta: &bus.Meta{Sender: strconv.Itoa(i % 3)}}
		modest := r.Float64() < 0.1/c.load
		if modest {
			e.Meta = &bus.Meta{Sender: "modest", Class: "high"}
		}
		if c.classes {
			e.Meta.Sender = ""
		}
		if c.within > 0 {
			e.SetDeadline(time.Now().Add(c.within))
		}
		if err := s.TryPublish(&e); modest && i > n/2 {
			if asked++; err != nil {
				refused++
			}
		}
	}
	return refused / asked
}

func TestModestWorkPassesWhateverKeepsTheQueueShort(t *testing.T) {
	const quick = 10 * time.Microsecond
	for name, c := range map[string]tenancy{
		"the bound in a mild overload":    {load: 1.3},
		"deadlines":                       {load: 2, within: 9 * time.Millisecond},
		"the capacity in a mild overload": {load: 1.2, service: quick, capacity: 128, classes: true},
		"the capacity of a stage before":  {load: 3, service: quick, capacity: 128, classes: true, front: true},
		"the bound of a later stage":      {load: 4, service: quick, classes: true, front: true},
	} {
		t.Run(name, func(t *testing.T) {
			c.service = cmp.Or(c.service, time.Millisecond)
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				refused := c.refused(t, b)
				t.Logf("refused %.3f", refused)
				require.Less(t, refused, 0.05)
			})
		})
	}
}

// A fifth of the demand comes by way of another stage.
func TestHopsGetInBesideAFloodThatIsShed(t *testing.T) {
	const service, rounds = 15 * time.Microsecond, 3000
	bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, pause(service))
		front := bustest.Stage(t, b, "front", bus.StageConfig{}, pause(service/20))
		bustest.Start(t, b)
		r, passed := rand.New(rand.NewPCG(1, 2)), 0
		for i := range 5 * rounds {
			time.Sleep(time.Duration(r.ExpFloat64() * float64(service) / 2.5))
			if i%5 > 0 {
				_ = s.TryPublish(&bus.Envelope{}) // most are refused
			} else if front.TryPublish(&bus.Envelope{Slip: bus.Via("s")}) == nil && i >= 5*rounds/2 {
				passed++
			}
		}
		require.Greater(t, passed, rounds/10, "of %d calls", rounds)
	})
}

// No executor is left over to put the line aside again when its second call has begun.
func TestTheLineOfAKeyCountsWhileAllHandlersAreBusy(t *testing.T) {
	const service, line = time.Millisecond, 12
	bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: 2}, pause(service))
		bustest.Start(t, b)
		for range 200 {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: "calm"}))
			time.Sleep(2 * service)
		}
		for range line {
			require.NoError(t, s.TryPublish(&bus.Envelope{Key: "hot"}))
		}
		time.Sleep(service / 2)
		require.NoError(t, s.TryPublish(&bus.Envelope{Key: "other"}))
		time.Sleep(3 * service / 4)
		late := &bus.Envelope{Key: "hot"}
		late.SetDeadline(time.Now().Add((line - 2) * service))
		require.ErrorIs(t, s.TryPublish(late), bus.ErrShed)
	})
}

// What may wait is less than quick handlers are started for otherwise.
func TestAShortQueueKeepsAllHandlersAtWorkWhileWorkIsShed(t *testing.T) {
	const handlers, service, lump, calm, lumps = 8, 2 * time.Microsecond, 8, 500, 25000
	bustest.Run(t, bus.Config{NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
		config := bus.StageConfig{Capacity: 128, Concurrency: handlers, Full: bus.Reject}
		s := bustest.Stage(t, b, "s", config, pause(service))
		front := bustest.Stage(t, b, "front", config, pause(service/8))
		bustest.Start(t, b)
		p, r, slip := front.Producer(), rand.New(rand.NewPCG(1, 2)), bus.Via("s")
		defer p.Close()
		senders := []*bus.Meta{{Sender: "greedy"}, {Sender: "modest"}}
		offer := func(n int, load float64) (used float64) {
			var before, after bus.StageStats
			s.ReadStats(&before)
			began := time.Now()
			for range n {
				time.Sleep(time.Duration(lump * r.ExpFloat64() * float64(service) / handlers / load))
				batch := p.Begin(lump)
				for range lump {
					*batch.Next() = bus.Envelope{Slip: slip, Meta: senders[r.IntN(5)/4]}
				}
				_, _ = batch.Publish(t.Context()) // some are refused
			}
			s.ReadStats(&after)
			return float64(after.Delivered-before.Delivered) * float64(service) / handlers / float64(time.Since(began))
		}
		offer(calm, 0.5)
		offer(lumps/2, 1.3)
		used := offer(lumps/2, 1.3)
		t.Logf("used %.2f", used)
		require.Greater(t, used, 0.7)
	})
}

func TestALowMaxTargetKeepsQuickHandlersAtWork(t *testing.T) {
	const handlers, service, calm, rounds = 8, 2 * time.Microsecond, 100, 1000
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		short, err := shedder.New(shedder.Config{Guards: shedder.Guards{MaxTarget: 4 * service}})
		require.NoError(t, err)
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: handlers, Shedder: short}, pause(service))
		bustest.Start(t, b)
		for range calm { // so that they are known to be quick
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			time.Sleep(2 * service)
		}
		for range 2 * handlers * rounds {
			_ = s.TryPublish(&bus.Envelope{}) // half are refused
			time.Sleep(service / handlers / 2)
		}
		require.Greater(t, bustest.Drain(t, b).Stats.Completed, uint64(0.8*handlers*rounds))
	})
}

// The flood fills the room of a burst, and then the bound falls far below that queue.
func TestModestSendersPassWhileAFloodBegins(t *testing.T) {
	const service = 10 * time.Millisecond
	for _, handlers := range []int{8, 64} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(handlers, "/", shards), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards, NewShedder: shedder.Default}, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: handlers, Capacity: 2048, Blocking: true}, pause(service))
					bustest.Start(t, b)
					flood, asked, refused := &bus.Meta{Sender: "flood"}, 0, 0
					for i := range 100 * handlers { // a fifth of the capacity, and from half of the time on three times all of it
						time.Sleep(service / time.Duration(handlers))
						for range 3 * (i / (50 * handlers)) {
							_ = s.TryPublish(&bus.Envelope{Meta: flood}) // most are refused
						}
						if i%5 > 0 {
							continue
						}
						if asked++; s.TryPublish(&bus.Envelope{Meta: &bus.Meta{Sender: strconv.Itoa(asked % 4)}}) != nil {
							refused++
						}
					}
					bustest.Drain(t, b)
					t.Logf("refused %d of %d", refused, asked)
					require.Less(t, refused, asked/40)
				})
			})
		}
	}
}
