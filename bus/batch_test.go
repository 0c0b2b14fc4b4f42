package bus_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/retry"
)

// waitingBatch is a batch of 20 envelopes, numbered, whose publish has filled a
// stage for 8 and waits for more room.
type waitingBatch struct {
	gate     *bustest.Gate
	stage    *bus.Stage
	batch    *bus.Batch
	cancel   context.CancelCauseFunc
	handled  []int
	accepted int
	err      error
	done     bool
}

func publishMore(t *testing.T, b *bus.Bus) *waitingBatch {
	w := &waitingBatch{gate: bustest.NewGate()}
	w.stage = bustest.Stage(t, b, "s", bus.StageConfig{Capacity: 8}, w.gate.Handler(
		func(_ context.Context, e *bus.Envelope) error {
			n, _ := e.Payload.(int)
			w.handled = append(w.handled, n)
			return nil
		}))
	bustest.Start(t, b)
	ctx, cancel := context.WithCancelCause(t.Context())
	w.cancel = cancel
	p := w.stage.Producer()
	t.Cleanup(p.Close)
	w.batch = p.Begin(20)
	for i := range 20 {
		w.batch.Next().Payload = i
	}
	go func() {
		w.accepted, w.err = w.batch.Publish(ctx)
		w.done = true
	}()
	settle() // a publisher may wait for two milliseconds beside a free place
	require.False(t, w.done)
	st := readStage(w.stage)
	require.Equal(t, 1, st.Waiters, "it waits as one")
	require.Equal(t, 1, st.InFlight)
	require.Equal(t, 8, st.Depth, "with all places in use")
	return w
}

func TestBatchWaitsForRoom(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		w := publishMore(t, b)
		late := make(chan error, 1)
		go func() { late <- w.stage.Publish(t.Context(), &bus.Envelope{Payload: 20}) }()
		synctest.Wait()
		w.gate.Open()
		settle()
		require.True(t, w.done)
		require.NoError(t, w.err)
		require.Equal(t, 20, w.accepted)
		require.Nil(t, w.batch.Errs())
		require.NoError(t, <-late)
		own := slices.DeleteFunc(w.handled, func(n int) bool { return n == 20 }) // lanes and the queue take turns
		want := make([]int, 20)
		for i := range want {
			want[i] = i
		}
		require.Equal(t, want, own)
	})
}

func TestBatchStopsWaiting(t *testing.T) {
	cause := errors.New("no longer wanted")
	for _, c := range []struct {
		name        string
		end         func(t *testing.T, b *bus.Bus, w *waitingBatch)
		first, rest []error
	}{
		{
			"context", func(_ *testing.T, _ *bus.Bus, w *waitingBatch) { w.cancel(cause) },
			[]error{bus.ErrFull, context.Canceled, cause},
			[]error{context.Canceled, cause},
		},
		{
			"policy", func(t *testing.T, _ *bus.Bus, w *waitingBatch) {
				require.NoError(t, w.stage.Tune(func(c *bus.StageConfig) { c.Full = bus.Reject }))
			},
			[]error{bus.ErrFull},
			[]error{bus.ErrFull},
		},
		{
			"shutdown", func(t *testing.T, b *bus.Bus, w *waitingBatch) {
				go func() { _, _ = b.Shutdown(t.Context()) }()
			},
			[]error{bus.ErrClosed},
			[]error{bus.ErrClosed},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
				w := publishMore(t, b)
				c.end(t, b, w)
				synctest.Wait()
				require.True(t, w.done)
				require.Equal(t, 9, w.accepted)
				errs := w.batch.Errs()
				require.Len(t, errs, 20)
				for i, err := range errs {
					want := c.rest
					if i < 9 {
						require.NoError(t, err)
						continue
					} else if i == 9 {
						want = c.first
						require.Equal(t, err, w.err)
					}
					require.ErrorIs(t, err, bus.ErrRejected)
					for _, target := range want {
						require.ErrorIs(t, err, target, "envelope %d", i)
					}
				}
				w.gate.Open()
				settle()
				require.Equal(t, []int{0, 1, 2, 3, 4, 5, 6, 7, 8}, w.handled)
			})
		})
	}
}

// Who waits for room goes on waiting for a credit, and the other way round.
func TestBatchWaitsOnWithCredit(t *testing.T) {
	for _, then := range []bus.FullPolicy{bus.Credit, bus.Block} {
		bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
			w := publishMore(t, b)
			require.NoError(t, w.stage.Tune(func(c *bus.StageConfig) { c.Full = bus.Credit }))
			require.NoError(t, w.stage.Tune(func(c *bus.StageConfig) { c.Full = then }))
			synctest.Wait()
			require.False(t, w.done)
			require.Equal(t, 1, readStage(w.stage).Waiters, "still as one")
			w.gate.Open()
			settle()
			require.True(t, w.done)
			require.NoError(t, w.err)
			require.Equal(t, 20, w.accepted)
			require.Len(t, w.handled, 20)
			require.True(t, slices.IsSorted(w.handled))
		})
	}
}

