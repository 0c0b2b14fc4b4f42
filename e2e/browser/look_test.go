package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

// What follows is what an eye notices on a page under load.

// with runs a script that has a module of the page as m, and waits for its end.
func (p *page) with(module, script string) {
	p.Helper()
	p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(
		`window.ran = false; void Promise.all([import("./%s"), import("./vendor/preact.js")]).then(async ([m, { html, render }]) => { %s }).finally(() => { window.ran = true; })`, module, script)))
	p.until("window.ran")
}

// serveScripted is serveUI with the statistics that the test stores in now, and with edges, if there are any, as the graph.
// It is for openTimeless.
func serveScripted(t *testing.T, edges ...api.Edge) (address string, now *atomic.Pointer[api.Stages]) {
	t.Helper()
	now = new(atomic.Pointer[api.Stages])
	mux := http.NewServeMux()
	mux.Handle("/", newAPI(t, newShop(t).bus))
	mux.HandleFunc("/v1/events", func(w http.ResponseWriter, r *http.Request) {
		for tick := time.Tick(50 * time.Millisecond); r.Context().Err() == nil; <-tick {
			data, err := json.Marshal(now.Load())
			assert.NoError(t, err)
			_, _ = fmt.Fprintf(w, "event: stats\ndata: %s\n\n", data)
			_ = http.NewResponseController(w).Flush() // the page may have gone
		}
	})
	if len(edges) > 0 {
		mux.HandleFunc("/v1/graph", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(api.Graph{Stages: []api.GraphStage{}, Edges: edges}) //nolint:errchkjson // the page may have gone
		})
	}
	srv := httptest.NewServer(mux)
	t.Cleanup(func() { srv.CloseClientConnections(); srv.Close() })
	return srv.URL + "/ui/", now
}

// Only the first four troubled stages are shown, with two notes each.
func TestTheBottleneckComesBeforeLesserTroubles(t *testing.T) {
	t.Parallel()
	p := openPage(t, serveUI(t, newShop(t).bus, tune.Options{Open: true}))
	p.with("health.js", `
		const stages = [{ name: "front" }, { name: "other", waiters: 8, full: "credit" }, { name: "back", parked: 1, depth: 9, capacity: 10 }].map((s) => ({ service: {}, concurrency: 4, ...s }));
		const rates = new Map(["", "front", "other", "back"].map((n) => [n, { in: 100, refused: n === "front" ? [{ why: "full", rate: 50 }] : [], dropped: [] }]));
		window.troubled = m.overall({ now: { bus: {}, stages }, rates, latest: { back: { utilisation: 1 } }, graph: { edges: [{ from: "front", to: "back" }] } }).troubled;`)
	assert.Equal(t, []string{"front", "back", "other"}, evaluate[[]string](p, `troubled.map((x) => x.s.name)`))
	assert.Contains(t, evaluate[string](p, `troubled.find((x) => x.s.name === "back").health.notes[0].text`), "The bottleneck")
	assert.Contains(t, evaluate[string](p, `troubled.find((x) => x.s.name === "other").health.notes[0].text`), "8 publishers wait for credits")
}

// A busy stage further on is not what holds it up.
func TestAStageThatIsFullOfRetriesSaysSo(t *testing.T) {
	t.Parallel()
	p := openPage(t, serveUI(t, newShop(t).bus, tune.Options{Open: true}))
	p.with("health.js", `
		const stages = [{ name: "front", waits_for: "delays", depth: 10, delayed: 10, postponed: 1 }, { name: "back" }].map((s) => ({ service: {}, concurrency: 4, capacity: 10, ...s }));
		const rates = new Map(["", "front", "back"].map((n) => [n, { in: 100, refused: n === "front" ? [{ why: "full", rate: 50 }] : [], dropped: [] }]));
		window.troubled = m.overall({ now: { bus: {}, stages }, rates, latest: { back: { utilisation: 1 } }, graph: { edges: [{ from: "front", to: "back" }] } }).troubled;`)
	assert.Equal(t, []string{"9 envelopes wait for a retry."}, evaluate[[]string](p, `troubled.map((x) => x.health.notes.at(-1).text)`))
}

