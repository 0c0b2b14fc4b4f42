package bus_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// A program closes its journal when Close has returned. If the last record of a refused publish were its
// accept, a restore would deliver it, although its publisher has sent it elsewhere.
func TestCloseWaitsForTheRefusalOfAPublishInTheJournal(t *testing.T) {
	const flush = time.Millisecond
	for _, shards := range []int{0, 2} {
		for _, n := range []int{1, 8} {
			t.Run(fmt.Sprint(shards, " shards, ", n), func(t *testing.T) {
				var refusals atomic.Int64
				disk := journalFunc(func(entries []bus.Entry) error {
					if time.Sleep(flush); entries[0].Op == bus.OpRefuse {
						refusals.Add(int64(len(entries)))
					}
					return nil
				})
				bustest.Run(t, bus.Config{Shards: shards, Journal: &disk}, func(t *testing.T, b *bus.Bus) {
					s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
					bustest.Start(t, b)
					late := make(chan error, 1)
					go func() {
						_, err := s.PublishBatch(t.Context(), make([]bus.Envelope, n), nil)
						late <- err
					}()
					synctest.Wait()
					began := time.Now()
					err := b.Close()
					recorded, took := refusals.Load(), time.Since(began)
					require.ErrorIs(t, <-late, bus.ErrClosed)
					require.EqualValues(t, n, recorded)
					require.NoError(t, err)
					require.LessOrEqual(t, took, time.Duration(1+n)*flush)
					bustest.RequireBalanced(t, b)
				})
			})
		}
	}
}

// One call for each refusal would take longer than Close waits, although the journal is healthy.
func TestCloseWaitsForAllRefusalsOfALargeBatch(t *testing.T) {
	const n, flush = 64, 50 * time.Millisecond
	for _, shards := range []int{0, 2} {
		var refusals atomic.Int64
		disk := journalFunc(func(entries []bus.Entry) error {
			if time.Sleep(flush); entries[0].Op == bus.OpRefuse {
				refusals.Add(int64(len(entries)))
			}
			return nil
		})
		bustest.Run(t, bus.Config{Shards: shards, Journal: &disk}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, ack)
			bustest.Start(t, b)
			late := make(chan error, 1)
			go func() {
				_, err := s.PublishBatch(t.Context(), make([]bus.Envelope, n), nil)
				late <- err
			}()
			synctest.Wait()
			err := b.Close()
			recorded := refusals.Load()
			require.ErrorIs(t, <-late, bus.ErrClosed)
			require.EqualValues(t, n, recorded)
			require.NoError(t, err)
			bustest.RequireBalanced(t, b)
		})
	}
}
