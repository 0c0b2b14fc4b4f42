package bus

import (
	"runtime"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// In real time: the change is held up between two parts by the lock of the second.
func TestALowerMaxOutstandingLetsNoReceiverSleep(t *testing.T) {
	b, err := New(Config{Shards: 2})
	require.NoError(t, err)
	s, err := b.Stage("s", StageConfig{Pull: true, MaxOutstanding: 2})
	require.NoError(t, err)
	require.NoError(t, b.Start())
	publishTo := func(part *Stage) {
		i := 0
		for s.place.Load().ofKey(strconv.Itoa(i)) != part {
			i++
		}
		require.NoError(t, s.TryPublish(&Envelope{Key: strconv.Itoa(i)}))
	}
	first, second := s.parts()[0], s.parts()[1]
	publishTo(second)
	l, err := s.TryReceive()
	require.NoError(t, err)
	publishTo(first)

	second.mu.Lock()
	tuned := make(chan error)
	go func() { tuned <- s.Tune(func(c *StageConfig) { c.MaxOutstanding = 1 }) }()
	for first.Config().MaxOutstanding != 1 {
		runtime.Gosched()
	}
	r := &receiver{ready: make(chan struct{}, 1)}
	first.joinReceivers(r)
	asleep := len(r.ready) == 0
	l.state = leaseSettled
	second.settleLeaseLocked(l, l.given, nil, outcome{}) // under the old limit; unlocks
	require.NoError(t, <-tuned)
	require.True(t, asleep)
	require.Len(t, r.ready, 1)

	_ = b.Close() // it tells of the one that is left
	var st Stats
	b.ReadStats(&st)
	require.NoError(t, st.Check())
}
