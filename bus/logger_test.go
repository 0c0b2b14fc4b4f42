package bus_test

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
)

// lockedBuffer is a log that may be written to from several goroutines.
type lockedBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

// lines returns the records since the last time.
func (b *lockedBuffer) lines(t *testing.T) (out []map[string]any) {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	for d := json.NewDecoder(&b.buf); d.More(); {
		var m map[string]any
		require.NoError(t, d.Decode(&m))
		delete(m, "time")
		out = append(out, m)
	}
	return out
}

func TestLoggerGetsChangesOfState(t *testing.T) {
	var log lockedBuffer
	c := bus.Config{Name: "orders", Logger: slog.New(slog.NewJSONHandler(&log, nil))}
	bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
		bustest.Start(t, b)
		s.Suspend(bus.Hold{By: "ops", Why: "release"})
		s.Resume("ops")
		for range 1000 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}), "nothing is logged for an envelope")
		}
		bustest.Drain(t, b)
		var states []any
		for _, m := range log.lines(t) {
			require.Equal(t, "INFO", m["level"])
			require.Equal(t, "orders", m["bus"])
			require.Equal(t, "state changed", m["msg"])
			states = append(states, m["state"])
			if m["state"] == "suspended" {
				require.Equal(t, []any{"s", "ops", "release"}, []any{m["stage"], m["by"], m["why"]})
			}
		}
		require.Equal(t, []any{"started", "suspended", "resumed", "draining", "closed"}, states)
	})
}

// A controller that flaps must not flood the log, and the last line on a matter
// must be what holds.
func TestChangesAreLoggedOnceASecond(t *testing.T) {
	var log lockedBuffer
	c := bus.Config{Logger: slog.New(slog.NewJSONHandler(&log, nil))}
	bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
		bustest.Start(t, b)
		log.lines(t)
		lines := func() (out [][]any) {
			for _, m := range log.lines(t) {
				out = append(out, []any{m["stage"], m["state"], m["by"], m["left_out"]})
			}
			return out
		}
		for i := range 100 {
			require.NoError(t, s.Tune(func(c *bus.StageConfig) { c.Concurrency = i + 2 }))
			s.Suspend(bus.Hold{By: "controller"})
			s.Resume("controller")
			b.Pause(bus.Hold{By: "controller"})
			b.Resume("controller")
		}
		s.Suspend(bus.Hold{By: "ops"})
		require.Equal(t, [][]any{
			{"s", "tuned", "", 0.0},
			{"s", "suspended", "controller", 0.0},
			{"s", "resumed", "controller", 0.0},
			{"", "paused", "controller", 0.0},
			{"", "resumed", "controller", 0.0},
		}, lines(), "the first of each comes at once")

		time.Sleep(1500 * time.Millisecond)
		require.ElementsMatch(t, [][]any{
			{"s", "tuned", "", 98.0},
			{"s", "suspended", "ops", 198.0},
			{"", "resumed", "controller", 197.0},
		}, lines(), "and what holds when the second is over")

		time.Sleep(time.Minute)
		require.Empty(t, lines())
		s.Resume("ops")
		s.Suspend(bus.Hold{By: "ops"})
		s.Resume("ops")
		require.Equal(t, [][]any{{"s", "resumed", "ops", 0.0}, {"s", "suspended", "ops", 0.0}}, lines())
		bustest.Drain(t, b)
		require.Equal(t, [][]any{{"", "draining", "", nil}, {"s", "resumed", "ops", 0.0}, {"", "closed", "", nil}}, lines(),
			"the end of the bus hides nothing")
	})
}

// A stage that panics all the time must not flood the log.
func TestPanicsAreLoggedOnceASecond(t *testing.T) {
	var log lockedBuffer
	c := bus.Config{Logger: slog.New(slog.NewJSONHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))}
	bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
		boom := func(context.Context, *bus.Envelope) error { panic("boom") }
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, boom)
		other := bustest.Stage(t, b, "other", bus.StageConfig{}, boom)
		bustest.Start(t, b)
		burst := func() {
			for range 100 {
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
			}
			synctest.Wait()
		}
		time.Sleep(time.Minute)
		burst()
		require.NoError(t, other.TryPublish(&bus.Envelope{}))
		synctest.Wait()
		lines := log.lines(t)
		require.Len(t, lines, 2, "one for each stage")
		require.Equal(t, []any{"ERROR", "panic contained", "s", "handler", 0.0}, []any{
			lines[0]["level"], lines[0]["msg"], lines[0]["stage"], lines[0]["where"], lines[0]["left_out"],
		})
		require.Contains(t, lines[0]["error"], "boom")
		require.Contains(t, lines[0]["stack"], "logger_test.go:", "the place that panicked")
		time.Sleep(time.Second)
		burst()
		lines = log.lines(t)
		require.Len(t, lines, 1)
		require.Equal(t, 99.0, lines[0]["left_out"])
		require.EqualValues(t, 200, readStage(s).Panics, "the statistics are exact")
	})
}

