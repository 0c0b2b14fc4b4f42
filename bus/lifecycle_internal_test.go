package bus

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

// After the end each hook that returns asks for a look at all stages. Where there are thousands one does during
// every look. Who has begun with that, as Close does before it cancels their contexts, must not be kept by it.
func TestNobodyIsKeptByWhatOthersBringAfterTheEnd(t *testing.T) {
	b, err := New(Config{})
	require.NoError(t, err)
	first, err := b.Stage("first", StageConfig{})
	require.NoError(t, err)
	last, err := b.Stage("last", StageConfig{})
	require.NoError(t, err)
	require.NoError(t, b.Close())
	lockWhenLookedAt := func(s *Stage) {
		for s.mu.Lock(); s.mu.idle != nil; s.mu.Lock() {
			s.mu.Unlock()
			runtime.Gosched()
		}
	}

	first.mu.idle = []*executor{} // a look takes it away
	last.mu.Lock()
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		b.settled()
	}()
	lockWhenLookedAt(first) // the next look stops here
	b.settled()
	first.mu.idle = []*executor{}
	last.mu.Unlock()
	<-returned

	first.mu.Unlock()
	lockWhenLookedAt(first) // it is made all the same
	first.mu.Unlock()
}
