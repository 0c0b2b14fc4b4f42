package report

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"github.com/sedabus/seda/bench/internal/load"
	"github.com/sedabus/seda/bench/internal/quiet"
)

// Answer is what a measuring process writes to its standard output, as JSON.
type Answer struct {
	Sample      load.Sample `json:"sample"`
	Unsupported bool        `json:"unsupported,omitempty"`
	Error       string      `json:"error,omitempty"`
}

// NewAnswer packs the outcome of a measurement.
func NewAnswer(s load.Sample, err error) Answer {
	a := Answer{Sample: s}
	switch {
	case errors.Is(err, load.ErrUnsupported):
		a.Unsupported = true
	case err != nil:
		a.Error = err.Error()
	}
	return a
}

// Serve is what a measuring process does: it measures the cell, written as
// workload/system, and writes the Answer.
func Serve(out io.Writer, find func(system string) (load.System, error), cell string, d time.Duration, spin uint64) error {
	workload, system, _ := strings.Cut(cell, "/")
	spec, err := load.Lookup(workload)
	if err != nil {
		return err
	}
	sys, err := find(system)
	if err != nil {
		return err
	}
	load.SetSpin(spin)
	return json.NewEncoder(out).Encode(NewAnswer(load.Measure(sys, spec, d)))
}

func (a Answer) unpack() (load.Sample, error) {
	switch {
	case a.Unsupported:
		return load.Sample{}, load.ErrUnsupported
	case a.Error != "":
		return load.Sample{}, errors.New(a.Error)
	default:
		return a.Sample, nil
	}
}

// Children measures each cell in a process of its own, which is this program
// again, so that no measurement inherits the heap, the pools or the threads of
// another.
type Children struct {
	// Args makes the arguments of the child for a cell.
	Args func(Cell) []string
	// Program is the program that measures a cell; nil and empty are this one.
	Program func(Cell) string
	// HogArgs are the arguments with which this program takes one processor,
	// for the workloads that want that. It must end when its standard input does.
	HogArgs []string
	// Limit is the share of the machine that others may take, 0 to 1. A
	// measurement with more is repeated.
	Limit float64
	// Tries is how often a measurement is taken at most, at least 1. When all
	// were noisy the quietest counts.
	Tries int
	// Patience is how long to wait before a try for a quiet moment.
	Patience time.Duration
	// Timeout ends a child that hangs; it counts as a broken promise.
	Timeout time.Duration

	machine func() (quiet.Reading, error) // nil is this one
}

func (c *Children) read() (quiet.Reading, error) {
	if c.machine != nil {
		return c.machine()
	}
	return quiet.Read()
}

// Measure takes one measurement. It is a Measurer.
func (c *Children) Measure(ctx context.Context, cell Cell) (load.Sample, error) {
	var best load.Sample
	for try := range max(1, c.Tries) {
		c.awaitQuiet(ctx)
		s, err := c.once(ctx, cell)
		if err != nil {
			return load.Sample{}, err
		}
		if try == 0 || s.Others < best.Others {
			best = s
		}
		if s.Others <= c.Limit {
			break
		}
	}
	return best, nil
}

// awaitQuiet waits for a moment in which others take less than the limit, or
// until the patience is used up.
func (c *Children) awaitQuiet(ctx context.Context) {
	const look = 100 * time.Millisecond
	for end := time.Now().Add(c.Patience); time.Now().Before(end); {
		before, err := c.read()
		if err != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(look):
		}
		after, err := c.read()
		if err != nil || quiet.Others(before, after, 0) <= c.Limit {
			return
		}
	}
}

func (c *Children) once(ctx context.Context, cell Cell) (load.Sample, error) {
	self, err := os.Executable()
	if err != nil {
		return load.Sample{}, fmt.Errorf("report: %w", err)
	}
	program := self
	if c.Program != nil {
		program = cmp.Or(c.Program(cell), self)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, c.Timeout, fmt.Errorf("report: %s %s hangs", cell.Workload, cell.System))
	defer cancel()
	var out, diag bytes.Buffer
	cmd := exec.CommandContext(ctx, program, c.Args(cell)...) //nolint:gosec // this program again, or its companion
	cmd.Stdout, cmd.Stderr = &out, &diag
	hog, err := c.startHog(ctx, self, cell)
	if err != nil {
		return load.Sample{}, err
	}
	before, quietErr := c.read()
	runErr := cmd.Run()
	after, _ := c.read()
	hogged := hog.stop()
	if ctx.Err() != nil {
		return load.Sample{}, context.Cause(ctx)
	}
	if runErr != nil {
		return load.Sample{}, fmt.Errorf("report: %s %s: %w: %s", cell.Workload, cell.System, runErr, firstLines(diag.Bytes()))
	}
	var a Answer
	if err := json.Unmarshal(out.Bytes(), &a); err != nil {
		return load.Sample{}, fmt.Errorf("report: %s %s: %w", cell.Workload, cell.System, err)
	}
	s, err := a.unpack()
	if err == nil && quietErr == nil {
		own := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime() + hogged
		s.Others = max(0, quiet.Others(before, after, own)-unused(cell))
	}
	return s, err
}

// unused is the part of the machine that a workload leaves to others on purpose.
func unused(cell Cell) float64 {
	spec, err := load.Lookup(cell.Workload)
	if err != nil || spec.Procs == 0 {
		return 0
	}
	return max(0, 1-float64(spec.Procs)/float64(runtime.NumCPU()))
}

// busy says whether a process computes beside the workload. Not all that is measured is
// a workload of the list.
func busy(cell Cell) bool {
	spec, err := load.Lookup(cell.Workload)
	return err == nil && spec.Busy
}

// hog is a process that computes; nil is none.
type hog struct{ cmd *exec.Cmd }

func (c *Children) startHog(ctx context.Context, self string, cell Cell) (*hog, error) {
	if !busy(cell) {
		return nil, nil //nolint:nilnil // nothing has to compute
	}
	h := &hog{exec.CommandContext(ctx, self, c.HogArgs...)} //nolint:gosec // this program again
	// Wait closes the pipe, and the system does if this process is killed.
	if _, err := h.cmd.StdinPipe(); err != nil {
		return nil, fmt.Errorf("report: %w", err)
	}
	return h, h.cmd.Start()
}

// stop ends the process and returns how long it has computed.
func (h *hog) stop() time.Duration {
	if h == nil {
		return 0
	}
	_ = h.cmd.Process.Kill() // it does not end by itself
	_ = h.cmd.Wait()
	return h.cmd.ProcessState.UserTime() + h.cmd.ProcessState.SystemTime()
}

func firstLines(b []byte) []byte {
	const most = 600
	return bytes.TrimSpace(b[:min(len(b), most)])
}
