package tune_test

import (
	"bytes"
	"context"
	"log/slog"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

func errorsTo(out *bytes.Buffer) bus.Config {
	return bus.Config{Logger: slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: slog.LevelError}))}
}

func TestEachEntryThatAuditHasFailedOnIsLogged(t *testing.T) {
	for text, end := range map[string]func(){"disk full": func() { panic("disk full") }, "runtime.Goexit": runtime.Goexit} {
		var log bytes.Buffer
		bustest.Run(t, errorsTo(&log), func(t *testing.T, b *bus.Bus) {
			a := newAPI(t, b, tune.Options{Audit: func(e api.Entry) {
				if e.Seq != 2 {
					end()
				}
			}})
			for range 3 {
				require.Equal(t, 200, patchBus(a, `{"max_handlers":3}`, "").Code)
			}
			require.Equal(t, 2, strings.Count(log.String(), "where=audit"))
			for _, part := range []string{"seq=1\n", "seq=3\n", text, "contain_test.go"} {
				require.Contains(t, log.String(), part)
			}
		})
	}
}

func TestAPanicOfRevealIsLogged(t *testing.T) {
	var log bytes.Buffer
	bustest.Run(t, errorsTo(&log), func(t *testing.T, b *bus.Bus) {
		s := bustest.Stage(t, b, "s", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return bus.DeadLetter("no") })
		bustest.Start(t, b)
		require.NoError(t, s.TryPublish(&bus.Envelope{Payload: 1}))
		synctest.Wait()
		a := newAPI(t, b, tune.Options{Reveal: func(bus.Letter) (any, map[string]string) { panic("no order") }})
		id := strconv.FormatUint(b.Letters().List(bus.LetterFilter{})[0].ID, 10)
		require.Equal(t, 200, do(a, "GET", "/v1/letters/"+id+"/content", "").Code)
		for _, part := range []string{"where=reveal", "no order", "id=" + id + "\n"} {
			require.Contains(t, log.String(), part)
		}
	})
}

// brokenLog ends each call for an error as end does.
type brokenLog struct {
	slog.Handler

	end func()
}

func (brokenLog) Enabled(_ context.Context, l slog.Level) bool { return l == slog.LevelError }

func (l brokenLog) Handle(context.Context, slog.Record) error {
	l.end()
	return nil
}

func TestAuditGoesOnIfTheLogFailsAsWell(t *testing.T) {
	for _, end := range []func(){func() { panic("log") }, runtime.Goexit} {
		bustest.Run(t, bus.Config{Logger: slog.New(brokenLog{end: end})}, func(t *testing.T, b *bus.Bus) {
			calls := 0
			a := newAPI(t, b, tune.Options{Audit: func(api.Entry) { calls++; end() }})
			for n := range 3 {
				require.Equal(t, 200, patchBus(a, `{"max_handlers":3}`, "").Code)
				require.Equal(t, n+1, calls)
			}
		})
	}
}
