package rival_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bench/internal/load"
	"github.com/sedabus/seda/bench/internal/rival"
)

func TestRivalsLoseNothing(t *testing.T) {
	for _, sys := range append(rival.Systems(), rival.Direct()) {
		for _, spec := range load.All() {
			t.Run(sys.Name+"/"+spec.Name, func(t *testing.T) {
				if spec.Work == load.Sleep {
					spec.Work = load.Noop
				}
				err := load.RunCount(sys, spec, 2_003, nil, nil)
				if !spec.Bare() || (spec.Rekey && sys.Name == "chan-b32") {
					require.ErrorIs(t, err, load.ErrUnsupported)
					return
				}
				require.NoError(t, err)
			})
		}
	}
}

func TestBatchesRefuseSleepingHandlers(t *testing.T) {
	spec, err := load.Lookup("w6")
	require.NoError(t, err)
	for _, sys := range rival.Systems() {
		if sys.Name == "chan-b32" {
			require.ErrorIs(t, load.RunCount(sys, spec, 1, nil, nil), load.ErrUnsupported)
		}
	}
}

// A rival that went round once, or worked at its last stage alone, would be compared with a bus that does 24 times as much.
func TestRivalsRefuseWhatTheyWouldDoOnlyAPartOf(t *testing.T) {
	for _, sys := range append(rival.Systems(), rival.Direct()) {
		for name, want := range map[string]error{"L24": nil, "L24s": load.ErrUnsupported, "R3": load.ErrUnsupported, "R8s": load.ErrUnsupported} {
			spec, err := load.Lookup(name)
			require.NoError(t, err)
			require.ErrorIs(t, load.RunCount(sys, spec, 1, nil, nil), want, "%s in %s", sys.Name, name)
		}
	}
}
