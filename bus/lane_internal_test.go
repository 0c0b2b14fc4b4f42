package bus

import (
	"context"
	"testing"
	"testing/synctest"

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
