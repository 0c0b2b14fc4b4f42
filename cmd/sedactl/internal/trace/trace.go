// Package trace reads recorded arrivals from a CSV file with the columns TIMESTAMP and
// GeneratedTokens, the form in which traces of language model services are published.
package trace

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// MaxTokens bounds the tokens of a row.
	MaxTokens = 1_000_000_000

	// maxLine bounds a line in bytes; a longer one is skipped.
	maxLine = 4096

	// keptErrors is how many of the skipped lines are kept with their reason.
	keptErrors = 5

	byteMark = "\xef\xbb\xbf"
)

// Row is one recorded arrival.
type Row struct {
	At        time.Time // UTC
	Generated int       // tokens written, 0 to [MaxTokens]
}

// Trace is what a file held.
type Trace struct {
	// Rows holds at least one row, sorted by time; rows of the same time keep
	// the order of the file.
	Rows []Row
	// Skipped counts the lines that could not be read. Blank lines do not count.
	Skipped int
	// Faults says where and why for the first of the skipped lines, at most five.
	Faults []*LineError
}

// Span returns the time between the first row and the last.
func (t *Trace) Span() time.Duration {
	if len(t.Rows) == 0 {
		return 0
	}
	return t.Rows[len(t.Rows)-1].At.Sub(t.Rows[0].At)
}

// Generated returns the sum of the tokens written.
func (t *Trace) Generated() int64 {
	var n int64
	for i := range t.Rows {
		n += int64(t.Rows[i].Generated)
	}
	return n
}

// LineError says why a line of a trace cannot be used.
type LineError struct {
	File   string
	Line   int // from 1
	Reason string
}

// Error returns file:line: reason.
func (e *LineError) Error() string {
	return fmt.Sprintf("%s:%d: %s", e.File, e.Line, e.Reason)
}

// Read reads a trace; name stands for the file in errors. A line that cannot be
// read is skipped and told in the result. It is an error, a [*LineError] among
// its causes where a line is to blame, when the header is missing, when no line
// is good, or when fewer lines are good than bad: then the file is no trace.
func Read(r io.Reader, name string) (*Trace, error) {
	lines := &lineReader{r: bufio.NewReaderSize(r, maxLine)}
	cols, err := readHeader(lines, name)
	if err != nil {
		return nil, err
	}
	t := &Trace{}
	for {
		line, fault, err := lines.next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("%s: line %d: %w", name, lines.n, err)
		}
		if fault == "" {
			if strings.TrimSpace(line) == "" {
				continue
			}
			var row Row
			if row, fault = cols.parse(line); fault == "" {
				t.Rows = append(t.Rows, row)
				continue
			}
		}
		t.skip(&LineError{File: name, Line: lines.n, Reason: fault})
	}
	if err := t.check(name); err != nil {
		return nil, err
	}
	slices.SortStableFunc(t.Rows, func(a, b Row) int { return a.At.Compare(b.At) })
	return t, nil
}

func (t *Trace) skip(e *LineError) {
	t.Skipped++
	if len(t.Faults) < keptErrors {
		t.Faults = append(t.Faults, e)
	}
}

func (t *Trace) check(name string) error {
	switch {
	case len(t.Rows) == 0 && t.Skipped == 0:
		return fmt.Errorf("%s: no line after the header", name)
	case len(t.Rows) == 0:
		return fmt.Errorf("%s: not one good line; the first fault: %w", name, t.Faults[0])
	case t.Skipped > len(t.Rows):
		return fmt.Errorf("%s: %d bad lines and %d good ones; the first fault: %w",
			name, t.Skipped, len(t.Rows), t.Faults[0])
	}
	return nil
}

func readHeader(lines *lineReader, name string) (*columns, error) {
	line, fault, err := lines.next()
	if errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: empty file, want a header with %s", name, wanted)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: line 1: %w", name, err)
	}
	line = strings.TrimPrefix(line, byteMark)
	if narrow := strings.ReplaceAll(line, "\x00", ""); narrow != line && findColumns(narrow) != nil {
		fault = "the text is UTF-16, want UTF-8: save the file again with that"
	} else if first, _, more := strings.Cut(line, "\r"); more && findColumns(first) != nil {
		fault = "lines end with CR alone, want LF or CRLF: save the file again with these"
	}
	if fault == "" {
		if c := findColumns(line); c != nil {
			return c, nil
		}
	}
	return nil, &LineError{File: name, Line: 1, Reason: cmp.Or(fault, "header is "+quote(line)+", want one with "+wanted)}
}

// quote makes what a file held safe to print, and short.
func quote(s string) string {
	const longest = 40
	if len(s) > longest {
		return strconv.Quote(s[:longest]) + "..."
	}
	return strconv.Quote(s)
}

// lineReader cuts a stream into lines of a bounded length.
type lineReader struct {
	r    *bufio.Reader
	n    int  // number of the line read last, from 1
	long bool // the rest of that line has not been read
}

// next returns the next line without its end. A line beyond maxLine is told as a
// fault beside its start, so that one of them cannot take all the memory, and is
// read over only when another one is asked for: it may have no end.
func (l *lineReader) next() (line, fault string, err error) {
	for l.long {
		_, err = l.r.ReadSlice('\n')
		if l.long = errors.Is(err, bufio.ErrBufferFull); err != nil && !l.long {
			return "", "", err
		}
	}
	raw, err := l.r.ReadSlice('\n')
	if errors.Is(err, io.EOF) && len(raw) > 0 {
		err = nil
	}
	if l.long = errors.Is(err, bufio.ErrBufferFull); err != nil && !l.long {
		return "", "", err
	}
	l.n++
	if l.long {
		fault = fmt.Sprintf("longer than %d bytes", maxLine)
	}
	return string(bytes.TrimRight(raw, "\r\n")), fault, nil
}
