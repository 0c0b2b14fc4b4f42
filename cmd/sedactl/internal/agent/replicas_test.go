package agent

import (
	"context"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

// balance leads each request of p's agents to p or q, by chance.
func (p *plant) balance(q *plant) {
	chance := rand.New(rand.NewPCG(3, 4))
	p.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.telling.Lock()
		to := []*plant{p, q}[chance.IntN(2)]
		p.telling.Unlock()
		to.api.ServeHTTP(w, r)
	})
}

// All that one replica has ever done more than the other would seem to have come between two looks.
func TestTheCountsOfTwoReplicasAreNoLoad(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, q := newPlant(t, 4, busyFor(time.Second)), newPlant(t, 4, busyFor(time.Second))
		for range 400 {
			require.NoError(t, p.stage.TryPublish(&bus.Envelope{}))
		}
		time.Sleep(10 * time.Minute)
		p.balance(q)
		p.run(p.agent("agent", Stage{OfferedLoad: 0.8, Min: 4, Max: 64}), 3*time.Minute, constant(0.5))
		assert.Empty(t, p.changes())
		told := slices.DeleteFunc(p.events, func(e Event) bool { return !strings.Contains(e.Text, "several replicas") })
		assert.Len(t, told, 1)
	})
}

// What the agent has written to one replica is neither meant for the other, nor the work of a twin.
func TestEachReplicaGetsWhatWasDecidedForIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, q := newPlant(t, 4, busyFor(service)), newPlant(t, 30, busyFor(service))
		p.balance(q)
		a := p.agent("agent", Stage{OfferedLoad: 0.8, Min: 10, Max: 20, DownAfter: Duration{time.Hour}})
		defer a.Client.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		tell := a.Tell
		a.Tell = func(e Event) {
			tell(e)
			assert.Contains(t, []int{4, 10}, p.stage.Config().Concurrency)
			assert.Contains(t, []int{30, 20}, q.stage.Config().Concurrency)
		}
		require.NoError(t, a.Run(ctx))
		assert.Subset(t, p.changes(), []int{10, 20})
	})
}
