package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/tune"
	"github.com/sedabus/seda/tune/api"
)

var errDeclined = errors.New("card declined")

// shop is a small bus whose stage "pay" holds its handlers at a gate.
type shop struct {
	bus  *bus.Bus
	pay  *bus.Stage
	gate *bustest.Gate

	declined atomic.Bool // "bad" fails once
}

func newShop(t *testing.T) *shop {
	t.Helper()
	return newShopOf(t, 0)
}

func newShopOf(t *testing.T, shards int) *shop {
	t.Helper()
	b := bustest.New(t, bus.Config{Name: "corner-shop", Shards: shards})
	s := &shop{bus: b, gate: bustest.NewGate()}
	s.pay = bustest.Stage(t, b, "pay", bus.StageConfig{}, s.gate.Handler(func(_ context.Context, e *bus.Envelope) error {
		if e.Payload == "bad" && s.declined.CompareAndSwap(false, true) {
			return errDeclined
		}
		return nil
	}))
	bustest.Stage(t, b, "ship", bus.StageConfig{}, func(context.Context, *bus.Envelope) error { return nil })
	bustest.Start(t, b)
	t.Cleanup(func() {
		s.gate.Open()
		report, err := b.Shutdown(context.Background())
		require.NoError(t, err)
		require.NoError(t, report.Stats.Check())
	})
	return s
}

func (s *shop) publish(t *testing.T, n int, payload string) {
	t.Helper()
	for range n {
		require.NoError(t, s.pay.Publish(t.Context(), &bus.Envelope{Payload: payload, Slip: bus.Via("ship")}))
	}
}

// serveUI returns the address of the page.
func serveUI(t *testing.T, b *bus.Bus, o tune.Options) string {
	t.Helper()
	a, err := tune.New(b, o)
	require.NoError(t, err)
	srv := httptest.NewServer(a)
	t.Cleanup(func() { a.Close(); srv.Close() })
	return srv.URL + "/ui/"
}

func tokenFile(t *testing.T, token string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(path, []byte(token), 0o600))
	return path
}

// confirm gives the reason that the dialog asks for, and sends.
func (p *page) confirm(name string) {
	p.Helper()
	p.fill("#ask-reason", "test of the page")
	if name != "" {
		p.fill("#ask-name", name)
	}
	// Enter does nothing while the page bars the write, as it does for a moment after the machine has stalled.
	p.do(chromedp.Evaluate[chromedp.Void](`window.submitted = false; document.querySelector("dialog form").addEventListener("submit", () => { submitted = true; })`))
	for range 5 {
		p.waitFor("dialog .main:enabled")
		p.keys(kb.Enter)
		if evaluate[bool](p, "submitted") {
			return
		}
	}
	p.Fatal("Enter does not submit the dialog")
}

func TestAChangeActs(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.publish(t, 5, "order")
	address := serveUI(t, s.bus, tune.Options{Open: true, History: 302, WritesPerSecond: 1e6})
	for range 304 {
		write(t, http.MethodPost, address, "v1/letters/purge", `{"actor":"bob","reason":"r"}`)
	}
	p := openPage(t, address)
	p.shows("bob purged")
	p.shows("1 of 1 busy") // the picture
	p.until(`document.querySelector("tr:first-child [data-name=busy]")?.innerText.trim() === "1 / 1"`)
	p.press("pay")
	p.fill("#stages-concurrency", "3")
	p.press("Change…")
	p.until(`document.querySelector("dialog .changes")?.innerText.replace(/\s+/g, " ").includes("Handlers at once 1 → 3")`)
	require.Equal(t, 1, s.pay.Config().Concurrency, "nothing is sent before the reason is given")
	p.confirm("ann")
	p.shows("In force: Handlers at once 3.")
	require.Equal(t, 3, s.pay.Config().Concurrency)
	p.until(`document.querySelector("tr:first-child [data-name=busy]")?.innerText.trim() === "3 / 3"`)
	p.press("Changes")
	p.waitFor("#changes")
	text := p.once("test of the page")
	assert.Contains(t, text, "These are the latest 300 of 30")
	assert.Regexp(t, "Neither shown nor searched: [23] earlier changes", text) // 3 if it was read anew
	s.bus.SetShedding(false)
	p.press("Overview")
	p.shows("All shedding is off.")
}

