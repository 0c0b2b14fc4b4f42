package main

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// What was taken from a pipe cannot be read again by anybody else.
func TestAnInterruptLosesNoLineThatWasTakenFromAPipe(t *testing.T) {
	for _, maxLine := range []int{16, 64 << 10} { // less and more than one read brings
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			const lines = 100_000
			text := strings.Repeat("a line\n"+strings.Repeat("long", 10)+"\n", lines/2)
			in, s := strings.NewReader(text), &source{path: "-"}
			err := s.each(ctx, struct{ io.Reader }{in}, maxLine, func(*line) error {
				synctest.Wait() // for whatever reads ahead
				cancel()
				return nil
			})
			require.ErrorIs(t, err, context.Canceled)
			synctest.Wait()
			taken := strings.Count(text[:len(text)-in.Len()], "\n")
			require.Less(t, taken, lines)
			require.EqualValues(t, taken, s.lines)
		})
	}
}

// The lines that have come count, and the unfinished one does not.
func TestAnInterruptEndsTheWaitForASilentPipe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		in, feed := io.Pipe()
		var out bytes.Buffer
		code := make(chan int)
		go func() { code <- run(ctx, []string{"--json"}, in, &out, io.Discard) }()
		_, err := io.WriteString(feed, hdfsLines+"half a li")
		require.NoError(t, err)
		synctest.Wait()
		cancel()
		require.Equal(t, exitInterrupted, <-code)
		require.NoError(t, feed.Close())
		require.EqualValues(t, 3, result{out: out.String()}.report(t).Account.Read)
	})
}

// Ctrl-C goes to all of a pipeline, and the writer may be gone before the signal is noticed.
func TestAPipeThatEndsWithTheInterruptIsNotTakenForWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		var out bytes.Buffer
		in := strings.NewReader(hdfsLines + "half a li")
		require.Equal(t, exitInterrupted, run(ctx, []string{"--json"}, in, &out, io.Discard))
		require.EqualValues(t, 3, result{out: out.String()}.report(t).Account.Read)
	})
}
