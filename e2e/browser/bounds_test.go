package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
)

func TestAValueIsMarkedIfTheBoundsWouldRefuseIt(t *testing.T) {
	t.Parallel()
	b := bustest.New(t, bus.Config{})
	bustest.Stage(t, b, "pay", bus.StageConfig{Concurrency: 100, Batch: 4, HandlerTimeout: time.Second}, succeed)
	address := serveUI(t, b, tune.Options{Open: true, Bounds: map[string]tune.Bound{
		"concurrency": {Max: 64}, "batch": {Max: 64}, "handler_timeout": {Min: 1}, "retry_max_elapsed": {Min: 1, Max: 60}, "egress_cap": {Min: 1},
	}})
	patch(t, address, `{"actor":"ann","reason":"r","settings":{"retry_max_elapsed":"5s"}}`)
	p := openPage(t, address+"#/stages/pay")
	p.waitFor(".group summary")
	p.with("model.js", `document.querySelector(".group details").open = true;`)
	assert.Empty(t, evaluate[[]string](p, `[...document.querySelectorAll("[aria-invalid]")].map((e) => e.id)`), "what is in force is no change")
	for _, c := range []struct {
		setting, text string
		marked        bool
		why           string
	}{
		{"retry_max_elapsed", "0s", false, "the program's own"},
		{"handler_timeout", "0s", true, "below Min, and not the program's own"},
		{"batch", "0", true, "what adapts is above every Max"},
		{"concurrency", "65", true, "above Max"},
	} {
		field := "#stages-" + c.setting
		p.fill(field, c.text)
		p.until(fmt.Sprintf(`document.querySelector(%q).closest(".changed")`, field))
		assert.Equal(t, c.marked, evaluate[bool](p, fmt.Sprintf(`document.querySelector(%q).hasAttribute("aria-invalid")`, field)), c.why)
	}
}
