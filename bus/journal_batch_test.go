package bus_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// batchRig is a stage ordered by key whose journal takes a millisecond for each call with accepts.
type batchRig struct {
	*bus.Stage

	t        *testing.T
	bus      *bus.Bus
	log      logbook
	byHandle bool
	es       []bus.Envelope

	mu      sync.Mutex
	handled map[string][]int
}

func (r *batchRig) Append(entries []bus.Entry) error {
	if entries[0].Op == bus.OpAccept {
		time.Sleep(time.Millisecond)
	}
	return r.log.Append(entries)
}

func (r *batchRig) handle(_ context.Context, e *bus.Envelope) error {
	r.log.mu.Lock()
	assert.Equal(r.t, []bus.Op{bus.OpAccept}, r.log.byID[e.ID()], "it is recorded first, with its id")
	r.log.mu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	n, _ := e.Payload.(int)
	r.handled[e.Key] = append(r.handled[e.Key], n)
	return nil
}

// publish publishes es as one batch.
func (r *batchRig) publish() (accepted int, verdicts []error) {
	verdicts = make([]error, len(r.es))
	if !r.byHandle {
		accepted, _ = r.PublishBatch(r.t.Context(), r.es, verdicts)
		return accepted, verdicts
	}
	p := r.Producer()
	defer p.Close()
	batch := p.Begin(len(r.es))
	for i := range r.es {
		*batch.Next() = r.es[i]
	}
	accepted, _ = batch.Publish(r.t.Context())
	copy(verdicts, batch.Errs())
	return accepted, verdicts
}

// requireHandled drains the bus.
func (r *batchRig) requireHandled(want int) {
	r.t.Helper()
	bustest.Drain(r.t, r.bus)
	require.Len(r.t, r.log.byID, want)
	for _, ofKey := range r.handled {
		require.IsIncreasing(r.t, ofKey)
		want -= len(ofKey)
	}
	require.Zero(r.t, want)
}

func onBatchRigs(t *testing.T, capacity int, f func(*testing.T, *batchRig)) {
	t.Helper()
	for i := range 8 {
		r := &batchRig{byHandle: i&1 != 0, handled: map[string][]int{}}
		shards, full := i&4, []bus.FullPolicy{bus.Block, bus.Credit}[i>>1&1]
		for n := range 64 {
			r.es = append(r.es, bus.Envelope{Payload: n, Key: strconv.Itoa(n % 7)})
		}
		t.Run(fmt.Sprint(shards, full, r.byHandle), func(t *testing.T) {
			bustest.Run(t, bus.Config{Shards: shards, Journal: r}, func(t *testing.T, b *bus.Bus) {
				c := bus.StageConfig{Capacity: capacity, Order: bus.ByKey, Full: full, Accepts: bus.TypeOf[int]()}
				if full == bus.Credit {
					c.Credit.Window = capacity
				}
				r.t, r.bus, r.Stage = t, b, bustest.Stage(t, b, "s", c, r.handle)
				bustest.Start(t, b)
				f(t, r)
			})
		})
	}
}

func TestABatchWaitsForTheJournalOnce(t *testing.T) {
	onBatchRigs(t, 1024, func(t *testing.T, r *batchRig) {
		began := time.Now()
		r.publish()
		require.Equal(t, time.Millisecond, time.Since(began))
		r.requireHandled(64)
	})
}

func TestAJournaledBatchMayExceedTheCapacity(t *testing.T) {
	onBatchRigs(t, 5, func(_ *testing.T, r *batchRig) {
		r.publish()
		r.requireHandled(64)
	})
}

func TestEachOfAJournaledBatchIsChecked(t *testing.T) {
	onBatchRigs(t, 1024, func(t *testing.T, r *batchRig) {
		r.es[3].Payload, r.es[20].Slip = "text", bus.Via("")
		r.es[40].SetDeadline(time.Now().Add(-time.Second))
		accepted, verdicts := r.publish()
		require.Equal(t, 61, accepted)
		require.ErrorIs(t, verdicts[3], bus.ErrType)
		require.ErrorIs(t, verdicts[20], bus.ErrInvalid)
		require.ErrorIs(t, verdicts[40], bus.ErrExpired)
		r.requireHandled(61)
	})
}

func TestABatchThatTheJournalRefusesKeepsNoPlace(t *testing.T) {
	onBatchRigs(t, 64, func(t *testing.T, r *batchRig) {
		r.log.failWith(func(bus.Op) error { return errors.New("disk full") })
		accepted, verdicts := r.publish()
		require.Zero(t, accepted)
		for _, err := range verdicts {
			require.ErrorIs(t, err, bus.ErrStore)
		}
		r.log.failWith(nil)
		r.publish()
		r.requireHandled(64)
	})
}

func TestAJournaledBatchKeepsItsOrderThroughAMove(t *testing.T) {
	onBatchRigs(t, 1024, func(t *testing.T, r *batchRig) {
		time.AfterFunc(time.Millisecond/2, func() {
			assert.NoError(t, r.bus.Tune(func(c *bus.Config) { c.Shards = c.Shards * 3 / 4 }))
		})
		r.publish()
		r.requireHandled(64)
	})
}

func TestTheJournalHearsOfABatchThatCameTooLate(t *testing.T) {
	onBatchRigs(t, 1024, func(t *testing.T, r *batchRig) {
		time.AfterFunc(time.Millisecond/2, func() { _ = r.bus.Close() })
		accepted, verdicts := r.publish()
		require.Zero(t, accepted)
		require.ErrorIs(t, verdicts[63], bus.ErrClosed)
		require.NotEmpty(t, r.log.byID)
		for _, ops := range r.log.byID {
			require.Equal(t, []bus.Op{bus.OpAccept, bus.OpRefuse}, ops)
		}
		bustest.RequireBalanced(t, r.bus)
	})
}

