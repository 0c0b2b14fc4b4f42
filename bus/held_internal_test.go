package bus

import (
	"context"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/internal/queue"
	"github.com/sedabus/seda/reason"
)

// moving is a part whose next stage moves from three shards to one at any moment, which the part's lock does not prevent.
// The bus is not started. With a single processor the move seldom falls into a call.
type moving struct {
	*Stage

	next         *Stage
	stays, moves string // keys
}

// whileTheNextStageMoves calls f many times, with one envelope of the key that moves set aside. That has the highest payload.
// check comes after the move, with all that waits put back in line.
func whileTheNextStageMoves(t *testing.T, f func(*moving, *chunk), check func(waiting []int)) {
	t.Helper()
	b, err := New(Config{Shards: 4})
	require.NoError(t, err)
	defer func() { require.NoError(t, b.Close()) }()
	from, err := b.Stage("from", StageConfig{})
	require.NoError(t, err)
	m := moving{Stage: from.parts()[0]}
	m.next, err = b.Stage("next", StageConfig{Concurrency: 3})
	require.NoError(t, err)
	wide := *m.next.place.Load()
	narrow := wide
	narrow.homes = 1
	for i := 0; m.stays == "" || m.moves == ""; i++ {
		if key := strconv.Itoa(i); wide.ofKey(key) == narrow.ofKey(key) {
			m.stays = key
		} else {
			m.moves = key
		}
	}
	var due atomic.Pointer[placement]
	var over atomic.Bool
	defer over.Store(true)
	go func() {
		for !over.Load() {
			if p := due.Swap(nil); p != nil {
				for range 16 * p.age { // a little later each time
					over.Load()
				}
				m.next.place.Store(p)
			}
			runtime.Gosched()
		}
	}()
	c, slips := queue.New[Envelope](queue.Len), []Slip{Via("next"), Via("next", "from")}
	for round := range 200 {
		before, after := wide, narrow
		before.age, after.age = 2*round+1, 2*round+2
		m.next.place.Store(&before)
		for c.N = 0; c.N < queue.Len; c.N++ {
			c.Items[c.N] = Envelope{Key: m.moves, Slip: slips[c.N%2], Payload: c.N}
		}
		m.mu.back.Push(&m.mu.pool, &Envelope{Key: m.moves, Slip: slips[0], Payload: c.N})
		m.setAsideLocked(&m.mu.back)
		due.Store(&after)
		f(&m, c)
		for m.next.place.Load() != &after {
			runtime.Gosched()
		}
		var waiting []int
		m.callBackLocked(nil)
		drainFIFO(&m.mu.back, &m.mu.pool, func(e *Envelope) {
			n, _ := e.Payload.(int)
			waiting = append(waiting, n)
		})
		check(waiting)
	}
}

func TestAClaimOvertakesNothingOfItsKeysWhileTheNextStageMoves(t *testing.T) {
	var claimed int
	whileTheNextStageMoves(t, func(m *moving, c *chunk) {
		for i := range c.N - 1 {
			c.Items[i].Key = m.stays
		}
		ex := &executor{stage: m.Stage}
		claimed = m.allowedMixed(ex, c, c.N)
		ex.leaveWayLocked()
		for _, r := range ex.resv {
			r.to.free.Add(int64(r.held))
		}
	}, func([]int) { require.Less(t, claimed, queue.Len, "the last one has the key of what is set aside") })
}

func TestWhatIsTakenBackKeepsItsOrderWhileTheNextStageMoves(t *testing.T) {
	whileTheNextStageMoves(t,
		func(m *moving, c *chunk) { m.returnLocked(c, 0, c.N) },
		func(waiting []int) {
			require.True(t, len(waiting) == queue.Len+1 && slices.IsSorted(waiting), "%v", waiting)
		})
}

// Between a move and the call back, one key can have envelopes set aside for its old part and for its new one.
func TestWhatIsSetAsideAfterAMoveWaitsForWhatWasBefore(t *testing.T) {
	whileTheNextStageMoves(t, func(m *moving, c *chunk) {
		for m.next.place.Load().homes != 1 {
			runtime.Gosched()
		}
		newer := c.Items[0]
		newer.Payload = queue.Len + 1
		m.mu.back.Push(&m.mu.pool, &newer)
		m.setAsideLocked(&m.mu.back)
		held := m.heldEdgesLocked(m.next)
		require.Len(t, held, 2)
		require.True(t, held[0].turnLocked())
		require.False(t, held[1].turnLocked())
	}, func(waiting []int) { require.Equal(t, []int{queue.Len, queue.Len + 1}, waiting) })
}

// While a stage goes from DropOldest to Credit, a part that has not yet evicts from one that has.
func TestAClogHearsOfWhatIsEvictedAtItsEdge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := New(Config{})
		require.NoError(t, err)
		defer func() { _ = b.Close() }()
		s, err := b.Stage("s", StageConfig{Full: Credit, Credit: CreditConfig{Window: 64}})
		require.NoError(t, err)
		require.NoError(t, s.Handle(func(context.Context, *Envelope) error { return nil }))
		_, err = b.Stage("next", StageConfig{Capacity: 1, NoHandler: NoHandlerHold})
		require.NoError(t, err)
		require.NoError(t, b.Start())
		for range 16 {
			require.NoError(t, s.TryPublish(&Envelope{Slip: Via("next")}))
			synctest.Wait()
		}
		var victim Envelope
		s.mu.Lock()
		e := s.mu.edges[0]
		held, evicted := e.held.Len(), s.evictLocked(&victim)
		left, felt, backlog := e.held.Len(), e.felt, e.backlogLocked()
		s.releaseAsideLocked(1)
		s.unlockAndStart()
		require.True(t, evicted)
		s.dropped(&victim, reason.Evicted)
		require.Equal(t, held-1, left)
		require.Equal(t, backlog, felt)
		require.ErrorIs(t, b.Close(), ErrNotDrained)
		var st Stats
		b.ReadStats(&st)
		require.NoError(t, st.Check())
		require.Zero(t, st.Pending)
	})
}
