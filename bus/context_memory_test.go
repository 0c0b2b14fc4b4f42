package bus_test

import (
	"context"
	"runtime"
	"testing"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// Each round puts something into its context, as a tracer or a middleware does.
func TestPassingOnMetaValuesKeepsNoEarlierRound(t *testing.T) {
	const rounds = 100
	type key struct{}
	for _, ofContext := range []bool{false, true} {
		inBothModes(t, func(t *testing.T, b *bus.Bus) {
			var own []weak.Pointer[[64]byte]
			last := make(chan *bus.Meta, 1)
			s := bustest.Stage(t, b, "s", bus.StageConfig{Concurrency: 1}, func(ctx context.Context, e *bus.Envelope) error {
				v := new([64]byte)
				own = append(own, weak.Make(v))
				ctx = context.WithValue(ctx, key{}, v)
				next := &bus.Meta{Values: e.Meta.Values}
				if ofContext {
					next.Values = ctx.Value
				}
				if len(own) == rounds {
					last <- next
					return nil
				}
				return b.Publish(ctx, "s", &bus.Envelope{Meta: next})
			})
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Meta: &bus.Meta{Values: t.Context().Value}}))
			m := <-last
			runtime.GC()
			require.Equal(t, ofContext, own[0].Value() != nil)
			runtime.KeepAlive(m)
			bustest.Drain(t, b)
		})
	}
}