// The program's own value may be more than its number, as one that follows the shards.
func TestUndoGoesBackToTheProgramsOwn(t *testing.T) {
	t.Parallel()
	s := newShopOf(t, 2)
	p := openPage(t, serveUI(t, s.bus, tune.Options{Open: true}))
	p.press("pay")
	p.shows("It follows the shards.")
	p.fill("#stages-concurrency", "3")
	p.press("Change…")
	p.confirm("ann")
	p.shows("In force: Handlers at once 3.")
	p.press("Undo")
	p.confirm("")
	p.shows("In force: Handlers at once 2.")
	c := s.pay.Config()
	require.True(t, c.ConcurrencyFollows())
}

func TestNothingIsShownBeforeSignIn(t *testing.T) {
	t.Parallel()
	const token = "a-token-of-enough-length"
	s := newShop(t)
	p := openPage(t, serveUI(t, s.bus, tune.Options{Tokens: []tune.Token{{Name: "ann", Path: tokenFile(t, token), Role: tune.Write}}}), "401")
	p.waitFor("#token")
	require.NotContains(t, evaluate[string](p, "document.documentElement.outerHTML"), "corner-shop")
	p.mu.Lock()
	for _, a := range p.mu.asked {
		require.NotContains(t, a, "/v1/")
	}
	p.mu.Unlock()
	p.fill("#token", "some-other-token-1234")
	p.press("Sign in")
	p.shows("does not know this token")
	p.fill("#token", token+"→") // the keyboard of the test types nothing invisible
	p.press("Sign in")
	p.shows("has a character that is not plain ASCII")
	p.fill("#token", token)
	p.press("Sign in")
	p.shows("corner-shop")
	p.do(chromedp.Reload())
	p.waitFor("#token")
	require.Zero(t, evaluate[int](p, "localStorage.length + sessionStorage.length + document.cookie.length"))
	for _, a := range p.mu.asked {
		require.NotContains(t, a, token)
	}
}

func TestAViewerHasNoControls(t *testing.T) {
	t.Parallel()
	const token = "a-token-of-enough-length"
	s := newShop(t)
	s.gate.Open()
	s.publish(t, 1, "bad")
	p := openPage(t, serveUI(t, s.bus, tune.Options{Tokens: []tune.Token{{Name: "eve", Path: tokenFile(t, token), Role: tune.Read}}}))
	p.fill("#token", token)
	p.press("Sign in")
	p.shows("read only")
	p.press("pay")
	p.shows("Handlers at once")
	const controls = `[...document.querySelectorAll("button, .panel input, .panel select")].filter((e) => e.tagName !== "BUTTON" || /pause|suspend|resume|change|redrive|purge|cancel|undo|try/i.test(e.innerText)).length`
	require.Zero(t, evaluate[int](p, controls))
	p.press("Dead letters")
	p.shows("card declined")
	require.Zero(t, evaluate[int](p, controls))
}

func TestContentsNeedTheirOwnRight(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.gate.Open()
	s.publish(t, 1, "bad")
	const ann, eve = "the-token-of-ann-1234", "the-token-of-eve-1234"
	address := serveUI(t, s.bus, tune.Options{
		Tokens:   []tune.Token{{Name: "ann", Path: tokenFile(t, ann), Role: tune.Read}, {Name: "eve", Path: tokenFile(t, eve), Role: tune.Write}},
		Payloads: []string{"ann"},
		Reveal:   func(bus.Letter) (any, map[string]string) { return "order 17, card hidden", nil },
	})
	p := openPage(t, address)
	look := func(token string) {
		t.Helper()
		p.fill("#token", token)
		p.press("Sign in")
		p.press("Dead letters")
		p.press("pay attempts card declined")
		p.shows("Still to visit")
	}
	look(eve)
	require.False(t, evaluate[bool](p, `document.body.innerText.includes("Content")`))
	p.press("Sign out")
	look(ann)
	p.press("Show")
	p.shows("order 17, card hidden")
}