// Hops stop at a shedder's bound, and a publisher waits for its own shard, long before a stage is full.
func TestAWaitAtOneLookIsNoTrouble(t *testing.T) {
	t.Parallel()
	for text, waits := range map[string]api.Stage{"shedder or credits": {Depth: 1, Parked: 1}, "1 publisher waits for room": {Waiters: 1}} {
		address, now := serveScripted(t)
		set := func(second int64, s api.Stage) {
			s.Name, s.Capacity, s.Concurrency = "pay", 256, 4
			now.Store(&api.Stages{At: time.Unix(second, 0), Bus: api.Bus{Accepted: uint64(second)}, Stages: []api.Stage{s}})
		}
		set(1, api.Stage{})
		p := openTimeless(t, address)
		p.with("model.js", "window.model = m.model;")
		p.until("model.now")
		look := func(second int64, s api.Stage) (verdict string) {
			set(second, s)
			p.until(fmt.Sprintf("model.now.bus.accepted === %d", second))
			p.with("health.js", `const all = m.overall(model); window.verdict = [all.title, all.troubled[0]?.health.notes[0].text ?? m.untroubled(model)].join(": ");`)
			return evaluate[string](p, "verdict")
		}
		first := look(2, waits)
		assert.Contains(t, first, "Healthy")
		assert.NotContains(t, first, "nobody waits")
		look(3, api.Stage{})
		assert.Contains(t, look(4, waits), text, "it keeps happening")
	}
}

// A rate takes two readings. "0/s" before that would say that a bus under load stands still.
func TestARateIsShownOnceItIsKnown(t *testing.T) {
	t.Parallel()
	address, now := serveScripted(t)
	set := func(second uint64, names ...string) {
		stats := api.Stages{At: time.Unix(int64(second), 0), Bus: api.Bus{Accepted: 70 * second}}
		for _, name := range names {
			stats.Stages = append(stats.Stages, api.Stage{Name: name, Capacity: 256, Concurrency: 4, Entered: 70 * second})
		}
		now.Store(&stats)
	}
	set(1, "pay")
	p := openTimeless(t, address)
	p.with("model.js", "window.model = m.model;")
	look := func(second uint64, names ...string) (in []string) {
		set(second, names...)
		p.until(fmt.Sprintf("model.now?.bus.accepted === %d", 70*second))
		p.waitFor("table.stages")
		return evaluate[[]string](p, `[...document.querySelectorAll("td[data-name=in]")].map((e) => e.innerText)`)
	}
	assert.Equal(t, []string{"–"}, look(1, "pay"))
	assert.NotContains(t, p.once("One moment"), "0/s")
	assert.Equal(t, []string{"70/s", "–"}, look(2, "pay", "late"))
	assert.Equal(t, []string{"70/s", "70/s"}, look(3, "pay", "late"), "a new stage does not wait for a whole window")
}

// The rates of the graph look further back than the page's own, and are read more seldom.
func TestTheArrowIntoAStageSaysWhatItAccepts(t *testing.T) {
	t.Parallel()
	address, now := serveScripted(t, api.Edge{To: "pay", Kind: "hop", PerSecond: 500},
		api.Edge{From: "pay", To: "pay", Kind: "hop"},
		api.Edge{From: "pay", To: "failed", Kind: "letter", PerSecond: 8}, api.Edge{To: "failed", Kind: "hop", PerSecond: 2})
	set := func(second uint64) {
		now.Store(&api.Stages{At: time.Unix(int64(second), 0), Bus: api.Bus{Accepted: 80 * second}, Stages: []api.Stage{
			{Name: "pay", Capacity: 256, Concurrency: 4, Accepted: 70 * second, Entered: 90 * second},
			{Name: "failed", Capacity: 256, Concurrency: 4, Accepted: 10 * second, Entered: 10 * second},
		}})
	}
	set(1)
	p := openTimeless(t, address)
	p.with("model.js", "window.model = m.model;")
	arrows := func(second uint64) []string {
		set(second)
		p.until(fmt.Sprintf("model.now?.bus.accepted === %d", 80*second))
		p.waitFor(".flow .from")
		return evaluate[[]string](p, `[...document.querySelectorAll(".flow .from text")].map((e) => e.textContent)`)
	}
	assert.Equal(t, []string{"–", "2/s"}, arrows(1))
	assert.Equal(t, []string{"70/s", "2/s"}, arrows(2), "neither hops nor dead letters come from outside")
}

func TestTheQuestionBeforeSuspendingNamesOnlyAKnownRate(t *testing.T) {
	t.Parallel()
	address, now := serveScripted(t)
	set := func(second uint64) {
		now.Store(&api.Stages{
			At: time.Unix(int64(second), 0), Bus: api.Bus{Accepted: 70 * second},
			Stages: []api.Stage{{Name: "pay", Capacity: 256, Concurrency: 4, Entered: 70 * second}},
		})
	}
	set(1)
	p := openTimeless(t, address)
	p.with("model.js", "window.model = m.model;")
	p.press("pay")
	p.press("Suspend")
	assert.Contains(t, p.once("Its queue stays"), "0 of 256 wait now.")
	p.press("Cancel")

	set(2)
	p.until("model.now.bus.accepted === 140")
	p.press("Suspend")
	p.shows("0 of 256 wait now, 70/s come in.")
}

