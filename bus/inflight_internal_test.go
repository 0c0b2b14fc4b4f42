package bus

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Who lists deliveries reads the clock before it gets the lock, and a consumer may be quicker. No bubble
// shows that: its time stands still while somebody waits for a lock.
func TestADeliveryThatIsYoungerThanTheListHasNoAge(t *testing.T) {
	b, err := New(Config{})
	require.NoError(t, err)
	s, err := b.Stage("s", StageConfig{Pull: true})
	require.NoError(t, err)
	require.NoError(t, b.Start())
	require.NoError(t, s.TryPublish(new(Envelope)))
	l, err := s.TryReceive()
	require.NoError(t, err)

	require.Zero(t, l.describe(l.start-1).Age)

	require.NoError(t, l.Ack())
	require.NoError(t, b.Close())
	var st Stats
	b.ReadStats(&st)
	require.NoError(t, st.Check())
	require.EqualValues(t, 1, st.Completed)
}