func TestALetterIsRedriven(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.gate.Open()
	s.publish(t, 1, "bad")
	p := openPage(t, serveUI(t, s.bus, tune.Options{Open: true}))
	p.press("Dead letters")
	p.shows("card declined")
	p.press("Redrive letter")
	p.confirm("ann")
	p.shows("1 letter redriven.")
	p.shows("There are none")
	require.Zero(t, s.bus.Letters().Stats().Count)
}

func TestConflictsOfferTheNextStep(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	address := serveUI(t, s.bus, tune.Options{Open: true})
	p := openPage(t, address, "409", "412")
	p.press("pay")
	p.fill("#stages-concurrency", "3")
	p.press("Change…")
	patch(t, address, `{"actor":"somebody","reason":"r","settings":{"capacity":50}}`)
	p.confirm("ann")
	p.shows("somebody changed these settings while you looked")
	p.press("Change")
	p.shows("In force: Handlers at once 3.")
	require.Equal(t, 50, s.pay.Config().Capacity)

	patch(t, address, `{"actor":"autoscaler","reason":"r","settings":{"concurrency":4},"lease":"1h"}`)
	p.shows("The controller autoscaler steers this")
	p.fill("#stages-concurrency", "5")
	p.press("Change…")
	p.confirm("")
	p.press("Take it over for 30 minutes")
	p.shows("In force: Handlers at once 5.")
	require.Equal(t, 5, s.pay.Config().Concurrency)
	p.shows("ann holds this")
}

// The value that is asked for may have come meanwhile, from a controller that is then shut out.
func TestAChangeOfOwnersAloneIsTold(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	address := serveUI(t, s.bus, tune.Options{Open: true})
	p := openPage(t, address, "409", "412")
	p.press("pay")
	askAfter := func(value, actor, owns string) {
		t.Helper()
		p.fill("#stages-concurrency", value)
		p.press("Change…")
		patch(t, address, `{"actor":"`+actor+`","reason":"r","settings":{"concurrency":`+value+`},"`+owns+`":"1h"}`)
	}
	askAfter("3", "ann", "hold")
	p.confirm("ann")
	p.shows("changed these settings while you looked")
	p.press("Change")
	p.shows("No value changed. Handlers at once: the hold of ann has ended.")

	askAfter("4", "autoscaler", "lease")
	p.confirm("")
	p.shows("changed these settings while you looked")
	p.press("Change")
	p.press("Take it over for 30 minutes")
	p.shows("No value changed. Handlers at once: ann holds it in place of autoscaler.")
}

func patch(t *testing.T, address, body string) {
	t.Helper()
	write(t, http.MethodPatch, address, "v1/stages/pay", body)
}

// write asks the API beside the page at address.
func write(t *testing.T, method, address, path, body string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, strings.TrimSuffix(address, "ui/")+path, strings.NewReader(body))
	require.NoError(t, err)
	r.Header.Set("Content-Type", api.TypeJSON)
	answer, err := http.DefaultClient.Do(r)
	require.NoError(t, err)
	require.NoError(t, answer.Body.Close())
	require.Equal(t, http.StatusOK, answer.StatusCode)
}

