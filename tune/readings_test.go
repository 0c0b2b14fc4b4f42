package tune_test

import (
	"encoding/json"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

// The statistics are read a hundred times a second at most, however many ask, and again
// once something was changed through the API.
func TestReadingsAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		one := func(name string) api.Stage {
			var out api.StageDetail
			require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/stages/"+name, "").Body.Bytes(), &out))
			return out.Stage
		}
		all := func() (out api.Stages) {
			require.NoError(t, json.Unmarshal(do(a, "GET", "/v1/stages", "").Body.Bytes(), &out))
			return out
		}
		s, _ := b.Lookup("parse")
		first := all()
		require.Zero(t, first.Stages[0].Accepted)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		var asking sync.WaitGroup
		for range 1000 {
			asking.Go(func() { _ = all() })
		}
		asking.Wait()
		require.Equal(t, first, all(), "no new reading")
		require.Zero(t, one("parse").Accepted)

		time.Sleep(11 * time.Millisecond)
		require.EqualValues(t, 1, all().Stages[0].Accepted)
		require.EqualValues(t, 1, one("parse").Accepted)

		require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("ann", `{"capacity":500}`, "")).Code)
		require.Equal(t, 500, all().Stages[0].Capacity, "who has the answer sees the change")
		_, err := b.Stage("new", bus.StageConfig{Capacity: 3})
		require.NoError(t, err)
		require.Equal(t, 3, one("new").Capacity, "it is newer than the last reading")
	})
}

// An autoscaler polls these. A reading of all stages shows by its memory, 19 KB for each.
func TestWhoAsksForOneStageHasNoOtherRead(t *testing.T) {
	for _, path := range []string{"/v1/stages/parse", "/v1/stages/parse/advice"} {
		synctest.Test(t, func(t *testing.T) {
			b := newBus(t)
			a := newAPI(t, b, tune.Options{})
			for i := range 500 {
				_, err := b.Stage("s"+strconv.Itoa(i), bus.StageConfig{})
				require.NoError(t, err)
			}
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			require.Equal(t, 200, do(a, "GET", path, "").Code)
			runtime.ReadMemStats(&after)
			require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(2<<20), path)
		})
	}
}

func TestTheReadingOfOneStageIsShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		one := func() api.Stage { return fetch[api.StageDetail](t, a, "/v1/stages/parse").Stage }
		s, _ := b.Lookup("parse")
		require.Zero(t, one().Accepted)
		require.NoError(t, s.TryPublish(&bus.Envelope{}))
		require.Zero(t, one().Accepted, "no new reading")
		time.Sleep(11 * time.Millisecond)
		require.EqualValues(t, 1, one().Accepted)
		require.Equal(t, 200, do(a, "PATCH", "/v1/stages/parse", write("ann", `{"capacity":500}`, "")).Code)
		require.Equal(t, 500, one().Capacity, "who has the answer sees the change")
	})
}

func TestCountersDoNotGoBackFromTheListToOneStage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		s, _ := b.Lookup("parse")
		for range 30 {
			before := fetch[api.StageDetail](t, a, "/v1/stages/parse").Stage.Accepted
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
			time.Sleep(3 * time.Millisecond)
			listed := fetch[api.Stages](t, a, "/v1/stages").Stages[0].Accepted
			require.GreaterOrEqual(t, listed, before)
			require.GreaterOrEqual(t, fetch[api.StageDetail](t, a, "/v1/stages/parse").Stage.Accepted, listed)
			time.Sleep(3 * time.Millisecond)
		}
		bustest.RequireBalanced(t, b)
	})
}
