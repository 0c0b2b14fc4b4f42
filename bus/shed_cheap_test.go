package bus_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
)

// twoKinds is dear work with a long deadline, and after a while cheap work with a short one beside it.
type twoKinds struct {
	Stages int
	Load   float64 // by the dear work
	Pull   bool
	Bare   bool // the first stage has no shedder
}

func TestCheapWorkWithAShortDeadlineGetsOnBesideDearWork(t *testing.T) {
	for _, k := range []twoKinds{
		{Stages: 1, Load: 0.3}, {Stages: 3, Load: 0.3}, {Stages: 2, Load: 0.3, Bare: true}, {Stages: 1, Load: 2}, {Stages: 1, Load: 2, Pull: true},
	} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprintf("%+v on %d", k, shards), func(t *testing.T) { bustest.Run(t, bus.Config{Shards: shards}, k.run) })
		}
	}
}

func (k twoKinds) run(t *testing.T, b *bus.Bus) {
	t.Helper()
	const workers, cheap, dear = 16, time.Millisecond, 100 * time.Millisecond
	handle := func(_ context.Context, e *bus.Envelope) error {
		time.Sleep(e.Payload.(time.Duration))
		return nil
	}
	bustest.Start(t, b)
	var names []string
	for i := range k.Stages {
		names = append(names, fmt.Sprint("s", i))
		c := bus.StageConfig{Full: bus.Reject, Classes: []bus.Class{{Name: "high"}, {Name: "low"}}}
		if i > 0 || !k.Bare {
			c.Shedder = shedder.Default("")
		}
		if k.Pull {
			c.Pull = true
			consumeWith(t, bustest.Stage(t, b, names[i], c, nil), workers, handle)
			continue
		}
		c.Concurrency, c.Blocking = workers, true
		bustest.Stage(t, b, names[i], c, handle)
	}
	publish := func(class string, takes, has time.Duration, onDone func(bus.Result)) {
		e := bus.Envelope{Payload: takes, Meta: &bus.Meta{Class: class}, Slip: bus.Via(names[1:]...), OnDone: onDone}
		e.SetDeadline(time.Now().Add(has))
		_ = b.Stages()[0].TryPublish(&e)
	}
	var done atomic.Int64
	asked, gap := 0, time.Duration(float64(dear)/workers/k.Load)
	for i, began := 0, time.Now(); time.Since(began) < 60*dear; i++ {
		publish("low", dear*time.Duration(50+i*37%100)/100, 20*dear, nil)
		time.Sleep(gap / 2)
		switch since := time.Since(began); {
		case since < 10*dear || i%4 != 0:
		case since < 40*dear:
			publish("high", cheap, dear*3/4, nil)
		default:
			asked++
			publish("high", cheap, dear*3/4, func(r bus.Result) {
				if r.End == bus.Completed {
					done.Add(1)
				}
			})
		}
		time.Sleep(gap / 2)
	}
	bustest.Drain(t, b)
	require.Greater(t, float64(done.Load())/float64(asked), 0.9)
}

// consumeWith starts n consumers of s, which end with the bus.
func consumeWith(t *testing.T, s *bus.Stage, n int, h bus.Handler) {
	t.Helper()
	for range n {
		go func() {
			for l, err := s.Receive(t.Context()); err == nil; l, err = s.Receive(t.Context()) {
				_ = h(t.Context(), l.Envelope())
				_ = l.Ack()
			}
		}()
	}
}

// Few calls of minutes end within seconds: the quick ones among them must not be forgotten by the clock.
func TestFreeHandlersTakeWhatMayBeInTimeHoweverLongCallsAre(t *testing.T) {
	for _, service := range []time.Duration{10 * time.Millisecond, time.Minute, time.Hour} {
		t.Run(service.String(), func(t *testing.T) {
			inBothModes(t, func(t *testing.T, b *bus.Bus) {
				const n = 300
				s := bustest.Stage(t, b, "encode", bus.StageConfig{Concurrency: 8, Blocking: true, Shedder: shedder.Default("")}, takesItsPayload)
				refused := 0
				for i := range n { // work for two handlers, of which 70 % is in time
					e := bus.Envelope{Key: fmt.Sprint(i), Payload: service * time.Duration(50+i*37%100) / 100}
					e.SetDeadline(time.Now().Add(service * 12 / 10))
					if s.TryPublish(&e) != nil {
						refused++
					}
					time.Sleep(service/2 + time.Microsecond)
				}
				bustest.Drain(t, b)
				require.Less(t, refused, n/20)
			})
		})
	}
}

func takesItsPayload(_ context.Context, e *bus.Envelope) error {
	time.Sleep(e.Payload.(time.Duration))
	return nil
}

// By a clock with long steps, as on Windows, most quick calls take no time and one takes a whole step. So they do in virtual time.
func TestCallsThatTakeNoTimeBesideOneThatDoesAreNotLate(t *testing.T) {
	inBothModes(t, func(t *testing.T, b *bus.Bus) {
		sh, err := shedder.New(shedder.Config{})
		require.NoError(t, err)
		s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1, Shedder: sh}, func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(e.Payload.(time.Duration))
			return nil
		})
		for i := range 12_000 {
			e := dueIn(time.Second, bus.Slip{})
			e.Key, e.Payload = "k", time.Duration(0)
			if i < 8 {
				e.Payload = time.Millisecond
			}
			require.NoError(t, s.TryPublish(e), "publish %d", i)
			if i < 8 {
				time.Sleep(time.Millisecond)
			}
			if i%2 == 1 { // the second of two may have to wait, and is judged
				synctest.Wait()
			}
		}
		bustest.Drain(t, b)
	})
}