func TestTheKeyboardIsEnough(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	p := openPage(t, serveUI(t, s.bus, tune.Options{Open: true}))
	p.shows("Healthy")
	tabTo := func(what string) {
		t.Helper()
		for range 80 {
			p.keys(kb.Tab)
			if evaluate[bool](p, `document.activeElement.matches(":focus-visible") && getComputedStyle(document.activeElement).outlineStyle !== "none" && `+what) {
				return
			}
		}
		t.Fatalf("the focus never comes to %s, or is not to be seen there", what)
	}
	tabTo(`document.activeElement.matches(".stages a") && document.activeElement.innerText === "ship"`)
	p.keys(kb.Enter)
	p.until(`document.querySelector("#stage")?.innerText.endsWith("ship")`)
	p.waitFor("#stages-concurrency")
	tabTo(`document.activeElement.type === "range"`)
	p.keys(kb.ArrowRight, kb.ArrowRight)
	tabTo(`document.activeElement.innerText === "Change…"`)
	p.keys(kb.Enter)
	p.waitFor("#ask-reason")
	p.keys(kb.Escape)
	p.until(`!document.querySelector("dialog") && document.activeElement.innerText === "Change…"`)
	p.keys(kb.Enter)
	p.until(`document.activeElement.id === "ask-reason"`)
	p.keys("by hand", kb.Tab, "ann", kb.Enter)
	p.shows("In force: Handlers at once 3.")

	p.until(`!document.querySelector("dialog")`)
	tabTo(`document.activeElement.id === "stages-concurrency"`) // which selects its text
	p.keys("5", kb.Enter)
	p.until(`document.activeElement.id === "ask-reason"`)
	p.keys("typed", kb.Enter)
	p.shows("In force: Handlers at once 5.")
}

func TestItFitsANarrowScreenBelowAPrefix(t *testing.T) {
	t.Parallel()
	s, err := newScene(192) // 200 stages
	require.NoError(t, err)
	require.NoError(t, s.run(50))
	t.Cleanup(func() { require.NoError(t, s.close()) })
	a, err := tune.New(s.bus, tune.Options{Open: true})
	require.NoError(t, err)
	mux := http.NewServeMux()
	mux.Handle("/ops/bus/", http.StripPrefix("/ops/bus", a))
	srv := httptest.NewServer(mux)
	t.Cleanup(func() { a.Close(); srv.Close() })
	p := openPage(t, srv.URL+"/ops/bus/")
	p.do(chromedp.EmulateViewport(360, 740, chromedp.EmulateMobile))
	p.until(`document.querySelectorAll(".stages tbody tr").length === 200`)
	fits := func(where string) {
		t.Helper()
		require.LessOrEqual(t, evaluate[int](p, "document.documentElement.scrollWidth"), 360, where)
	}
	fits("overview")
	p.press("Limits of the bus")
	p.shows("Handlers at once, all stages")
	fits("bus")
	p.press("← Overview")
	p.press("reserve")
	p.shows("Handlers at once")
	fits("stage")
	p.press("Suspend")
	p.waitFor("#ask-reason")
	fits("dialog")
	p.press("Cancel")
	p.press("Dead letters")
	p.shows("Dead letters")
	fits("letters")
}

// What is drawn for a wide window must not keep a narrow one wide: a phone that is
// turned, or a window beside another.
func TestItFollowsTheWindow(t *testing.T) {
	t.Parallel()
	s, err := newScene(0)
	require.NoError(t, err)
	require.NoError(t, s.run(50))
	t.Cleanup(func() { require.NoError(t, s.close()) })
	p := openPage(t, serveUI(t, s.bus, tune.Options{Open: true}))
	p.press("reserve")
	p.waitFor(".panel .chart canvas")
	p.shows("0 under way") // the topic, in the picture of the flow
	p.until(`(({ scrollWidth, clientWidth }) => clientWidth > 0 && scrollWidth <= clientWidth)(document.querySelector(".flow"))`)
	for _, width := range []int64{1000, 360} {
		p.do(chromedp.EmulateViewport(width, 740))
		p.until(`(({ scrollWidth, clientWidth }) => clientWidth < innerWidth && scrollWidth <= clientWidth)(document.querySelector(".panel"))`)
	}
	p.do(chromedp.Evaluate[chromedp.Void](`void (location.hash = "#/stages/news")`))
	p.until(`document.querySelector("#stage")?.innerText.endsWith("news") && document.querySelector(".advice")`)
	require.Contains(t, evaluate[string](p, `document.querySelector(".advice").innerText`), "A topic has no handlers")
}

