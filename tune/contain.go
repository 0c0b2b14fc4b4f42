package tune

import (
	"context"
	"log/slog"
	"runtime/debug"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/internal/panics"
)

// contain calls f, which is the program's, and logs a panic or a Goexit as the bus does. No line is
// left out, since nothing counts these. A Goexit goes on afterwards.
func contain(b *bus.Bus, where string, about slog.Attr, f func()) {
	ended := false
	defer func() {
		if !ended {
			logPanic(b, where, about, recover())
		}
	}()
	f()
	ended = true
}

// logPanic takes nil for a Goexit.
func logPanic(b *bus.Bus, where string, about slog.Attr, value any) {
	defer func() { _ = recover() }() // the logger may be what has failed, and nobody is left to tell
	text := "called runtime.Goexit"
	if value != nil {
		text = "panicked: " + panics.Text(value)
	}
	b.Config().Logger.LogAttrs(context.Background(), slog.LevelError, "panic contained",
		slog.String("bus", b.Name()), slog.String("where", where), slog.String("error", "tune: "+where+" "+text),
		slog.String("stack", string(debug.Stack())), about)
}
