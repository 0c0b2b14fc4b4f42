package bus_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

// threads notes which threads Pin was called on.
type threads struct {
	mu sync.Mutex
	of map[int][]int // by shard
}

func (p *threads) pin(i int) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.of == nil {
		p.of = map[int][]int{}
	}
	p.of[i] = append(p.of[i], syscall.Gettid())
	return nil
}

// shardOfCaller is the shard whose latest thread the caller is on, or -1.
func (p *threads) shardOfCaller() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, all := range p.of {
		if all[len(all)-1] == syscall.Gettid() {
			return i
		}
	}
	return -1
}

// checkOnThreadOfLoop fails unless the caller, a handler of the stage, is on the thread of a shard that runs it.
func (p *threads) checkOnThreadOfLoop(t *testing.T, b *bus.Bus, stage string) {
	t.Helper()
	on := p.shardOfCaller()
	for _, sh := range b.AppendShards(nil) {
		if sh.Shard == on && sh.Stage == stage {
			return
		}
	}
	t.Errorf("a handler of %s runs on the thread of shard %d, shards: %+v", stage, on, b.AppendShards(nil))
}

// However work comes to a shard: by a publish, a hop with a new key, as another's backlog, after a reshard.
func TestPinnedShardRunsAllOnItsOneThread(t *testing.T) {
	var p threads
	bustest.Run(t, bus.Config{Shards: 3, Pin: p.pin}, func(t *testing.T, b *bus.Bus) {
		stage := func(name string, c bus.StageConfig) *bus.Stage {
			return bustest.Stage(t, b, name, c, func(_ context.Context, e *bus.Envelope) error {
				time.Sleep(time.Millisecond)
				p.checkOnThreadOfLoop(t, b, name)
				if e.Key != "" {
					e.Rekey(e.Key + name)
				}
				return nil
			})
		}
		first := stage("first", bus.StageConfig{})
		stage("serial", bus.StageConfig{Concurrency: 1})
		stage("last", bus.StageConfig{})
		bustest.Start(t, b)
		slip := bus.Via("serial", "last")
		for _, shards := range []int{5, 2, 4} {
			for i := range 60 {
				require.NoError(t, first.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i), Slip: slip}))
				require.NoError(t, first.Publish(t.Context(), &bus.Envelope{Slip: slip}))
			}
			time.Sleep(20 * time.Millisecond)
			require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = shards }))
			time.Sleep(time.Minute) // goroutines that are not pinned end meanwhile
		}
		require.EqualValues(t, 360, bustest.RequireBalanced(t, b).Completed)
	})
	require.Len(t, p.of, 5)
	for i, all := range p.of {
		require.Len(t, all, 1, "threads of shard %d", i)
	}
}

func TestBlockingHandlerKeepsOffPinnedThreads(t *testing.T) {
	var p threads
	bustest.Run(t, bus.Config{Shards: 1, Pin: p.pin}, func(t *testing.T, b *bus.Bus) {
		first := bustest.Stage(t, b, "first", bus.StageConfig{}, ack)
		bustest.Stage(t, b, "waits", bus.StageConfig{Blocking: true}, func(context.Context, *bus.Envelope) error {
			assert.Equal(t, -1, p.shardOfCaller())
			return nil
		})
		bustest.Stage(t, b, "last", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			assert.Equal(t, 0, p.shardOfCaller())
			return nil
		})
		bustest.Start(t, b)
		for range 20 {
			_, err := first.Call(t.Context(), &bus.Envelope{Slip: bus.Via("waits", "last")})
			require.NoError(t, err)
		}
	})
}

func TestPinnedShardGetsAnotherThreadAfterGoexit(t *testing.T) {
	var p threads
	bustest.Run(t, bus.Config{Shards: 1, Pin: p.pin}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			p.checkOnThreadOfLoop(t, b, "s")
			if e.Payload == 3 {
				runtime.Goexit()
			}
			return nil
		})
		bustest.Start(t, b)
		for i := range 10 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Payload: i}))
		}
		require.EqualValues(t, 9, bustest.Drain(t, b).Stats.Completed)
	})
	require.Len(t, p.of[0], 2)
}