func TestASlowCallbackIsTheFirstThingSaid(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.gate.Open()
	slow := make(chan struct{})
	t.Cleanup(func() { close(slow) }) // before the shutdown, which waits for it
	for range 5000 {
		require.NoError(t, s.pay.Publish(t.Context(), &bus.Envelope{OnDone: func(bus.Result) { <-slow }}))
	}
	p := openPage(t, serveUI(t, s.bus, tune.Options{Open: true}))
	p.shows("A callback holds up all handlers")
	p.shows("More handlers do not help")
}

// What a stage waits for is gone for all its shards at once.
func TestManyHeldUpShardsAreSaidOnce(t *testing.T) {
	t.Parallel()
	s := newShopOf(t, 16)
	p := openPage(t, serveUI(t, s.bus, tune.Options{Open: true}))
	for i := range 200 {
		require.NoError(t, s.pay.Publish(t.Context(), &bus.Envelope{Key: fmt.Sprint(i)}))
	}
	p.shows("pay holds up 16 shards")
	p.shows("Handlers have held up 16 shards, one for ")
	require.NotContains(t, evaluate[string](p, "document.body.innerText"), "A handler has held up")
}

func TestAHeldUpShardIsTheFirstThingSaid(t *testing.T) {
	t.Parallel()
	s := newShopOf(t, 2)
	p := openPage(t, serveUI(t, s.bus, tune.Options{Open: true}))
	p.shows("Healthy")
	s.publish(t, 1, "order")
	p.shows("pay holds up shard ")
	p.shows("A handler has held up shard ")
	s.gate.Open()
	p.shows("Healthy")
	for range 2000 {
		require.NoError(t, s.pay.Publish(t.Context(), &bus.Envelope{Key: "one"}))
	}
	p.press("pay")
	p.shows("One key makes 100 % of it")
}

func TestALostConnectionIsSaidAndComesBack(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	a := newAPI(t, s.bus)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	serveOn := func(ln net.Listener) *http.Server {
		srv := &http.Server{Handler: a}
		go func() { _ = srv.Serve(ln) }() // ends with Close
		return srv
	}
	srv := serveOn(ln)
	p := openPage(t, "http://"+ln.Addr().String()+"/ui/", "ERR_")
	p.shows("Healthy")
	require.NoError(t, srv.Close())
	p.shows("The connection is lost.")
	p.shows("not live")
	p.shows("Last known: ")
	require.NoError(t, s.pay.Tune(func(c *bus.StageConfig) { c.Concurrency = 7 }))
	ln, err = net.Listen("tcp", ln.Addr().String())
	require.NoError(t, err)
	srv = serveOn(ln)
	t.Cleanup(func() { _ = srv.Close() })
	p.until(`!document.body.innerText.includes("The connection is lost.")`)
	p.press("pay")
	p.until(`document.querySelector("#stages-concurrency")?.value === "7"`)
}

// serveBriskly is serveUI for a test that cannot wait a second for each reading of the
// statistics. Their time hardly moves, so that what has happened stays in the page's rates
// however slow the test is. latest is the last point of each stage. It is for openTimeless.
func serveBriskly(t *testing.T, b *bus.Bus, latest map[string]api.Point) string {
	t.Helper()
	a := newAPI(t, b)
	mux := http.NewServeMux()
	mux.Handle("/", a)
	mux.HandleFunc("/v1/recent", func(w http.ResponseWriter, _ *http.Request) {
		assert.NoError(t, json.NewEncoder(w).Encode(api.Recent{Points: []api.Point{}, Latest: latest}))
	})
	began := time.Now()
	var readings atomic.Int64 // of all streams: a page that was kept waiting connects again
	mux.HandleFunc("/v1/events", func(w http.ResponseWriter, r *http.Request) {
		for tick := time.Tick(50 * time.Millisecond); r.Context().Err() == nil; <-tick {
			answer := httptest.NewRecorder()
			ask := r.Clone(r.Context())
			ask.URL.Path = "/v1/stages"
			a.ServeHTTP(answer, ask)
			var stats api.Stages
			assert.NoError(t, json.Unmarshal(answer.Body.Bytes(), &stats))
			stats.At = began.Add(time.Duration(readings.Add(1)) * time.Millisecond)
			data, err := json.Marshal(stats)
			assert.NoError(t, err)
			_, _ = fmt.Fprintf(w, "event: stats\ndata: %s\n\n", data)
			_ = http.NewResponseController(w).Flush() // the page may have gone
		}
	})
	srv := httptest.NewServer(mux)
	t.Cleanup(func() { srv.CloseClientConnections(); srv.Close() })
	return srv.URL + "/ui/"
}

