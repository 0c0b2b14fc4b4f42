package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/tune"
)

func TestOneHandlerIsNotHandlers(t *testing.T) {
	t.Parallel()
	b, err := bus.New(bus.Config{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	_, err = b.Stage("s", bus.StageConfig{Capacity: 2})
	require.NoError(t, err)
	p := openPage(t, serveUI(t, b, tune.Options{}))
	p.shows("2 envelopes")
	require.Equal(t, "1 handler", evaluate[string](p, `document.querySelector("#stages-concurrency").innerText`))
}

// A handler that only counts takes some 100 ns, which is not nothing.
func TestShortTimesKeepTheirDigits(t *testing.T) {
	t.Parallel()
	p := openPage(t, serveUI(t, newShop(t).bus, tune.Options{Open: true}))
	p.shows("nobody waits")
	evaluate[bool](p, `!!import("./format.js").then((format) => window.time = format.time)`)
	p.until("window.time !== undefined")
	require.Equal(t, []string{"0 s", "166 ns", "1.4 µs", "42 µs", "250 µs", "1.5 ms"},
		evaluate[[]string](p, `["0s", "166ns", "1.44µs", "42.2µs", "250.4µs", "1.5ms"].map(window.time)`))
}
