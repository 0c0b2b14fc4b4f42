package main

import (
	"bytes"
	"io"
	"os"
	"syscall"
	"testing"
	"testing/synctest"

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
