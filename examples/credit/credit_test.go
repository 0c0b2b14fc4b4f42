package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
)

// source yields no more than a line at each Read and keeps count of those it has begun.
type source struct {
	left int
	rest string
	read atomic.Int64
}

func (s *source) Read(p []byte) (int, error) {
	if s.rest == "" {
		if s.left == 0 {
			return 0, io.EOF
		}
		s.left--
		s.read.Add(1)
		s.rest = fmt.Sprintf("line %d\n", s.left)
	}
	n := copy(p, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

// TestReadsNoFasterThanItWorks: what was read and is not done yet never exceeds
// what the stage has credits for, far below its capacity.
func TestReadsNoFasterThanItWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lines, workers, most = 2000, 4, 128
		src := &source{left: lines}
		var done, ahead atomic.Int64
		work := func(context.Context, string, *bus.Envelope) error {
			ahead.Store(max(ahead.Load(), src.read.Load()-done.Load()))
			time.Sleep(5 * time.Millisecond)
			done.Add(1)
			return nil
		}
		var out bytes.Buffer
		began := time.Now()
		require.NoError(t, run(t.Context(), src, &out, work))
		require.EqualValues(t, lines, done.Load())
		require.Contains(t, out.String(), "2000 lines")
		require.GreaterOrEqual(t, ahead.Load(), int64(workers))
		require.Less(t, ahead.Load(), int64(most))
		require.InEpsilon(t, lines/workers*5*time.Millisecond, time.Since(began), 0.02, "the handlers were not kept at work")
	})
}

// TestStopsWhileItWaits: an interrupt ends a wait for credits; what was
// published is done.
func TestStopsWhileItWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		src := &source{left: 1 << 20}
		err := run(ctx, src, io.Discard, store)
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}

// interrupted is a source during whose first read the interrupt comes.
type interrupted struct {
	source
	interrupt func()
}

func (s *interrupted) Read(p []byte) (int, error) {
	s.interrupt()
	return s.source.Read(p)
}

// TestWhatWasReadIsDone: a line that has left the source is nowhere else.
func TestWhatWasReadIsDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		src := &interrupted{left: 100, interrupt: cancel}
		var out bytes.Buffer
		err := run(ctx, src, &out, store)
		require.EqualValues(t, 1, src.read.Load())
		require.Regexp(t, "^1 lines", out.String())
		require.EqualError(t, err, context.Canceled.Error(), "it is no want of credits")
	})
}

// TestWhatIsNotDoneStaysInTheSource: a file or a pipe gives as much as is asked for, not a line.
func TestWhatIsNotDoneStaysInTheSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lines, line = 5000, "y\n"
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		src := strings.NewReader(strings.Repeat(line, lines))
		var out bytes.Buffer
		require.ErrorIs(t, run(ctx, src, &out, store), context.DeadlineExceeded)
		require.Regexp(t, fmt.Sprintf("^%d lines", lines-src.Len()/len(line)), out.String())
	})
}
