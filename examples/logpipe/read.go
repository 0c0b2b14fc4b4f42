package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"
)

// source is one file, or standard input. The read stage writes its results;
// they are read after the bus has drained.
type source struct {
	path  string // "-" is standard input
	index int    // place among the sources, the first key of the report's order

	lines       uint64 // lines handed to the bus
	err         error  // why reading ended early
	interrupted bool   // reading ended because the run was interrupted
}

// line is the payload of a line's envelope, and of its dead letter, which so
// knows its place. One stage at a time holds it.
type line struct {
	src  *source
	no   uint64 // counted from 1
	text string // without its ending; cut to excerptMax when too long
	size int64  // bytes of the whole line without its ending
	long bool   // size is above the bound
	rec  record // filled in by the parse stage
	why  string // filled in by the parse stage if the line is malformed
}

// Size is what the line costs in the dead-letter store, whose bound in bytes
// counts it.
func (l *line) Size() int { return len(l.text) }

// excerptMax bounds what is kept of a line that is too long to be parsed, and
// what the report shows of a malformed one, in bytes.
const excerptMax = 80

const (
	readSize  = 64 << 10               // bounds what is left to do after an interrupt
	lastRead  = 100 * time.Millisecond // for a read that is under way at an interrupt
	signalLag = 20 * time.Millisecond  // for an interrupt at the end of a pipe
)

const byteOrderMark = "\ufeff" // of UTF-8

// lineReader cuts a stream into lines with bounded memory. A line ends at a
// line feed or at the end of the stream; one carriage return directly before
// that belongs to the ending, any other is part of the line. A UTF-8 byte
// order mark at the start of the stream is skipped.
type lineReader struct {
	br  *bufio.Reader
	max int
	no  uint64
}

// newLineReader bounds lines to max bytes without their ending.
func newLineReader(r io.Reader, maxLine int) *lineReader {
	// Two bytes more than the bound hold its ending, so that a full buffer
	// always means a line that is too long.
	return &lineReader{br: bufio.NewReaderSize(r, maxLine+2), max: maxLine}
}

// next returns the next line, or io.EOF after the last one. After another
// error what was read of an unfinished line is given up: it may not be a line.
func (r *lineReader) next(ctx context.Context) (line, error) {
	if r.no == 0 {
		if mark, err := r.br.Peek(len(byteOrderMark)); err == nil && string(mark) == byteOrderMark {
			_, _ = r.br.Discard(len(mark)) // it was just peeked at
		}
	}
	chunk, err := r.br.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		return r.skip(ctx, chunk)
	}
	if err != nil && (!errors.Is(err, io.EOF) || len(chunk) == 0) {
		return line{}, err
	}
	chunk = trimEnding(chunk)
	r.no++
	l := line{no: r.no, size: int64(len(chunk)), long: len(chunk) > r.max}
	if l.long {
		chunk = chunk[:min(len(chunk), excerptMax)]
	}
	l.text = string(chunk)
	return l, nil
}

// skip reads to the end of a line that filled the buffer, keeping only its
// start.
func (r *lineReader) skip(ctx context.Context, chunk []byte) (line, error) {
	l := line{no: r.no + 1, text: string(chunk[:min(len(chunk), excerptMax)])}
	last := chunk[len(chunk)-1] // a carriage return at a buffer's edge
	l.size = int64(len(chunk))
	for {
		if err := ctx.Err(); err != nil {
			return line{}, err
		}
		chunk, err := r.br.ReadSlice('\n')
		l.size += int64(len(chunk))
		if errors.Is(err, bufio.ErrBufferFull) {
			last = chunk[len(chunk)-1]
			continue
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return line{}, err
		}
		ending := len(chunk) - len(trimEnding(chunk))
		if ending == len(chunk) && !bytes.HasPrefix(chunk, []byte("\r")) && last == '\r' {
			ending++ // the line feed came alone in the last chunk, or nothing did
		}
		l.size -= int64(ending)
		l.text = l.text[:min(int64(len(l.text)), l.size)]
		l.long = true
		r.no++
		return l, nil
	}
}

