package bus

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// movedStage has gone from one home to two while somebody was on the way to it.
type movedStage struct {
	was   *placement
	part  *Stage // its first home, where a quick handler is at work and one more envelope waits
	from  *Stage // of the stage before
	stray string // a key that has left that part
}

func newMovedStage(t *testing.T, b *Bus) movedStage {
	t.Helper()
	from, err := b.Stage("from", StageConfig{})
	require.NoError(t, err)
	s, err := b.Stage("s", StageConfig{Concurrency: 1})
	require.NoError(t, err)
	require.NoError(t, s.Handle(func(context.Context, *Envelope) error {
		time.Sleep(40)
		return nil
	}))
	require.NoError(t, b.Start())
	m, own := movedStage{was: s.place.Load(), from: from.parts()[0]}, ""
	m.part = m.was.at(0)
	require.NoError(t, s.Tune(func(c *StageConfig) { c.Concurrency = 2 }))
	for i := 0; own == "" || m.stray == ""; i++ {
		if key := strconv.Itoa(i); s.place.Load().ofKey(key) == m.part {
			own = key
		} else {
			m.stray = key
		}
	}
	for _, pause := range []time.Duration{time.Microsecond, 1, 1} {
		require.NoError(t, s.TryPublish(&Envelope{Key: own}))
		time.Sleep(pause)
	}
	return m
}

// The move falls between two instructions of a publish or a hop, where no test from outside can put it.
func TestNoShortWayLetsAStrayIn(t *testing.T) {
	for name, enters := range map[string]func(movedStage, *chunk) bool{
		"a publish that joins": func(m movedStage, c *chunk) bool {
			m.part.mu.Lock()
			defer m.part.unlockAndStart()
			return m.part.joinLocked(&c.Items[0], 1)
		},
		"a run of a batch": func(m movedStage, c *chunk) bool {
			m.part.mu.Lock()
			defer m.part.unlockAndStart()
			return m.part.placesForLocked(c.Items[:1]) > 0
		},
		"a run of a producer's batch": func(m movedStage, c *chunk) bool {
			b := m.part.Producer().Begin(leastRun)
			for range leastRun {
				*b.Next() = c.Items[0]
			}
			b.takeLoans() // as Publish does in the assertion build
			b.enterRun()
			return b.c.Size() < leastRun
		},
		"a whole claim": func(m movedStage, c *chunk) bool {
			_, _, ok := m.part.arriveWhole(m.from, nil, c, m.was, &tally{})
			return ok
		},
		"a lone hop": func(m movedStage, c *chunk) bool {
			time.Sleep(time.Second)
			host := &executor{stage: m.part.sibling(m.from.whole), guest: 1}
			return host.startAt(m.part, &c.Items[0], 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, err := New(Config{Shards: 2})
				require.NoError(t, err)
				m, c := newMovedStage(t, b), b.chunks.Get()
				c.Items[0], c.N = Envelope{Key: m.stray}, 1
				require.False(t, enters(m, c))
				report, err := b.Shutdown(t.Context())
				require.NoError(t, err)
				require.NoError(t, report.Stats.Check())
			})
		})
	}
}

// Without a lease each publish takes the lock, and three times as long.
func TestAProducerLeasesPlacesInAllPartsOfASpreadStageThatHasMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shards = 4
		b, err := New(Config{Shards: shards})
		require.NoError(t, err)
		defer func() { _ = b.Close() }()
		s, err := b.Stage("s", StageConfig{Spread: true, Concurrency: 1})
		require.NoError(t, err)
		require.NoError(t, s.Handle(func(context.Context, *Envelope) error { return nil }))
		require.NoError(t, b.Start())
		require.NoError(t, s.Tune(func(c *StageConfig) { c.Concurrency = shards }))
		s.Suspend(Hold{By: "test"})
		p := s.Producer()
		for i := range shards {
			require.NoError(t, p.part(i).TryPublish(&Envelope{Key: "hot"}))
			require.True(t, p.part(i).lane.hasLease(), "shard %d", i)
		}
		s.Resume("test")
		report, err := b.Shutdown(t.Context())
		require.NoError(t, err)
		require.NoError(t, report.Stats.Check())
		require.EqualValues(t, shards, report.Stats.Completed)
	})
}
