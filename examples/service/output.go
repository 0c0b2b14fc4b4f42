package main

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"sync"
	"time"
)

const (
	outputWait = time.Second // how long the end of the program waits for each of its outputs
	outputMost = 256         // writes that may wait for one
)

// output writes in order, but keeps nobody waiting: a full pipe or a stopped
// terminal must not hold up the drain or the answer to a signal. It is safe for
// concurrent use.
type output struct {
	w       io.Writer
	waiting chan struct{} // has one for each write that is not done
	mu      struct {
		sync.Mutex
		last chan error // gets the first error so far when the newest write is done
	}
}

func newOutput(w io.Writer) *output {
	o := &output{w: w, waiting: make(chan struct{}, outputMost)}
	o.mu.last = make(chan error, 1)
	o.mu.last <- nil
	return o
}

// Write fails only if too many writes wait already: flush tells how the others went.
func (o *output) Write(p []byte) (int, error) {
	select {
	case o.waiting <- struct{}{}:
	default:
		return 0, io.ErrShortWrite
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	text, before, done := bytes.Clone(p), o.mu.last, make(chan error, 1)
	o.mu.last = done
	go func() { // ends with the write, at the latest with the process
		first := <-before
		_, err := o.w.Write(text)
		<-o.waiting
		done <- cmp.Or(first, err)
	}()
	return len(p), nil
}

// flush waits for what was written, up to outputWait. It is the last call.
func (o *output) flush() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	select {
	case err := <-o.mu.last:
		return err
	case <-time.After(outputWait):
		return fmt.Errorf("nobody has read it within %v", outputWait)
	}
}