// once returns the text of the page at the moment when it has that in it.
func (p *page) once(text string) string {
	p.Helper()
	p.until(fmt.Sprintf("(window.seen = document.body.innerText).includes(%q)", text))
	return evaluate[string](p, "window.seen")
}

func TestWhatWaitsOrIsRefusedIsNotDenied(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	p := openTimeless(t, serveBriskly(t, s.bus, nil))
	p.shows("nobody waits")
	s.publish(t, 6, "order")
	p.until(`document.querySelector("td[data-name=waiting]").innerText.trim().startsWith("5 /")`)
	assert.NotContains(t, p.once(""), "nobody waits")
	s.gate.Open()
	p.shows("nobody waits")

	require.Error(t, s.bus.Publish(t.Context(), "pya", &bus.Envelope{}))
	p.waitFor(".figures .bad")
	assert.NotContains(t, p.once(""), "Nothing is refused")
	assert.Contains(t, p.once(""), "no stage has that name")

	gone, cancel := context.WithCancel(t.Context())
	cancel()
	require.Error(t, s.pay.Publish(gone, &bus.Envelope{}))
	assert.NotContains(t, p.once("the publisher gave up"), "refuses nothing")

	s.publish(t, 1, "bad")
	p.shows("become dead letters")
	ship, _ := s.bus.Lookup("ship")
	ship.Suspend(bus.Hold{By: "ann"})
	defer ship.Resume("ann")
	assert.Contains(t, p.once("Suspended by ann"), "ship is suspended", "pay does work")
	s.bus.Pause(bus.Hold{By: "ann"})
	p.press("ship")
	p.shows("Suspended by ann since")
	p.shows("Admission is paused by ann")
	p.press("Resume")
	assert.NotRegexp(t, `(?m)(by ann|ann has held it)( since [^\n]*\d)?: ?(\.|$)`, p.once("ann has held it"), "a hold without a reason")
}

func TestAPauseHasNoBottleneck(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	p := openTimeless(t, serveBriskly(t, s.bus, map[string]api.Point{"pay": {Concurrency: 1, Utilisation: 1, WaitP99: "7s"}}))
	p.shows("Healthy")
	p.shows("7 s")
	s.bus.Pause(bus.Hold{By: "ann"})
	require.ErrorIs(t, s.pay.Publish(t.Context(), &bus.Envelope{}), bus.ErrPaused)
	require.NotContains(t, p.once("of what comes: admission is paused"), "bottleneck")
	s.bus.Resume("ann")
	require.NoError(t, s.pay.Tune(func(c *bus.StageConfig) { c.Capacity = 1 }))
	for s.pay.TryPublish(&bus.Envelope{}) == nil { // until it is full
	}
	p.shows("It is the bottleneck")
}

func TestAnEndIsNotExplainedAsARefusal(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	p := openTimeless(t, serveBriskly(t, s.bus, nil))
	p.shows("Healthy")
	s.publish(t, 1, "order")
	p.press("pay")
	p.press("In handlers now")
	p.press("Cancel")
	p.confirm("ann")
	p.press("Since the start")
	p.shows("dropped canceled")
	text := p.once("that it had accepted")
	require.NotContains(t, text, "the publisher gave up")
	require.Equal(t, 3, strings.Count(text, "it was cancelled"), "what is wrong, the stage, and its account")
}
