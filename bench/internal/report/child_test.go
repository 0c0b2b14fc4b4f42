package report

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bench/internal/load"
	"github.com/sedabus/seda/bench/internal/quiet"
)

// asChild makes the test binary a child, which does what its two arguments say.
const asChild = "SEDA_TEST_AS_CHILD"

func TestMain(m *testing.M) {
	if os.Getenv(asChild) == "" {
		os.Exit(m.Run())
	}
	if err := child(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(3)
	}
}

func child(what, text string) error {
	switch what {
	case "say":
		_, err := fmt.Print(text)
		return err
	case "fail":
		return errors.New(text)
	}
	conn, err := new(net.Dialer).DialContext(context.Background(), "tcp", text)
	if err != nil {
		return err
	}
	if what == "hog" { // tells what its input is, and stays until that ends
		input, err := os.Stdin.Stat()
		if err != nil {
			return err
		}
		if _, err := fmt.Fprint(conn, input.Mode()&os.ModeNamedPipe != 0); err != nil {
			return err
		}
		_, err = io.Copy(conn, os.Stdin)
		return err
	}
	_, err = io.Copy(os.Stdout, conn) // answers what it is told to
	return err
}

func children(t *testing.T, args ...string) *Children {
	t.Helper()
	t.Setenv(asChild, "1")
	t.Setenv("GORACE", "atexit_sleep_ms=0")
	return &Children{Args: func(Cell) []string { return args }, Limit: 1, Timeout: time.Hour}
}

// meeting returns an address for a child to call, and what waits for the call.
func meeting(t *testing.T) (address string, accept func() net.Conn) {
	t.Helper()
	ln, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, ln.Close()) })
	return ln.Addr().String(), func() net.Conn {
		conn, err := ln.Accept()
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
}

func measuring(ctx context.Context, c *Children, workload string) <-chan error {
	ended := make(chan error, 1)
	go func() {
		_, err := c.Measure(ctx, Cell{workload, "chan"})
		ended <- err
	}()
	return ended
}

// awaitEnd returns when the process at the other end is gone.
func awaitEnd(conn net.Conn) { _, _ = io.Copy(io.Discard, conn) }

func TestMeasureTellsWhatWentWrongAndDoesNotTryAgain(t *testing.T) {
	for want, args := range map[string][]string{
		"lost 3":                                {"say", `{"error":"lost 3"}`},
		load.ErrUnsupported.Error():             {"say", `{"unsupported":true}`},
		"W1 chan: unexpected end of JSON input": {"say", ""},
		"W1 chan: exit status 3: panic: oh":     {"fail", "panic: oh" + strings.Repeat("!", 5000)},
	} {
		c, tries := children(t), 0
		c.Tries, c.Limit = 3, -1
		c.Args = func(Cell) []string { tries++; return args }
		s, err := c.Measure(t.Context(), Cell{"W1", "chan"})
		require.ErrorContains(t, err, want)
		assert.Equal(t, want == load.ErrUnsupported.Error(), errors.Is(err, load.ErrUnsupported))
		assert.Less(t, len(err.Error()), 1000)
		assert.Zero(t, s)
		assert.Equal(t, 1, tries)
	}
}

func TestMeasureRepeatsWhatWasNoisy(t *testing.T) {
	for name, want := range map[string]struct {
		others              []float64 // in each try
		tries, taken, count int
	}{
		"quiet at once":       {[]float64{0.05}, 3, 1, 1},
		"until it is quiet":   {[]float64{0.5, 0.05}, 3, 2, 2},
		"the quietest counts": {[]float64{0.5, 0.3, 0.4}, 3, 3, 2},
		"once at least":       {[]float64{0.5}, 0, 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			c, taken := children(t), 0
			c.Tries, c.Limit = want.tries, 0.1
			c.Args = func(Cell) []string {
				taken++
				return []string{"say", fmt.Sprintf(`{"sample":{"messages":%d}}`, taken)}
			}
			var machine quiet.Reading
			c.machine = func() (quiet.Reading, error) { // so long that the child's own time is nothing
				machine.Total += 100 * time.Hour
				machine.Busy += time.Duration(want.others[taken-1] * float64(100*time.Hour))
				return machine, nil
			}
			s, err := c.Measure(t.Context(), Cell{"W1", "chan"})
			require.NoError(t, err)
			assert.Equal(t, want.taken, taken)
			assert.EqualValues(t, want.count, s.Messages)
			assert.InDelta(t, want.others[want.count-1], s.Others, 0.001)
		})
	}
}

func TestMeasureRunsTheProgramOfTheCell(t *testing.T) {
	c := children(t, "say", "{}")
	c.Program = func(cell Cell) string {
		return map[string]string{"peer": filepath.Join(t.TempDir(), "missing")}[cell.System]
	}
	_, err := c.Measure(t.Context(), Cell{"W1", "chan"})
	require.NoError(t, err)
	_, err = c.Measure(t.Context(), Cell{"W1", "peer"})
	require.ErrorContains(t, err, "missing")
}

func TestMeasureEndsAChildThatHangs(t *testing.T) {
	address, _ := meeting(t)
	c := children(t, "ask", address)
	c.Timeout = 20 * time.Millisecond
	require.ErrorContains(t, <-measuring(t.Context(), c, "W1"), "W1 chan hangs")
}

func TestMeasureEndsWithItsContext(t *testing.T) {
	address, accept := meeting(t)
	ctx, cancel := context.WithCancel(t.Context())
	ended := measuring(ctx, children(t, "ask", address), "W1")
	conn := accept()
	cancel()
	require.ErrorIs(t, <-ended, context.Canceled)
	awaitEnd(conn)
}

func TestTheHogLivesAsLongAsTheMeasurement(t *testing.T) {
	address, acceptChild := meeting(t)
	hogs, acceptHog := meeting(t)
	c := children(t, "ask", address)
	c.HogArgs = []string{"hog", hogs}
	ended := measuring(t.Context(), c, "W3busy")
	conn, hog := acceptChild(), acceptHog()
	piped := make([]byte, len("true"))
	_, err := io.ReadFull(hog, piped)
	require.NoError(t, err)
	assert.Equal(t, "true", string(piped), "by the end of a pipe it learns that its parent was killed")
	_, err = io.WriteString(conn, "{}")
	require.NoError(t, errors.Join(err, conn.Close()))
	require.NoError(t, <-ended)
	awaitEnd(hog)
}
