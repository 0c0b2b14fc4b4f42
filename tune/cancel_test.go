package tune_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func TestACancelIsDoneAsAskedOrNotAtAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBus(t)
		a := newAPI(t, b, tune.Options{})
		s, _ := b.Lookup("parse")
		require.NoError(t, s.Handle(func(ctx context.Context, _ *bus.Envelope) error { <-ctx.Done(); return ctx.Err() }))
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{}))
		synctest.Wait()
		const signed = "?actor=ann&reason=hangs"
		id := fetch[api.Flights](t, a, "/v1/stages/parse/inflight").InFlight[0].ID
		path := "/v1/stages/parse/inflight/" + id
		for _, c := range [][2]string{ // query and body
			{""}, {"?actor=ann"}, {signed + "&dry_run=true"}, {signed + "&dry_run=true;"}, {signed + "&actor=bob"}, {signed, `{"dry_run":true}`},
		} {
			problemOf(t, do(a, "DELETE", path+c[0], c[1]), 400, api.Invalid)
		}
		for _, other := range []string{path + "0", path + "x", "/v1/stages/other/inflight/" + id} {
			problemOf(t, do(a, "DELETE", other+signed, ""), 404, api.NotFound)
		}
		synctest.Wait()
		require.Len(t, s.InFlight(), 1)
		require.Equal(t, 200, do(a, "DELETE", path+signed, "").Code)
		synctest.Wait()
		require.Empty(t, s.InFlight())
		require.Equal(t, []string{"ann cancel stages/parse/inflight/" + id + ": hangs"}, story(t, a))
	})
}