// A stall of one shard hides none of another.
func TestStallsAreLoggedForEachShard(t *testing.T) {
	var log lockedBuffer
	c := bus.Config{Shards: 3, Stall: 100 * time.Millisecond, Logger: slog.New(slog.NewJSONHandler(&log, nil))}
	bustest.Run(t, c, func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error {
			time.Sleep(10 * time.Second)
			return nil
		})
		bustest.Start(t, b)
		for range 3 {
			require.NoError(t, s.TryPublish(&bus.Envelope{}))
		}
		time.Sleep(500 * time.Millisecond)
		var shards []string
		for _, m := range log.lines(t) {
			if why, ok := m["why"].(string); ok && m["state"] == "stalled" {
				shards = append(shards, why[:len("shard 0")])
			}
		}
		require.ElementsMatch(t, []string{"shard 0", "shard 1", "shard 2"}, shards)
	})
}

// failsAfterAccepts is a journal that takes accepts and nothing else.
func failsAfterAccepts() *logbook {
	return &logbook{fail: func(op bus.Op) error {
		if op == bus.OpAccept {
			return nil
		}
		return errFails
	}}
}

// The statistics say that entries are missing, and nothing but the log says why.
func TestJournalErrorsAreLoggedOnceASecond(t *testing.T) {
	eachMode(t, func(t *testing.T, shards int) {
		var log lockedBuffer
		logger := slog.New(slog.NewJSONHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		bustest.Run(t, bus.Config{Name: "orders", Shards: shards, Logger: logger, Journal: failsAfterAccepts()}, func(t *testing.T, b *bus.Bus) {
			s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
			bustest.Start(t, b)
			for _, leftOut := range []float64{0, 9} {
				for range 10 {
					require.NoError(t, s.TryPublish(&bus.Envelope{}))
					synctest.Sleep(100 * time.Millisecond)
				}
				require.Equal(t, []map[string]any{{
					"level": "ERROR", "msg": "journal failed", "bus": "orders", "stage": "s",
					"entries": 1.0, "error": errFails.Error(), "left_out": leftOut,
				}}, log.lines(t))
			}
			require.EqualValues(t, 20, bustest.Drain(t, b).Stats.JournalErrors, "the statistics are exact")
		})
	})
}

// stalledLog is a log whose reader takes nothing until flows is closed.
type stalledLog struct {
	lockedBuffer

	flows chan struct{}
}

func (l *stalledLog) Write(p []byte) (int, error) {
	<-l.flows
	return l.lockedBuffer.Write(p)
}

func TestNoWorkWaitsForTheLineOnAJournalError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &stalledLog{flows: make(chan struct{})}
		logger := slog.New(slog.NewJSONHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		b := bustest.New(t, bus.Config{Logger: logger, Journal: failsAfterAccepts()})
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
		bustest.Start(t, b)
		call := func() {
			_, err := s.Call(t.Context(), &bus.Envelope{})
			require.NoError(t, err)
			synctest.Sleep(time.Second)
		}
		for range 5 {
			call()
		}
		close(log.flows)
		synctest.Wait()
		require.Len(t, log.lines(t), 1, "no further ones have piled up behind it")
		call()
		require.Equal(t, 4.0, log.lines(t)[0]["left_out"])
		bustest.Drain(t, b)
	})
}

// The line is no end of an envelope: a report that counted it would tell of work that may be done again.
func TestALineOnAJournalErrorDoesNotSpoilTheReport(t *testing.T) {
	for name, stalls := range map[string]time.Duration{"slow": 10 * time.Second, "stalled": time.Hour} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := &stalledLog{flows: make(chan struct{})}
				logger := slog.New(slog.NewJSONHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
				b := bustest.New(t, bus.Config{Logger: logger, Journal: failsAfterAccepts()})
				s := bustest.Stage(t, b, "s", bus.StageConfig{}, acknowledge)
				bustest.Start(t, b)
				require.NoError(t, s.TryPublish(&bus.Envelope{}))
				time.AfterFunc(stalls, func() { close(log.flows) })
				defer time.Sleep(stalls)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				r, err := b.Shutdown(ctx)
				require.NoError(t, err)
				require.Zero(t, r.Untold)
				require.NoError(t, r.Stats.Check())
				require.Equal(t, stalls < time.Minute, len(log.lines(t)) == 1, "the program may exit next")
			})
		})
	}
}
