package bus_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Were a batch to take free credits instead, the acquired ones would pile up until an Acquire has to wait for their lease.
func TestABatchSpendsTheCreditsThatWereAcquiredForIt(t *testing.T) {
	const size = 8
	for name, key := range map[string]func(batch, i int) string{
		"no key":        func(int, int) string { return "" },
		"a key a batch": func(batch, _ int) string { return strconv.Itoa(batch) },
		"a key each":    func(batch, i int) string { return strconv.Itoa(batch*size + i) },
		"now and then":  func(batch, _ int) string { return []string{strconv.Itoa(batch), "", ""}[batch%3] },
	} {
		for _, shards := range []int{0, 2, 8} {
			t.Run(fmt.Sprint(name, " on ", shards), func(t *testing.T) {
				bustest.Run(t, bus.Config{Shards: shards}, func(t *testing.T, b *bus.Bus) {
					c := bus.StageConfig{Full: bus.Credit, Credit: bus.CreditConfig{Window: 8 * size, Lease: time.Hour}}
					s := bustest.Stage(t, b, "s", c, ack)
					bustest.Start(t, b)
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					defer cancel()
					p := s.Producer()
					defer p.Close()
					for n := range 60 {
						require.NoError(t, p.Acquire(ctx, size))
						batch := p.Begin(size)
						for i := range size {
							batch.Next().Key = key(n, i)
						}
						_, err := batch.Publish(ctx)
						require.NoError(t, err)
						require.Zero(t, p.Credits(), "after batch %d", n)
						synctest.Wait()
					}
				})
			})
		}
	}
}
