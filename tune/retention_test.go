package tune_test

import (
	"context"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/internal/memtest"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func TestAnAPIThatNobodyHasIsCollectedWithoutClose(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		a, err := tune.New(b, tune.Options{})
		require.NoError(t, err)
		runtime.GC()
		time.Sleep(11 * time.Second)
		require.Len(t, recent(t, a, "/v1/recent").Points, 2, "it records for as long as somebody has it")
		dropped := weak.Make(a)
		time.Sleep(time.Minute)
		runtime.GC()
		runtime.GC()
		require.True(t, dropped.Value() == nil, "and with it its bus") //nolint:testifylint // Nil would print all of it
		time.Sleep(time.Minute)
	})
}

// Each write looks at all holds whose end is watched.
func TestHoldsThatTheProgramHasLiftedDoNotPileUp(t *testing.T) {
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		pause := func(actor, how string) {
			require.Equal(t, 200, do(a, "POST", "/v1/bus/pause", `{"actor":"`+actor+`","reason":"night",`+how+`}`).Code)
		}
		pause("ann", `"for":"1m"`)
		for i := range 200 {
			actor := "job" + strconv.Itoa(i)
			pause(actor, []string{`"for":"1000h"`, `"lease":"24h","on_expiry":"keep"`}[i%2])
			require.True(t, b.Resume(actor))
		}
		require.LessOrEqual(t, a.WatchedHolds(), 2, "that of ann, and the last")
		time.Sleep(2 * time.Minute)
		require.EqualValues(t, 1, a.Expiries())
	})
}

// An id may have any number of zeros in front, and what is read from a query is part of the whole request line.
func TestTheHistoryKeepsNoPaddingOfARequest(t *testing.T) {
	const writes = 50
	zeros := strings.Repeat("0", 60_000)
	bustest.Run(t, bus.Config{}, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(ctx context.Context, _ *bus.Envelope) error {
			<-ctx.Done()
			return ctx.Err()
		})
		bustest.Start(t, b)
		a := newAPI(t, b, tune.Options{})
		defer a.Close()
		var want []string
		before := memtest.Live()
		for range writes {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
			synctest.Wait()
			id := strconv.FormatUint(s.InFlight()[0].ID, 10)
			require.Equal(t, 200, do(a, "DELETE", "/v1/stages/s/inflight/"+zeros+id+"?actor=ann&reason=hangs", "").Code)
			synctest.Wait()
			require.Equal(t, 200, do(a, "POST", "/v1/letters/purge", `{"actor":"ann","reason":"old","id":"`+zeros+id+`"}`).Code)
			want = append(want, "stages/s/inflight/"+id, "letters/"+id)
		}
		require.Less(t, memtest.Live()-before, int64(writes*len(zeros)/4))
		entries := fetch[api.History](t, a, "/v1/history?limit=100").Entries
		require.Len(t, entries, len(want))
		for i := range entries {
			require.Equal(t, want[i], entries[i].Resource)
		}
		bustest.Drain(t, b)
	})
}