func TestEveryChartHasAScale(t *testing.T) {
	t.Parallel()
	p := openPage(t, serveUI(t, newShop(t).bus, tune.Options{Open: true}))
	p.with("chart.js", `
		const box = document.body.appendChild(document.createElement("div"));
		let marks;
		CanvasRenderingContext2D.prototype.fillText = function (text) { if (box.contains(this.canvas) && Number(text) > 0) marks++; };
		window.without = [];
		for (let most = 100; most < 900; most += 10) {
			marks = 0;
			render(html`+"`"+`<${m.Chart} key=${most} points=${[{ at: "2030-01-02T03:04:05Z", in: most }]} series=${[{ name: "in", of: "in", colour: "in" }]} />`+"`"+`, box);
			await new Promise((done) => { setTimeout(done); });
			if (!marks) without.push(most);
		}`)
	require.Empty(t, evaluate[[]int](p, "without"), "the axis says only 0")
}

// The second point comes five seconds later, and the page asks every five.
func TestTheFirstPointOfAChartIsDrawn(t *testing.T) {
	t.Parallel()
	p := openPage(t, serveUI(t, newShop(t).bus, tune.Options{Open: true}))
	p.with("chart.js", `
		const box = document.body.appendChild(document.createElement("div"));
		render(html`+"`"+`<${m.Chart} points=${[{ at: "2030-01-02T03:04:05Z", in: 70 }]} series=${[{ name: "in", of: "in", colour: "bad" }]} />`+"`"+`, box);
		await new Promise((done) => { setTimeout(done); });
		const canvas = box.querySelector("canvas"), { data } = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
		window.red = data.some((r, i) => i % 4 === 0 && data[i + 3] > 200 && r > data[i + 2] + 60);`)
	require.True(t, evaluate[bool](p, "red"))
}

// The share of the time of fewer handlers would ask for yet more.
func TestAdviceIsOfTheHandlersThatThereAre(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	a := newAPI(t, s.bus)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/advice") {
			a.ServeHTTP(w, r)
			return
		}
		n := s.pay.Config().Concurrency
		w.Header().Set("Content-Type", "application/json")
		_, _ = fmt.Fprintf(w, `{"concurrency":%d,"utilisation":%g,"for_80":2,"service":"1s"}`, n, 1/float64(n))
	}))
	t.Cleanup(func() { a.Close(); srv.Close() })
	p := openPage(t, srv.URL+"/ui/#/stages/pay")
	p.shows("1 handler, busy 100 %")
	patch(t, srv.URL+"/ui/", `{"actor":"ann","reason":"r","settings":{"concurrency":4}}`)
	require.Contains(t, p.once("4 handlers, busy"), "4 handlers, busy 25 %")
	p.with("health.js", `window.busy = m.judge({ service: {}, concurrency: 4 }, { refused: [], dropped: [] }, { concurrency: 1, utilisation: 1 }).busy;`)
	require.InDelta(t, .25, evaluate[float64](p, "busy"), .001, "nor are they the bottleneck")
}

func TestNoMoreHandlersAreOfferedThanThereAreCredits(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	a := newAPI(t, s.bus)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/advice") {
			a.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = fmt.Fprintf(w, `{"concurrency":%d,"utilisation":1,"for_80":13,"credits":6,"service":"1s"}`, s.pay.Config().Concurrency)
	}))
	t.Cleanup(func() { a.Close(); srv.Close() })
	p := openPage(t, srv.URL+"/ui/#/stages/pay")
	text := p.once("13 would be busy")
	require.Contains(t, text, "no more than 6 run")
	require.Contains(t, text, "Try 6")
	patch(t, srv.URL+"/ui/", `{"actor":"ann","reason":"r","settings":{"concurrency":6}}`)
	require.NotRegexp(t, `Try \d`, p.once("6 handlers, busy"))
}

func TestAPhoneUsesItsWidth(t *testing.T) {
	t.Parallel()
	p := openPage(t, serveUI(t, newShop(t).bus, tune.Options{Open: true})+"#/stages/pay")
	p.do(chromedp.EmulateViewport(390, 740))
	p.fill("#stages-concurrency", "3")
	p.press("Change…")
	p.confirm("ann")
	p.shows("In force")
	assert.Greater(t, evaluate[int](p, `document.querySelector(".said").offsetWidth`), 390/2)
	assert.True(t, evaluate[bool](p, `document.querySelector("header button").offsetTop < document.querySelector("nav").offsetTop`), "beside the name, not in a third row")
}