// Claims grow and shrink here, on the way that is for those of one envelope.
func TestAClaimSharesItsWaitForTheJournal(t *testing.T) {
	const n, flush = 3000, 300 * time.Microsecond
	disk := journalFunc(func([]bus.Entry) error { time.Sleep(flush); return nil })
	for i, c := range []bus.StageConfig{{}, {Concurrency: 2}, {Order: bus.InOrder}, {Order: bus.ByKey}, {Order: bus.ByKey, Concurrency: 2}} {
		for _, shards := range []int{0, 2} {
			t.Run(fmt.Sprint(i, shards), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards, Journal: &disk}, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", c, func(context.Context, *bus.Envelope) error { time.Sleep(time.Microsecond); return nil })
					bustest.Start(t, b)
					es := make([]bus.Envelope, n)
					for k := range es {
						es[k].Key = strconv.Itoa(k)
					}
					began := time.Now()
					_, err := s.PublishBatch(t.Context(), es, nil)
					require.NoError(t, err)
					bustest.Drain(t, b)
					require.Less(t, time.Since(began), n*flush/4, "half of what two handlers take with a call for each")
				})
			})
		}
	}
}

func TestKeysKeepTheirHandlersBesideASlowJournal(t *testing.T) {
	const handlers, rounds, flush, service = 256, 4, time.Millisecond, 200 * time.Microsecond
	disk := journalFunc(func([]bus.Entry) error { time.Sleep(flush); return nil })
	bustest.Run(t, bus.Config{Journal: &disk}, func(t *testing.T, b *bus.Bus) {
		s := newSleeper(t, b, "s", bus.StageConfig{Order: bus.ByKey, Concurrency: handlers}, service)
		bustest.Start(t, b)
		for range 2 { // the second begins with no key held
			s.Suspend(bus.Hold{})
			for k := range rounds * handlers {
				require.NoError(t, s.TryPublish(&bus.Envelope{Key: strconv.Itoa(k)}))
			}
			s.Resume("")
			time.Sleep(rounds*(service+flush) + 1)
			require.Zero(t, bustest.RequireBalanced(t, b).Pending)
		}
	})
}

func TestAJournaledBatchLeavesPlacesToOthersWithDropOldest(t *testing.T) {
	bustest.Run(t, bus.Config{Journal: &batchRig{}}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 8, Full: bus.DropOldest}, ack)
		bustest.Start(t, b)
		time.AfterFunc(time.Millisecond/2, func() { assert.NoError(t, s.TryPublish(&bus.Envelope{})) })
		_, err := s.PublishBatch(t.Context(), make([]bus.Envelope, 64), nil)
		require.NoError(t, err)
		bustest.Drain(t, b)
	})
}

// stalledJournal takes a tenth of a second over an accept, and a minute over its refusal.
type stalledJournal struct{}

func (*stalledJournal) Append(entries []bus.Entry) error {
	time.Sleep(map[bus.Op]time.Duration{bus.OpAccept: time.Second / 10, bus.OpRefuse: time.Minute}[entries[0].Op])
	return nil
}

// Who is told that all is well closes the journal, whose last word on a refused publish would be its accept.
func TestCloseSaysThatARefusalIsNotRecorded(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards, Journal: &stalledJournal{}}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
			bustest.Start(t, b)
			require.NoError(t, s.TryPublish(&bus.Envelope{OnDone: func(bus.Result) { time.Sleep(time.Second / 2) }})) // Close waits for it
			late := make(chan error, 1)
			go func() { late <- s.TryPublish(&bus.Envelope{}) }()
			synctest.Wait()
			err := b.Close()
			require.ErrorIs(t, <-late, bus.ErrClosed)
			require.ErrorIs(t, err, bus.ErrNotDrained)
			require.ErrorContains(t, err, "1 publishes in a journal that has not returned")
		})
	}
}

func TestAnAcceptShowsNothingOfEarlierDeliveries(t *testing.T) {
	var accepts []string
	journal := journalFunc(func(entries []bus.Entry) error {
		for _, e := range entries {
			if e.Op == bus.OpAccept {
				accepts = append(accepts, fmt.Sprint(e.Stage, " ", e.Envelope.Attempt(), " ", e.Envelope.Redelivered()))
			}
		}
		return nil
	})
	bustest.Run(t, bus.Config{Journal: &journal}, func(t *testing.T, b *bus.Bus) {
		var kept bus.Envelope
		first := bustest.Stage(t, b, "first", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
			if kept = e.Clone(); !e.Redelivered() {
				return errFails
			}
			return nil
		})
		s, none := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge), bustest.Stage(t, b, "none", bus.StageConfig{}, nil)
		bustest.Start(t, b)
		letter(t, first, bus.Envelope{})
		_, err := b.Letters().Redrive(t.Context(), bus.RedriveOptions{})
		require.NoError(t, err)
		synctest.Wait()
		require.NoError(t, s.TryPublish(&kept))
		_, err = s.PublishBatch(t.Context(), []bus.Envelope{kept, kept}, nil)
		require.NoError(t, err)
		require.NoError(t, none.TryPublish(&kept))
		require.Equal(t, []string{"first 0 false", "first 0 true", "s 0 false", "s 0 false", "s 0 false", "none 0 false"}, accepts)
		require.True(t, kept.Redelivered(), "the publisher's own is as it was")
	})
}