func TestShardThatCannotBePinnedWorksAndSaysSo(t *testing.T) {
	for says, pin := range map[string]func(int) error{
		"unpinned shard 0: no such processor": func(int) error { return errors.New("no such processor") },
		"pin boom":                            func(int) error { panic("boom") },
		"pin <nil>":                           func(int) error { runtime.Goexit(); return nil },
	} {
		var told []string
		hooks := bus.Hooks{
			Panic: func(p bus.PanicInfo) { told = append(told, fmt.Sprint(p.Where, " ", p.Err.Value)) },
			State: func(s bus.StateInfo) {
				if s.State == "unpinned" {
					told = append(told, s.State+" "+s.Why)
				}
			},
		}
		bustest.Run(t, bus.Config{Shards: 1, Pin: pin, Hooks: hooks}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
			bustest.Start(t, b)
			for range 3 {
				require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
				synctest.Wait()
			}
			require.EqualValues(t, 3, bustest.RequireBalanced(t, b).Completed)
			require.Equal(t, []string{says}, told)
		})
	}
}

func TestPinThatDoesNotReturnIsToldOf(t *testing.T) {
	told := make(chan string, 2)
	hooks := bus.Hooks{State: func(s bus.StateInfo) {
		if s.State == "unpinned" {
			told <- s.Why
		}
	}}
	pin := func(int) error {
		time.Sleep(time.Minute)
		return nil
	}
	bustest.Run(t, bus.Config{Shards: 1, Pin: pin, Hooks: hooks, Stall: time.Second}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
		bustest.Start(t, b)
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		time.Sleep(time.Hour)
		require.Len(t, told, 1)
		require.Equal(t, "shard 0: Pin has not returned after 1s, and its work waits for that", <-told)
		require.EqualValues(t, 1, bustest.RequireBalanced(t, b).Completed)
	})
}

func TestASlowPinIsNoServiceTime(t *testing.T) {
	pin := func(int) error {
		time.Sleep(time.Second)
		return nil
	}
	bustest.Run(t, bus.Config{Shards: 1, Pin: pin}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, sleepsFor(time.Millisecond))
		before := bustest.Stage(t, b, "before", bus.StageConfig{Blocking: true}, ack) // a lone hop is claimed as it comes
		bustest.Start(t, b)
		require.NoError(t, before.Publish(t.Context(), &bus.Envelope{Slip: bus.Via("s")}))
		require.EqualValues(t, 1, bustest.Drain(t, b).Stats.Completed)
		st := readStage(s)
		require.InEpsilon(t, time.Millisecond, st.Service.Mean(), 0.1)
		require.InEpsilon(t, time.Second, st.Wait.Mean(), 0.1)
	})
}

func TestThePinAfterAGoexitIsNoServiceTime(t *testing.T) {
	pin := func(int) error {
		time.Sleep(time.Second)
		return nil
	}
	for name, c := range map[string]bus.StageConfig{
		"plain":   {},
		"retried": {Retry: retry.Policy{MaxAttempts: 2}},
	} {
		for _, first := range []string{"s", "before"} { // after a quick stage it runs in the turn of that
			t.Run(name+" from "+first, func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: 1, Pin: pin}, func(t *testing.T, b *bus.Bus) {
					before := bustest.Stage(t, b, "before", bus.StageConfig{}, ack)
					s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
						if e.Payload == 10 {
							runtime.Goexit()
						}
						return nil
					})
					bustest.Start(t, b)
					for i := range 20 {
						e := &bus.Envelope{Payload: i}
						if first != "s" {
							e.Slip = bus.Via("s")
						}
						require.NoError(t, b.Publish(t.Context(), first, e))
						time.Sleep(time.Minute)
					}
					require.EqualValues(t, 19, bustest.Drain(t, b).Stats.Completed)
					for _, st := range []*bus.Stage{before, s} {
						stats := readStage(st)
						assert.Less(t, stats.Service.Seconds(), 0.001, st.Name())
					}
				})
			})
		}
	}
}

func TestPinIsSettledByNewAndNeedsShards(t *testing.T) {
	var p threads
	_, err := bus.New(bus.Config{Pin: p.pin})
	require.ErrorIs(t, err, bus.ErrInvalid)
	require.ErrorContains(t, err, "without Shards")
	bustest.Run(t, bus.Config{Shards: 2}, func(t *testing.T, b *bus.Bus) {
		require.ErrorIs(t, b.Tune(func(c *bus.Config) { c.Pin = p.pin }), bus.ErrConflict)
	})
}

// Two that shard.BindTo returns have the same code.
func TestTuneTellsAnotherPinFromTheOneInForce(t *testing.T) {
	var pins []func(int) error
	for cpu := range 2 {
		pins = append(pins, func(int) error { return fmt.Errorf("processor %d", cpu) })
	}
	bustest.Run(t, bus.Config{Shards: 2, Pin: pins[0]}, func(t *testing.T, b *bus.Bus) {
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Pin = pins[0] }))
		require.ErrorIs(t, b.Tune(func(c *bus.Config) { c.Pin = pins[1] }), bus.ErrConflict)
	})
}
