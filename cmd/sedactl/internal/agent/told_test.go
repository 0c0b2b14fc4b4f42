package agent

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

// Both names default to the user's, and a new policy is tried beside the one in force.
func TestADryRunIsNoTwin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPlant(t, 4, busyFor(service))
		dry := p.agent("agent", Stage{OfferedLoad: 0.8, Min: 20, Max: 20})
		dry.DryRun = true
		defer dry.Client.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second)
		defer cancel()
		var both sync.WaitGroup
		both.Go(func() { assert.NoError(t, dry.Run(ctx)) })
		time.Sleep(time.Second)
		p.run(p.agent("agent", Stage{OfferedLoad: 0.8, Min: 10, Max: 10}), 12*time.Second, constant(1))
		both.Wait()
		assert.Equal(t, 10, p.stage.Config().Concurrency)
	})
}
