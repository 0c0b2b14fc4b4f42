package main

import (
	"bytes"
	"context"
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

	"github.com/sedabus/seda/bus"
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

// oneConn is a listener that ends after one connection.
type oneConn struct {
	net.Listener
	conn net.Conn
}

func (*oneConn) Close() error { return nil }

func (l *oneConn) Accept() (conn net.Conn, _ error) {
	if conn, l.conn = l.conn, nil; conn == nil {
		return nil, net.ErrClosed
	}
	return conn, nil
}

func TestAnAnswerIsGivenUpOnlyIfNobodyReadsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := testService(t, bus.StageConfig{})
		require.NoError(t, s.bus.Start())
		send := func(target string) net.Conn {
			conn, far := net.Pipe()
			require.ErrorIs(t, s.server.Serve(&oneConn{conn: far}), net.ErrClosed)
			t.Cleanup(func() { _ = conn.Close() })
			_, err := io.WriteString(conn, "GET "+target+" HTTP/1.1\r\nHost: x\r\n\r\n")
			require.NoError(t, err)
			return conn
		}
		send("/metrics")
		latest, err := io.ReadAll(send("/work?hold=1h"))
		require.NoError(t, err)
		assert.Contains(t, string(latest), "504 Gateway Timeout")
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		require.NoError(t, s.server.Shutdown(ctx))
		finish(t, s)
	})
}
