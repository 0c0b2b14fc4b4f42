package socket

import (
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheNumbersOfErrorsAreThoseOfThisSystem(t *testing.T) {
	ln, err := Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	_, err = Listen(t.Context(), "tcp", ln.Addr().String())
	require.ErrorIs(t, err, ErrInUse)
	require.NoError(t, ln.Close())
	_, err = new(net.Dialer).DialContext(t.Context(), "tcp", "127.0.0.1:1") // unlike a port that was free, no other test takes it
	require.ErrorIs(t, err, errRefused)
}

func TestAPathThatIsTooLongIsCalledSo(t *testing.T) {
	_, err := Listen(t.Context(), "unix", strings.Repeat("s", 200))
	require.ErrorContains(t, err, "the path has 200 bytes; take one of at most 103")
}
