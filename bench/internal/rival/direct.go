package rival

import (
	"sync"

	"github.com/sedabus/seda/bench/internal/load"
)

// directInstance calls the handlers on the producers' goroutines. With keys it
// does so under the lock of the key: the others handle one at a time, too.
type directInstance struct {
	spec    load.Spec
	tallies []*load.Tally // one for each producer
	keys    []keyLock
}

type keyLock struct {
	sync.Mutex

	_ [120]byte // no two on one pair of lines
}

func openDirect(r *load.Run) (load.Instance, error) {
	spec := r.Spec()
	if !spec.Straight() {
		return nil, load.ErrUnsupported
	}
	in := &directInstance{spec: spec, keys: make([]keyLock, spec.Keys)}
	for range max(spec.Producers, in.sleepers()*spec.Producers) {
		in.tallies = append(in.tallies, r.Consumer())
	}
	return in, nil
}

// sleepers is how many goroutines take turns with the messages of one producer; 0 is
// none but itself.
func (in *directInstance) sleepers() int {
	if in.spec.Work != load.Sleep {
		return 0
	}
	return in.spec.Concurrency / in.spec.Producers
}

// Produce sends what a producer has.
func (in *directInstance) Produce(src *load.Source) error {
	if in.sleepers() > 0 {
		in.produceAsleep(src)
		return nil
	}
	tally := in.tallies[src.Index()]
	for m := src.Next(); m != nil; m = src.Next() {
		if len(in.keys) > 0 {
			in.keys[m.Key].Lock()
		}
		for range in.spec.Stages - 1 {
			load.Pass(m)
		}
		for range in.spec.Subscribers {
			tally.Value(m)
		}
		if len(in.keys) > 0 {
			in.keys[m.Key].Unlock()
		}
	}
	return nil
}

// produceAsleep lets as many handlers sleep at once as the workload wants. None waits
// for a message: this is what the sleeping costs.
func (in *directInstance) produceAsleep(src *load.Source) {
	var turn sync.Mutex
	next := func() (m load.Msg, ok bool) {
		turn.Lock()
		defer turn.Unlock()
		if p := src.Next(); p != nil {
			return *p, true
		}
		return m, false
	}
	var all sync.WaitGroup
	for i := range in.sleepers() {
		tally := in.tallies[src.Index()*in.sleepers()+i]
		all.Go(func() {
			for m, ok := next(); ok; m, ok = next() {
				tally.Value(&m)
			}
		})
	}
	all.Wait()
}

// Close waits until all is done.
func (*directInstance) Close() error { return nil }
