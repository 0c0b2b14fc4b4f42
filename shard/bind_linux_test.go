package shard_test

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shard"
)

// allowedCPUs asks the kernel where the calling thread may run.
func allowedCPUs(t *testing.T) (cpus []int) {
	t.Helper()
	var set unix.CPUSet
	assert.NoError(t, unix.SchedGetaffinity(0, &set))
	for cpu := range 1024 {
		if set.IsSet(cpu) {
			cpus = append(cpus, cpu)
		}
	}
	return cpus
}

func TestBindToBindsTheShardsOfABusAndNothingElse(t *testing.T) {
	all := allowedCPUs(t)
	bind, err := shard.BindTo(all...)
	require.NoError(t, err)
	var wanted sync.Map // the processor of each thread
	pin := func(i int) error {
		wanted.Store(unix.Gettid(), []int{all[i%len(all)]})
		return bind(i)
	}
	bustest.Run(t, bus.Config{Shards: 3, Pin: pin}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			want, _ := wanted.Load(unix.Gettid())
			assert.Equal(t, want, allowedCPUs(t))
			other := make(chan []int)
			go func() { other <- allowedCPUs(t) }()
			assert.Equal(t, all, <-other)
			return nil
		})
		bustest.Start(t, b)
		for i := range 30 {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i)}))
		}
		require.EqualValues(t, 30, bustest.Drain(t, b).Stats.Completed)
	})
}

// What the caller's thread is bound to says nothing of what the process may use.
func TestABoundThreadMayAskForOtherProcessors(t *testing.T) {
	all := allowedCPUs(t)
	if len(all) < 2 {
		t.Skip("needs two processors")
	}
	got := make(chan error)
	rt := start(t, shard.Config[int]{Shards: 1, Pin: shard.Pin{CPUs: all[:1]}, Handle: func(*shard.Shard[int], *int) {
		_, err := shard.BindTo(all[1])
		got <- err
	}})
	require.NoError(t, rt.TryPush(0, 0))
	assert.NoError(t, <-got)
	closeAll(t, rt)
}