// The stages of such a bus look idle.
func TestWhatHangsIsTheFirstThingSaid(t *testing.T) {
	t.Parallel()
	address, now := serveScripted(t)
	set := func(second int64, b api.Bus) {
		now.Store(&api.Stages{At: time.Unix(second, 0), Bus: b, Stages: []api.Stage{}})
	}
	set(30, api.Bus{})
	p := openTimeless(t, address)
	p.shows("One moment")
	journal, callback := time.Unix(0, 0), time.Unix(10, 0)
	set(31, api.Bus{JournalHangs: &journal, CallbackHangs: &callback})
	p.shows("The journal hangs")
	p.shows("No call of the journal has returned for 31")
	p.shows("wait for the journal")
	set(32, api.Bus{CallbackHangs: &callback})
	p.shows("A callback hangs")
	p.shows("(OnDone) has not returned for 22")
	p.shows("Results wait")
	set(33, api.Bus{})
	p.shows("Healthy")
}

// Other keys go on, so that the stage does not stand still.
func TestACallThatMayHangIsNotHealthy(t *testing.T) {
	t.Parallel()
	address, now := serveScripted(t)
	set := func(second int64, s api.Stage) {
		s.Name, s.Capacity, s.Concurrency, s.Delivered = "pay", 256, 4, uint64(second)
		s.Depth, s.BehindKeys, s.OldestCall, s.Service = 12, 12, "42s", api.Timing{Count: 900, Mean: "2ms", P99: "5ms"}
		now.Store(&api.Stages{At: time.Unix(second, 0), Stages: []api.Stage{s}})
	}
	set(30, api.Stage{})
	p := openTimeless(t, address)
	p.shows("One moment")
	set(31, api.Stage{Straggler: true})
	p.shows("Work in pay may hang")
	p.shows("A call has run for 42 s; most take up to 5 ms. 12 envelopes wait for a key that is taken.")
	set(32, api.Stage{Straggler: true, Pull: true, WaitsFor: api.WaitsForKeys})
	p.shows("A consumer has held a delivery for 42 s")
	p.shows("More consumers would not help")
	set(33, api.Stage{})
	p.shows("Healthy")
}

// All work of such a bus completes.
func TestAJournalThatFailsIsNotHealthy(t *testing.T) {
	t.Parallel()
	address, now := serveScripted(t)
	set := func(second int64, errors uint64) {
		now.Store(&api.Stages{At: time.Unix(second, 0), Bus: api.Bus{JournalErrors: errors}, Stages: []api.Stage{}})
	}
	set(30, 0)
	p := openTimeless(t, address)
	p.shows("One moment")
	set(31, 12)
	p.shows("The journal fails")
	p.shows("not all recorded")
	set(60, 12)
	p.shows("Healthy")
	p.shows("failed to record since the start: 12")
}

// In an overload each call begins just before its deadline.
func TestCallsThatAreLateAndComeBackDoNotHang(t *testing.T) {
	t.Parallel()
	p := openPage(t, serveUI(t, newShop(t).bus, tune.Options{Open: true}))
	p.with("health.js", `window.titles = [["80ms", "100ms"], ["3s", "100ms"], ["40s", "60s"]].map(([age, p99]) => {
		const stages = [{ name: "pay", stuck: 2, oldest_in_flight: age, service: { count: 900, p99 } }];
		const rates = new Map(["", "pay"].map((n) => [n, { known: true, out: 20, letters: 0, refused: [], dropped: [{ why: "expired" }], droppedSum: 30 }]));
		return m.overall({ now: { bus: {}, stages }, rates, latest: {} }).title.replace(/\s/g, " ");
	});`)
	assert.Equal(t, []string{"60 % of the work fails", "Handlers of pay hang", "Handlers of pay hang"}, evaluate[[]string](p, "titles"))
}

// No handler is busy then, and those that wait for it have the greater troubles.
func TestAStageThatStartsNothingIsNamedAsWhatHoldsOthersUp(t *testing.T) {
	t.Parallel()
	p := openPage(t, serveUI(t, newShop(t).bus, tune.Options{Open: true}))
	p.with("health.js", `window.causes = [
		["next_stage", { waits_for: "delays", depth: 10, delayed: 10 }], ["subscribers", { waits_for: "resume", suspended: true, depth: 10 }],
		["next_stage", { waits_for: "resume", suspended: true, depth: 0 }], ["max_handlers", { waits_for: "delays", depth: 10, delayed: 10 }],
	].map(([waits_for, back]) => {
		const stages = [{ name: "front", waits_for }, { name: "middle" }, { name: "back", ...back }].map((s) => ({ service: {}, concurrency: 4, capacity: 10, ...s }));
		const rates = new Map(["", "front", "middle", "back"].map((n) => [n, { in: 0, refused: n === "front" ? [{ why: "full", rate: 50 }] : [], dropped: [] }]));
		return m.overall({ now: { bus: {}, stages }, rates, latest: {}, graph: { edges: [{ from: "front", to: "middle" }, { from: "middle", to: "back" }] } }).stages[0].cause;
	});`)
	assert.Equal(t, []string{"back", "back", "", ""}, evaluate[[]string](p, "causes"))
}
