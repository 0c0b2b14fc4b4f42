//go:build race

package bustest_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// TestMuchThatIsDueAtOnceDoesNotCrashTheRaceDetector needs two processors to fail, and then ends the
// process, as timers that were due at once did before Go 1.27 (go.dev/issue/78156).
func TestMuchThatIsDueAtOnceDoesNotCrashTheRaceDetector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const buses, rounds, atOnce = 8, 600, 8
		var all sync.WaitGroup
		for range buses {
			b := bustest.New(t, bus.Config{})
			s := bustest.Stage(t, b, "work", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
			bustest.Start(t, b)
			defer func() { require.EqualValues(t, rounds*atOnce, bustest.Drain(t, b).Stats.Completed) }()
			all.Go(func() {
				for range rounds {
					for range atOnce {
						if _, err := s.PublishAfter(t.Context(), time.Millisecond, &bus.Envelope{}); err != nil {
							t.Error(err)
						}
					}
					time.Sleep(time.Millisecond)
				}
			})
		}
		all.Wait()
	})
}
