package bus

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A producer is held up between its publish and the offer of its lane, and a consumer takes the envelope
// meanwhile. The lane is listed with nothing in it then, and its producer offers it no more.
func TestALaneThatIsOfferedEmptyStillWakesConsumers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := New(Config{})
		require.NoError(t, err)
		s, err := b.Stage("s", StageConfig{Pull: true})
		require.NoError(t, err)
		require.NoError(t, b.Start())
		got := make(chan *Lease, 2)
		for range cap(got) {
			go func() {
				l, _ := s.Receive(t.Context())
				got <- l
			}()
		}
		p := s.Producer()
		defer p.Close()
		require.NoError(t, p.TryPublish(&Envelope{}))
		synctest.Wait()

		require.False(t, p.lane.ready.Swap(true))
		p.lane.offer(p.lane.c, 0)
		synctest.Wait()
		require.NoError(t, p.TryPublish(&Envelope{}))
		synctest.Wait()
		require.Len(t, got, cap(got))

		for range cap(got) {
			require.NoError(t, (<-got).Ack())
		}
		report, err := b.Shutdown(context.Background())
		require.NoError(t, err)
		require.EqualValues(t, cap(got), report.Stats.Completed)
		require.NoError(t, report.Stats.Check())
	})
}

// A producer is held up between its publish and the look whether its lane has to be offered. Who only counts
// finds the envelope meanwhile, and starts nobody for it.
func TestALaneThatWasCountedIsStillOffered(t *testing.T) {
	for name, count := range map[string]func(*Bus){
		"reading":  func(b *Bus) { b.missedWork(&Stats{}) },
		"shutdown": func(b *Bus) { go b.Shutdown(context.Background()) }, //nolint:errcheck // the report is asked for below
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, err := New(Config{})
				require.NoError(t, err)
				defer func() { _ = b.Close() }()
				s, err := b.Stage("s", StageConfig{})
				require.NoError(t, err)
				var calls atomic.Int32
				require.NoError(t, s.Handle(func(context.Context, *Envelope) error { calls.Add(1); return nil }))
				require.NoError(t, b.Start())
				p := s.Producer()
				defer p.Close()
				require.NoError(t, p.TryPublish(&Envelope{}))
				time.Sleep(time.Second)

				l := p.lane
				require.False(t, l.ready.Swap(true)) // so that the publish ends before its offer
				require.True(t, l.putLeased(&Envelope{}))
				l.ready.Store(false)
				count(b)
				synctest.Wait()
				if !l.ready.Swap(true) {
					l.offer(l.c, 1)
				}
				time.Sleep(time.Minute)
				require.EqualValues(t, 2, calls.Load())
				report, err := b.Shutdown(context.Background())
				require.NoError(t, err)
				require.NoError(t, report.Stats.Check())
			})
		})
	}
}