func trimEnding(chunk []byte) []byte {
	chunk = bytes.TrimSuffix(chunk, []byte("\n"))
	return bytes.TrimSuffix(chunk, []byte("\r"))
}

// each calls yield with every line of the source and counts those that it took,
// until the source or the context ends. Whole lines that were read by then are
// still passed on.
func (s *source) each(ctx context.Context, stdin io.Reader, maxLine int, yield func(*line) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	in, piped, err := s.open(ctx, stdin)
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }() // it is only read
	// A read costs a goroutine, so a low bound must not make reads small. The line
	// reader takes this buffer for its own, unless it needs a larger one.
	lines := newLineReader(bufio.NewReaderSize(interruptible(ctx, in, piped), readSize), maxLine)
	for {
		l, err := lines.next(ctx)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			l.src = s
			s.lines++
			if err = yield(&l); err != nil {
				s.lines--
			}
		}
		if err != nil {
			return fmt.Errorf("%s, after line %d: %w", s.path, s.lines, err)
		}
	}
}

// open returns the source's bytes, or the context's error when that ends: the
// opening of a named pipe may wait for ever. It also says whether they may come
// through a pipe.
func (s *source) open(ctx context.Context, stdin io.Reader) (in io.ReadCloser, piped bool, _ error) {
	if s.path == "-" {
		return io.NopCloser(stdin), true, nil
	}
	info, err := os.Stat(s.path)
	if err != nil {
		return nil, false, err
	}
	if info.IsDir() {
		return nil, false, fmt.Errorf("%s is a folder: use --dir", s.path)
	}
	in, err = await(ctx, func() (io.ReadCloser, error) { return os.Open(s.path) })
	return in, !info.Mode().IsRegular(), err
}

// readerFunc makes a reader of a function.
type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// interruptible reads from in until the context ends: a pipe or a terminal may
// stay silent for ever. It does not read ahead, since what is taken from a pipe
// and not passed on is lost.
func interruptible(ctx context.Context, in io.Reader, piped bool) io.Reader {
	buf := make([]byte, readSize) // a read that was given up may still write to it
	var end error                 // is kept, because a terminal tells its end only once
	return readerFunc(func(p []byte) (n int, _ error) {
		if end == nil && ctx.Err() == nil {
			part := buf[:min(len(p), len(buf))]
			n, end = await(ctx, func() (int, error) { return in.Read(part) })
			if piped && errors.Is(end, io.EOF) {
				// Ctrl-C also ends the writer, and that may be noticed before the signal is.
				select {
				case <-ctx.Done():
				case <-time.After(signalLag):
				}
			}
		}
		// The interrupt comes first: it may have ended the writer in the middle of a line.
		return copy(p, buf[:n]), cmp.Or(ctx.Err(), end)
	})
}

// await returns what call does, or the context's error if the call is still
// under way a moment after the context's end.
func await[T any](ctx context.Context, call func() (T, error)) (none T, _ error) {
	var got T
	done := make(chan error, 1)
	go func() { // ends with the call, at the latest with the process
		var err error
		got, err = call()
		done <- err
	}()
	select {
	case err := <-done:
		return got, err
	case <-ctx.Done():
	}
	select {
	case err := <-done:
		return got, err
	case <-time.After(lastRead):
		return none, ctx.Err()
	}
}

// sources lists the paths, then the regular files directly inside dir in the
// order of their names. With neither it is standard input.
func sources(paths []string, dir string) ([]*source, error) {
	var list []*source
	add := func(path string) { list = append(list, &source{path: path, index: len(list)}) }
	for _, p := range paths {
		add(p)
	}
	if dir == "" {
		if len(list) == 0 {
			add("-")
		}
		return list, nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return list, err
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if path == "-" { // which alone stands for standard input
			path = "./-"
		}
		// Stat follows links: a mounted folder in a pod is made of them.
		if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
			continue
		}
		add(path) // one that cannot be looked at is reported when it is opened
	}
	return list, nil
}
