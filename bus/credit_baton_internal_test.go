package bus

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// In real time, since virtual time stands while a mutex is awaited. A timer stands in for a producer that finds no processor.
func TestWaitsForProducersKeepToTheirShareOfTheTime(t *testing.T) {
	b, err := New(Config{})
	require.NoError(t, err)
	defer func() { require.NoError(t, b.Close()) }()
	s, err := b.Stage("s", StageConfig{Pull: true})
	require.NoError(t, err)
	l := &Lease{stage: s, start: b.clock.Now()}

	for try := 0; s.baton.paid.Load() < l.start+int64(batonShare*time.Millisecond); try++ { // the timer may be first
		require.Less(t, try, 100, "no wait is paid for")
		require.True(t, s.baton.take())
		s.baton.paid.Store(0)
		dropped := make(chan struct{})
		time.AfterFunc(2*time.Millisecond, func() { s.baton.drop(); close(dropped) })
		l.awaitBaton()
		require.False(t, s.baton.held.Load(), "it has waited")
		<-dropped
	}

	require.True(t, s.baton.take())
	defer s.baton.drop()
	s.baton.paid.Add(int64(time.Hour))
	l.awaitBaton() // it does not wait
}
