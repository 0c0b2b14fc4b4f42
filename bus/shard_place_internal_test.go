package bus

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/layout"
)

func TestTenantsAreWhatALookAtAllStagesFinds(t *testing.T) {
	b, err := New(Config{Shards: 4})
	require.NoError(t, err)
	r := rand.New(rand.NewPCG(1, 1))
	for i := range 100 {
		s, err := b.Stage(strconv.Itoa(i), StageConfig{Concurrency: r.IntN(6), Blocking: i%5 == 4})
		require.NoError(t, err)
		switch n := 1 + r.IntN(8); i % 3 {
		case 1:
			require.NoError(t, s.Tune(func(c *StageConfig) { c.Concurrency = n }))
		case 2:
			require.NoError(t, b.Tune(func(c *Config) { c.Shards = n }))
		}
		want := make([]int, b.Shards())
		for _, o := range b.named() {
			for k := range want {
				if p := o.place.Load(); p.loops && p.rank(k) < p.homes {
					want[k]++
				}
			}
		}
		require.Equal(t, map[*layout.Layout][]int{b.layout.Load(): want}, b.tenants.of)
	}
	require.NoError(t, b.Close())
}
