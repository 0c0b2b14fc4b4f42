package conformance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/shard"
)

// keyBook counts the calls of handlers by stage and key. It is safe for concurrent use.
type keyBook struct {
	mu    sync.Mutex
	calls map[string]map[string]uint64
}

// counting returns h, which may be nil, with its calls counted for the stage.
func (k *keyBook) counting(stage string, h bus.Handler) bus.Handler {
	if h == nil {
		return nil
	}
	return func(ctx context.Context, e *bus.Envelope) error {
		if e.Key != "" {
			k.add(stage, e.Key)
		}
		return h(ctx, e)
	}
}

func (k *keyBook) add(stage, key string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.calls == nil {
		k.calls = map[string]map[string]uint64{}
	}
	if k.calls[stage] == nil {
		k.calls[stage] = map[string]uint64{}
	}
	k.calls[stage][key]++
}

func (k *keyBook) of(stage string) map[string]uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return maps.Clone(k.calls[stage])
}

// checkShards says which work of a bus at rest was done outside its shard: a sharded mode that
// left a feature to one common queue would pass every row.
func (k *keyBook) checkShards(b *bus.Bus, shards int) error {
	var errs []error
	for _, s := range b.Stages() {
		if err := checkStageShards(s, shards, k.of(s.Name())); err != nil {
			errs = append(errs, fmt.Errorf("stage %q: %w", s.Name(), err))
		}
	}
	return errors.Join(errs...)
}

func checkStageShards(s *bus.Stage, shards int, calls map[string]uint64) error {
	var whole, part bus.StageStats
	var entered, delivered uint64
	var byShard []uint64
	for i := 0; s.ReadShard(i, &part); i++ {
		entered, delivered = entered+part.Entered, delivered+part.Delivered
		byShard = append(byShard, part.Delivered)
	}
	s.ReadStats(&whole)
	switch {
	case len(byShard) < shards:
		return fmt.Errorf("it has a queue on %d of %d shards", len(byShard), shards)
	case entered != whole.Entered || delivered != whole.Delivered:
		return fmt.Errorf("%d entered and %d were delivered, but on its shards %d and %d", whole.Entered, whole.Delivered, entered, delivered)
	case whole.InFlight+int(whole.Abandoned) > 0:
		return nil // a call is counted when it has returned
	}
	return checkKeyShards(s.Config(), byShard, calls)
}

// checkKeyShards compares the deliveries of each shard with the calls for its keys, in a stage that
// has its work on all shards. Where it has fewer homes their choice is the bus's.
func checkKeyShards(c bus.StageConfig, byShard []uint64, calls map[string]uint64) error {
	if c.Concurrency < len(byShard) || c.Order == bus.InOrder || c.Spread {
		return nil
	}
	layout, left := shard.NewLayout(len(byShard)), slices.Clone(byShard)
	for key, n := range calls {
		i := layout.Of(shard.Hash(key))
		if left[i] < n {
			return fmt.Errorf("key %q was handled %d times and belongs to shard %d, but the shards have delivered %v", key, n, i, byShard)
		}
		left[i] -= n
	}
	return nil
}

// shardsOfKeys is on how many of the shards the keys of envelopes 0 to n-1 fall. Of hundreds, some get none.
func shardsOfKeys(shards, n int) int {
	layout, used := shard.NewLayout(shards), map[int]bool{}
	for i := range n {
		used[layout.Of(shard.Hash(keyOf(i)))] = true
	}
	return len(used)
}
