package main

import (
	"bytes"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// unread is an output like a full pipe: a write waits until the test is over.
func unread(t *testing.T) io.Writer {
	t.Helper()
	r, w := io.Pipe()
	t.Cleanup(func() { require.NoError(t, r.Close()) })
	return w
}

// runInBubble is run in virtual time, where a slow machine cannot use up outputWait.
func runInBubble(t *testing.T, args []string, stdout, stderr io.Writer) (code int) {
	t.Helper()
	synctest.Test(t, func(*testing.T) { code = run(args, nil, stdout, stderr) })
	return code
}

// drainAtOnce runs a service that finds a signal waiting.
func drainAtOnce(stdout, stderr io.Writer) int {
	signals := make(chan os.Signal, 1)
	signals <- syscall.SIGTERM
	return run([]string{"--listen", "127.0.0.1:0", "--endpoints-wait", "0s"}, signals, stdout, stderr)
}

func TestOutputThatNobodyReadsDoesNotHoldUpTheDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var errs bytes.Buffer
		assert.Equal(t, exitDrained, drainAtOnce(unread(t), &errs))
		assert.Contains(t, errs.String(), "standard output is incomplete")
	})
}

func TestOutputThatFailsIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		require.NoError(t, r.Close())
		var errs bytes.Buffer
		assert.Equal(t, exitDrained, drainAtOnce(w, &errs))
		assert.Contains(t, errs.String(), io.ErrClosedPipe.Error())
	})
}

// The signals are caught by then, so nothing but SIGKILL would end the process.
func TestAComplaintThatNobodyReadsDoesNotHoldUpTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		assert.Equal(t, exitUsage, run([]string{"--nonsense"}, nil, io.Discard, unread(t)))
	})
}

// outOfFiles is a listener that fails once in a way that a server outlives, and then for good.
type outOfFiles struct {
	net.Listener
	failed bool
}

func (*outOfFiles) Close() error { return nil }

func (l *outOfFiles) Accept() (net.Conn, error) {
	if l.failed {
		return nil, net.ErrClosed
	}
	l.failed = true
	return nil, syscall.EMFILE
}

// Shutdown and Close wait for Serve without a deadline, so its log must not go past the output that waits for nobody.
func TestTheServerLogsToTheOutputThatItIsGiven(t *testing.T) {
	var errs bytes.Buffer
	s, err := newService(options{grace: time.Second}, io.Discard, &errs)
	require.NoError(t, err)
	require.ErrorIs(t, s.server.Serve(&outOfFiles{}), net.ErrClosed)
	assert.Contains(t, errs.String(), syscall.EMFILE.Error())
	require.NoError(t, s.bus.Close())
}

func TestOutputKeepsABoundedNumberOfWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		o := newOutput(w)
		for range 2 * outputMost {
			_, _ = io.WriteString(o, "a")
		}
		got := make(chan []byte)
		go func() { all, _ := io.ReadAll(r); got <- all }() // ends with the pipe
		synctest.Wait()
		_, err := io.WriteString(o, "b")
		require.NoError(t, err)
		require.NoError(t, o.flush())
		require.NoError(t, w.Close())
		assert.Equal(t, strings.Repeat("a", outputMost)+"b", string(<-got))
	})
}