// Batches of several producers share the credits, and none takes more than the
// window has.
func TestBatchesShareCredits(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		var by [3]int
		most := 0
		var s *bus.Stage
		s = bustest.Stage(t, b, "s", credit(16), func(_ context.Context, e *bus.Envelope) error {
			time.Sleep(time.Millisecond)
			c := checkCredit(t, s)
			most = max(most, c.Used+c.InHand)
			i, _ := e.Payload.(int)
			by[i]++
			return nil
		})
		bustest.Start(t, b)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for i := range by {
			wg.Go(func() {
				p := s.Producer()
				defer p.Close()
				for ctx.Err() == nil {
					batch := p.Begin(50)
					for e := batch.Next(); e != nil; e = batch.Next() {
						e.Payload = i
					}
					accepted, err := batch.Publish(ctx)
					if err == nil && accepted != 50 {
						t.Errorf("%d of 50 accepted, but no error", accepted)
					}
				}
			})
		}
		time.Sleep(3 * time.Second)
		cancel()
		wg.Wait()
		synctest.Wait() // a call ends at this very instant, and counts
		require.LessOrEqual(t, most, 16)
		require.GreaterOrEqual(t, by[0]+by[1]+by[2], 2990)
		require.InDelta(t, by[0], by[1], 100)
		require.InDelta(t, by[1], by[2], 100)
	})
}

// The time for which a batch has waited for room is none that its envelopes have spent in the stage.
func TestBatchEntersWhenItGetsRoom(t *testing.T) {
	for _, shards := range []int{0, 2} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			var ends endLog
			c := bus.StageConfig{Capacity: 1, Retry: retry.Policy{MaxAttempts: 2, MaxElapsed: time.Second}}
			s := bustest.Stage(t, b, "s", c, func(_ context.Context, e *bus.Envelope) error {
				if e.OnDone != nil && e.Attempt() == 1 {
					return errors.New("once")
				}
				return nil
			})
			s.Suspend(bus.Hold{})
			bustest.Start(t, b)
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			p := s.Producer()
			defer p.Close()
			batch := p.Begin(20)
			for e := batch.Next(); e != nil; e = batch.Next() {
				e.OnDone = ends.done
			}
			go func() { _, _ = batch.Publish(t.Context()) }()
			time.Sleep(time.Minute)
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Capacity = 1000 }))
			synctest.Wait()
			s.Resume("")
			time.Sleep(time.Minute)
			require.Equal(t, 20, ends.count(bus.Completed))
		})
	}
}

func TestBatchFromInsideWaitsOneHopTimeout(t *testing.T) {
	ways := map[string]func(context.Context, *bus.Stage) (int, error){
		"slice": func(ctx context.Context, s *bus.Stage) (int, error) {
			return s.PublishBatch(ctx, make([]bus.Envelope, 20), nil)
		},
		"in place": func(ctx context.Context, s *bus.Stage) (int, error) {
			p := s.Producer()
			defer p.Close()
			batch := p.Begin(20)
			for range 20 {
				batch.Next()
			}
			return batch.Publish(ctx)
		},
	}
	for name, publish := range ways {
		for _, shards := range []int{0, 2} {
			for _, policy := range []bus.FullPolicy{bus.Block, bus.Credit} {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					c := bus.StageConfig{Capacity: 4, Full: policy, HopTimeout: time.Second}
					full := bustest.Stage(t, b, "full", c, acknowledge)
					s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
						_, err := publish(ctx, full)
						return err
					})
					full.Suspend(bus.Hold{For: time.Minute})
					bustest.Start(t, b)
					began := time.Now()
					r, _ := s.Call(t.Context(), &bus.Envelope{})
					require.ErrorIs(t, r.Err, bus.ErrRejected)
					require.Equal(t, time.Second, time.Since(began).Round(time.Millisecond), name)
				})
			}
		}
	}
}

func TestAnEmptyBatchHasNoVerdicts(t *testing.T) {
	for _, shards := range []int{0, 4} {
		bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
			p := bustest.Stage(t, b, "s", bus.StageConfig{}, nil).Producer()
			defer p.Close()
			batch := p.Begin(1)
			batch.Next()
			_, err := batch.Publish(t.Context())
			require.ErrorIs(t, err, bus.ErrNotStarted)
			_, err = batch.Publish(t.Context())
			require.NoError(t, err)
			require.Nil(t, batch.Errs())
		})
	}
}

func TestBeginDiscardsTheBatchFromBeforeAReshard(t *testing.T) {
	bustest.Run(t, bus.Config{Shards: 4}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
		bustest.Start(t, b)
		p := s.Producer()
		defer p.Close()
		earlier := p.Begin(1)
		earlier.Next()
		require.NoError(t, b.Tune(func(c *bus.Config) { c.Shards = 1 }))
		p.Begin(1)
		require.Zero(t, must(earlier.Publish(t.Context())))
	})
}
