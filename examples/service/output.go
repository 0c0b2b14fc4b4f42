package main

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"sync"
	"time"
)

// outputWait is how long the end of the program waits for each of its outputs.
const outputWait = time.Second

// output writes in order, but keeps nobody waiting: a full pipe or a stopped
// terminal must not hold up the drain or the answer to a signal. It is for the
// few lines of a service's life; a log of requests would need a bound.
type output struct {
	w    io.Writer
	mu   sync.Mutex
	last chan error // gets the first error so far when the newest write is done
}

func newOutput(w io.Writer) *output {
	o := &output{w: w, last: make(chan error, 1)}
	o.last <- nil
	return o
}

// Write never fails: flush tells how it went.
func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	text, before, done := bytes.Clone(p), o.last, make(chan error, 1)
	o.last = done
	go func() { // ends with the write, at the latest with the process
		first := <-before
		_, err := o.w.Write(text)
		done <- cmp.Or(first, err)
	}()
	return len(p), nil
}

// flush waits for what was written, up to outputWait. It is the last call.
func (o *output) flush() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	select {
	case err := <-o.last:
		return err
	case <-time.After(outputWait):
		return fmt.Errorf("nobody has read it within %v", outputWait)
	}
}
