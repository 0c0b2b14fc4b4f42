package bus

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/layout"
)

// hopByHand does what an executor does between a handler and the next stage, so that a test can come in between.
type hopByHand struct {
	departure
	resv reservations
}

// newHopByHand takes n envelopes with that key out of a stage of their own, and reserves places for them in a part.
func newHopByHand(r *tokenRun, key string, part *Stage, n int) *hopByHand {
	r.t.Helper()
	whole := r.stage("from", StageConfig{}, pass)
	whole.Suspend(Hold{})
	defer whole.Resume("")
	publishAll(r.t, whole, n, &Envelope{Key: key, Slip: Via(part.name)})
	require.Equal(r.t, n, part.takeForHops(n, n))
	from := whole.place.Load().ofKey(key)
	h := &hopByHand{from: from, out: r.b.chunks.Get(), resv: reservations{{part, n}}}
	from.mu.Lock()
	defer from.unlockAndStart()
	for range n {
		var e Envelope
		from.mu.q.Pop(&from.mu.pool, &e)
		h.load(&e)
	}
	from.releaseAsideLocked(n)
	return h
}

// bringTo enters them, and keeps what is left of the reservation.
func (h *hopByHand) bringTo(part *Stage) {
	var done tally
	h.unload(part, &h.resv, &done)
	h.from.bookHops(nil, &done)
}

// keyBeside returns a key of another shard than that of the part.
func keyBeside(part *Stage) string {
	for i := 0; ; i++ {
		if key := strconv.Itoa(i); part.whole.place.Load().layout.Of(layout.Hash(key)) != part.home.index {
			return key
		}
	}
}

func requireAllComplete(r *tokenRun, s *Stage, want uint64) {
	r.t.Helper()
	s.Resume("")
	report, err := r.b.Shutdown(r.t.Context())
	require.NoError(r.t, err)
	require.NoError(r.t, report.Stats.Check())
	require.Equal(r.t, want, report.Stats.Accepted)
	require.Equal(r.t, want, report.Stats.Completed)
}

// The stage moves after the hop has chosen its part.
func TestAHopThatGoesAstrayTakesItsPlaceAlong(t *testing.T) {
	tokenBus(t, Config{Shards: 2}, func(t *testing.T, r *tokenRun) {
		s := r.stage("s", StageConfig{Concurrency: 1, Capacity: 2, Full: DropOldest}, pass)
		s.Suspend(Hold{})
		first := s.place.Load().at(0)
		key := keyBeside(first)
		h := newHopByHand(r, key, first, 1)
		require.NoError(t, s.Tune(func(c *StageConfig) { c.Concurrency = 2 }))
		require.NotSame(t, first, s.place.Load().ofKey(key))
		require.NoError(t, s.TryPublish(&Envelope{Key: key}))

		h.bringTo(first)
		h.resv.giveBack()
		requireAllComplete(r, s, 2)
	})
}

// A publish comes before the claim has given back what it has not used.
func TestARekeyedHopTakesNoSecondPlace(t *testing.T) {
	tokenBus(t, Config{Shards: 2}, func(t *testing.T, r *tokenRun) {
		s := r.stage("s", StageConfig{Capacity: 4, Full: DropOldest}, pass)
		s.Suspend(Hold{})
		old := s.parts()[0]
		key := keyBeside(old)
		h := newHopByHand(r, key, old, 2)

		h.bringTo(s.parts()[1])
		publishAll(t, s, 2, &Envelope{Key: key})
		h.resv.giveBack()
		requireAllComplete(r, s, 4)
	})
}
