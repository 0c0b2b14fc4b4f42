package main

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
)

// A handler has sent them to an empty name. The API refuses that as a filter.
func TestLettersWithoutAStageArePurgedAsAKind(t *testing.T) {
	b := bustest.New(t, bus.Config{})
	s := bustest.Stage(t, b, "route", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error {
		e.Slip = bus.Via(e.Key)
		return nil
	})
	bustest.Start(t, b)
	for _, to := range []string{"", "", "gone"} {
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: to}))
	}
	_, err := b.Shutdown(t.Context())
	require.NoError(t, err)
	p := openPage(t, serveUI(t, b, tune.Options{Open: true}))
	p.press("Dead letters")
	p.press("Purge these")
	p.confirm("ann")
	p.shows("2 letters purged.")
	require.Len(t, b.Letters().List(bus.LetterFilter{Stage: "gone"}), 1)
	bustest.RequireBalanced(t, b)
}
