package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/sedabus/seda/bus"
	"github.com/sedabus/seda/bustest"
	"github.com/sedabus/seda/shedder"
	"github.com/sedabus/seda/tune"
)

// What follows happens to a page that stays open for long, and that several people use.

func TestPurgingOneKindLeavesThoseWhoseErrorIsLonger(t *testing.T) {
	t.Parallel()
	b := bustest.New(t, bus.Config{})
	s := bustest.Stage(t, b, "pay", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error { return bus.DeadLetter(e.Key) })
	news, err := b.Stage("news", bus.StageConfig{Delivery: bus.PubSub})
	require.NoError(t, err)
	_, err = news.Subscribe("mail", bus.StageConfig{}, bus.LagWait, func(_ context.Context, e *bus.Envelope) error {
		e.Slip = bus.Via("pay")
		return nil
	})
	require.NoError(t, err)
	bustest.Start(t, b)
	require.NoError(t, news.Publish(t.Context(), &bus.Envelope{}))
	for _, why := range []string{"status 40", "status 40", "status 404"} {
		require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: why}))
	}
	_, err = b.Shutdown(t.Context())
	require.NoError(t, err)
	p := openPage(t, serveUI(t, b, tune.Options{Open: true}))
	p.press("Dead letters")
	p.press("Purge these")
	p.confirm("ann")
	p.shows("letters purged.")
	require.Len(t, b.Letters().List(bus.LetterFilter{Stage: "pay"}), 1)
	require.Equal(t, 2, b.Letters().Stats().Count, "with that of the subscriber")
	p.press("Changes")
	p.shows("2 letters of stage pay")

	p.press("Dead letters")
	const reasons = ".filter label:nth-child(2) select"
	p.waitFor(reasons)
	require.Subset(t, evaluate[[]string](p, `[...document.querySelector("`+reasons+`").options].map((o) => o.value)`), []string{"invalid", "shed_deadline", "shed_rate"})
	p.choose(reasons, "invalid")
	p.until(`document.querySelectorAll(".letters li").length === 1`)
	p.press("news")
	require.NotContains(t, p.once("Attempts"), "malformed")
	p.with("letters.js", `window.began = [{}, { from: "parse", reason: "shed" }, { from: "parse", reason: "hop_timeout" }].map(m.began);`)
	require.Equal(t, []string{"entered the stage", "entered parse", "parked"}, evaluate[[]string](p, "began"), "a failed hop has not entered its stage")
}

// A tab in the background gets no animation frames, and its title is all that is seen of it.
func TestTheTitleOfAHiddenTabFollows(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	address := serveUI(t, s.bus, tune.Options{Open: true})
	p := openPage(t, address)
	p.until(`document.title.startsWith("Healthy")`)
	p.do(chromedp.Evaluate[chromedp.Void](`void (window.requestAnimationFrame = () => 0)`))
	write(t, http.MethodPost, address, "v1/bus/pause", `{"actor":"ann","reason":"r"}`)
	p.do(chromedp.Poll[chromedp.Void](`document.title.startsWith("Admission is paused")`, chromedp.WithPollingMutation(), chromedp.WithPollingTimeout(0)))
}

func TestWhoSignsInNextWritesUnderTheirOwnName(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	const ann, eve = "the-token-of-ann-1234", "the-token-of-eve-1234"
	a, err := tune.New(s.bus, tune.Options{
		Tokens: []tune.Token{{Name: "ann", Path: tokenFile(t, ann), Role: tune.Write}, {Name: "eve", Path: tokenFile(t, eve), Role: tune.Write}},
	})
	require.NoError(t, err)
	revoked, revoke := context.WithCancel(t.Context()) // the token of eve
	answer := make(chan struct{})
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, end := context.WithCancel(r.Context())
		defer end()
		if strings.HasSuffix(r.Header.Get("Authorization"), eve) {
			if strings.HasSuffix(r.URL.Path, "/pause") {
				revoke()
				<-answer
			}
			if revoked.Err() != nil {
				r.Header.Del("Authorization")
			} else if r.URL.Path == "/v1/events" {
				defer context.AfterFunc(revoked, end)()
			}
		}
		a.ServeHTTP(w, r.WithContext(ctx))
	}))
	let := sync.OnceFunc(func() { close(answer) })
	t.Cleanup(func() { let(); revoke(); a.Close(); srv.Close() })
	p := openPage(t, srv.URL+"/ui/", "401") // also for what was being read at the sign-out
	signIn := func(token string) {
		t.Helper()
		p.fill("#token", token)
		p.press("Sign in")
		p.waitFor("header")
		assert.Empty(t, evaluate[string](p, `document.querySelector(".said").innerText`), "what the one before was told")
		require.False(t, evaluate[bool](p, `!!document.querySelector("dialog")`), "what the one before was asked")
	}
	for _, turn := range []struct{ token, button string }{{ann, "Pause admission"}, {eve, "Resume"}} {
		signIn(turn.token)
		p.press(turn.button)
		p.confirm("")
		p.until(`!document.querySelector("dialog")`)
		if turn.token == ann {
			p.press("Sign out")
		}
	}
	p.shows(" resumed")
	require.Contains(t, evaluate[string](p, "document.body.innerText"), "eve resumed")

	p.press("Pause admission")
	p.confirm("")
	p.shows("does not take your token any more")
	signIn(ann)
	p.do(chromedp.Evaluate[chromedp.Void](`new PerformanceObserver((l) => { window.late ||= l.getEntries().some((e) => e.name.endsWith("/pause")); }).observe({ type: "resource" })`))
	let()
	p.until("window.late")
	p.press("Changes")
	p.until(`document.querySelector("#changes, #token")`)
	require.False(t, evaluate[bool](p, `!!document.querySelector("#token")`), "the refusal of eve has signed ann out")
}

func TestUndoGoesBackToWhatWasReplaced(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	address := serveUI(t, s.bus, tune.Options{Open: true})
	p := openPage(t, address, "412")
	p.press("pay")
	p.fill("#stages-concurrency", "3")
	p.press("Change…")
	p.waitFor("dialog")
	patch(t, address, `{"actor":"somebody","reason":"r","settings":{"concurrency":8}}`)
	p.confirm("ann")
	p.shows("somebody changed these settings while you looked")
	p.press("Change")
	p.press("Undo")
	p.confirm("")
	p.until(`!document.querySelector("dialog")`)
	require.Equal(t, 8, s.pay.Config().Concurrency)
}

// Without a HandlerTimeout and with room in the queue nothing is counted as wrong.
func TestAStageThatStandsStillIsNotHealthy(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	go s.gate.Pass(1)
	_, err := s.pay.Call(t.Context(), &bus.Envelope{}) // so that it is known how long one takes
	require.NoError(t, err)
	s.publish(t, 3, "order")
	pulled, err := s.bus.Stage("pulled", bus.StageConfig{Pull: true})
	require.NoError(t, err)
	require.NoError(t, pulled.Publish(t.Context(), &bus.Envelope{}))
	p := openPage(t, serveUI(t, s.bus, tune.Options{Open: true}))
	p.shows("pay stands still")
	p.shows("1 call has not come back.")
	p.shows("No consumer asks for it.")
	p.press("pulled")
	p.waitFor("#stages-max_outstanding")
	l, err := pulled.Receive(t.Context())
	require.NoError(t, err)
	p.until(`[...document.querySelectorAll('td[data-name="busy"]')].some((td) => td.textContent === "1 pulled")`)
	require.NoError(t, l.Ack())
	s.gate.Open()
	p.shows("Healthy")
}

// Such times cannot be waited for, so that the page judges readings that are made up.
func TestASlowCallIsNoStandstill(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.publish(t, 3, "order")
	p := openPage(t, serveUI(t, s.bus, tune.Options{Open: true}))
	p.do(chromedp.Evaluate[chromedp.Void](`void import("./health.js").then((m) => { window.judge = m.judge; })`))
	p.until("window.judge")
	const first, known = `service: { count: 0, mean: "0s" }`, `service: { count: 9, mean: "30s" }`
	for name, c := range map[string]struct {
		reading string
		still   bool
	}{
		"the first call":              {first + `, in_flight: 1, oldest_in_flight: "4m", oldest_waiting: "4m"`, false},
		"a first call that hangs":     {first + `, in_flight: 1, oldest_in_flight: "6m", oldest_waiting: "6m"`, true},
		"no call at all":              {first + `, in_flight: 0, oldest_waiting: "11s"`, true},
		"a call after a suspension":   {known + `, in_flight: 1, oldest_in_flight: "20s", oldest_waiting: "10m"`, false},
		"a call that hangs":           {known + `, in_flight: 1, oldest_in_flight: "100s", oldest_waiting: "100s"`, true},
		"a topic with a slow partner": {first + `, in_flight: 1, topic: true, waits_for: "subscribers", oldest_waiting: "1m"`, false},
	} {
		assert.Equal(t, c.still, evaluate[bool](p, `judge({ `+c.reading+` }, { quiet: 600, refused: [], dropped: [] }).still`), name)
	}
	p.shows("The first call of pay has run for")
}

// A renewal makes no event.
func TestARenewedLeaseIsShown(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	address := serveUI(t, s.bus, tune.Options{Open: true})
	patch(t, address, `{"actor":"autoscaler","reason":"r","settings":{"concurrency":4},"lease":"1h"}`)
	p := openPage(t, address)
	p.shows("Healthy")
	p.press("pay")
	p.shows("The controller autoscaler steers this")
	patch(t, address, `{"actor":"autoscaler","reason":"r","settings":{"concurrency":4},"lease":"10h"}`)
	p.until(`/steers this, (9|10) h/.test(document.body.innerText)`)
}

// A proxy that gives up waiting says nothing of whether the write was done.
func TestAWriteThatAProxyGaveUpIsDoneOnce(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	a := newAPI(t, s.bus)
	var lost atomic.Bool
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPatch && lost.CompareAndSwap(false, true) {
			a.ServeHTTP(httptest.NewRecorder(), r)
			http.Error(w, "upstream timed out", http.StatusGatewayTimeout)
			return
		}
		a.ServeHTTP(w, r)
	}))
	t.Cleanup(func() { a.Close(); srv.Close() })
	p := openPage(t, srv.URL+"/ui/", "504")
	p.press("pay")
	p.fill("#stages-concurrency", "3")
	p.press("Change…")
	p.confirm("ann")
	p.waitFor("dialog [role=alert]")
	require.Contains(t, evaluate[string](p, "document.body.innerText"), "may be in force or not")
	p.press("Try again")
	p.shows("In force: Handlers at once 3.")
}

// The second attempt is turned away before anybody looks whether the first was done.
func TestADoubtOutlastsARefusalAtTheDoor(t *testing.T) {
	t.Parallel()
	a := newAPI(t, newShop(t).bus)
	keys := make(chan string, 3)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPatch {
			keys <- r.Header.Get("Idempotency-Key")
		}
		switch {
		case r.Method != http.MethodPatch || len(keys) == 3:
			a.ServeHTTP(w, r)
		case len(keys) == 1:
			http.Error(w, "upstream timed out", http.StatusGatewayTimeout)
		default:
			w.Header().Set("Content-Type", "application/problem+json")
			w.WriteHeader(http.StatusTooManyRequests)
			_, _ = w.Write([]byte(`{"reason":"too_many","detail":"too many writes"}`))
		}
	}))
	t.Cleanup(func() { a.Close(); srv.Close() })
	p := openPage(t, srv.URL+"/ui/", "504", "429")
	p.press("pay")
	p.fill("#stages-concurrency", "3")
	p.press("Change…")
	p.confirm("ann")
	p.press("Try again")
	p.shows("too many writes")
	require.Contains(t, evaluate[string](p, "document.body.innerText"), "may be in force or not")
	p.press("Try again")
	p.shows("In force: Handlers at once 3.")
	first := <-keys
	require.Equal(t, []string{first, first}, []string{<-keys, <-keys})
}

func TestAnAnswerThatComesAfterItsDialogIsTold(t *testing.T) {
	t.Parallel()
	for name, said := range map[string]string{"done": "In force: Handlers at once 3.", "lost": "may be in force or not"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, answer := newAPI(t, newShop(t).bus), make(chan struct{})
			srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPatch {
					if <-answer; name == "lost" {
						http.Error(w, "upstream timed out", http.StatusGatewayTimeout)
						return
					}
				}
				a.ServeHTTP(w, r)
			}))
			let := sync.OnceFunc(func() { close(answer) })
			t.Cleanup(func() { let(); a.Close(); srv.Close() })
			p := openPage(t, srv.URL+"/ui/", "504")
			p.press("pay")
			p.fill("#stages-concurrency", "3")
			p.press("Change…")
			p.confirm("ann")
			p.shows("Sending")
			p.press("Cancel")
			p.until(`!document.querySelector("dialog")`)
			p.press("Change…")
			p.waitFor("dialog")
			let()
			p.shows(said)
			require.True(t, evaluate[bool](p, `!!document.querySelector("dialog")`), "the next dialog stays")
		})
	}
}

// The numbers of changes and of points in the charts begin anew with each start of the program.
func TestThePageOutlivesItsProgram(t *testing.T) {
	t.Parallel()
	var (
		serving atomic.Pointer[tune.API]
		after   = make(chan string, 1000) // where the chart of the stage wants to go on
	)
	first := newAPI(t, newShop(t).bus)
	serving.Store(first)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/pay/recent") {
			after <- r.URL.Query().Get("after")
		}
		serving.Load().ServeHTTP(w, r)
	}))
	t.Cleanup(func() { serving.Load().Close(); srv.Close() })
	address := srv.URL + "/ui/"
	p := openPage(t, address)
	p.shows("Healthy")
	patch(t, address, `{"actor":"ann","reason":"before the restart","settings":{"concurrency":4}}`)
	p.shows("before the restart")
	for <-after == "0" { // until it has points
	}

	serving.Store(newAPI(t, newShop(t).bus))
	patch(t, address, `{"actor":"ann","reason":"after the restart","settings":{"concurrency":5}}`)
	first.Close()
	p.shows("after the restart")
	require.NotContains(t, evaluate[string](p, "document.body.innerText"), "before the restart")
	for <-after != "0" { // until it has given them up
	}
}

func newAPI(t *testing.T, b *bus.Bus) *tune.API {
	t.Helper()
	a, err := tune.New(b, tune.Options{Open: true})
	require.NoError(t, err)
	t.Cleanup(a.Close)
	return a
}

// choose picks an option of a list.
func (p *page) choose(selector, value string) {
	p.Helper()
	p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(
		`((e) => { e.value = %q; e.dispatchEvent(new Event("change")); })(document.querySelector(%q))`, value, selector)))
}

func TestAfterARefusedTakeOverTheTimeThatIsShownIsSent(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	address := serveUI(t, s.bus, tune.Options{Open: true})
	patch(t, address, `{"actor":"autoscaler","reason":"r","settings":{"concurrency":4},"lease":"1h"}`)
	p := openPage(t, address+"#/stages/pay", "409", "412")
	p.fill("#stages-concurrency", "5")
	p.press("Change…")
	p.confirm("ann")
	p.shows("Take it over")
	patch(t, address, `{"actor":"autoscaler","reason":"r","settings":{"concurrency":6},"lease":"1h"}`)
	p.press("Take it over")
	p.shows("somebody changed these settings while you looked")
	assert.Equal(t, "30m", evaluate[string](p, `document.querySelector("#ask-length").value`))
	p.choose("#ask-length", "12h")
	p.press("Change")
	require.Regexp(t, `ann holds this, 1[12] h`, p.once("ann holds this"))
}

// The program's own value is sent as null, which means another one when the program has changed it.
func TestAfterAConflictTheValueThatIsShownIsSent(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	address := serveUI(t, s.bus, tune.Options{Open: true})
	patch(t, address, `{"actor":"somebody","reason":"r","settings":{"concurrency":4}}`)
	p := openPage(t, address+"#/stages/pay", "412")
	p.fill("#stages-concurrency", "1")
	p.press("Change…")
	p.waitFor("dialog")
	require.NoError(t, s.pay.Tune(func(c *bus.StageConfig) { c.Concurrency = 8 }))
	p.confirm("ann")
	p.until(`document.querySelector("dialog .changes").innerText.replace(/\s+/g, " ").includes("8 → 1")`)
	p.press("Change")
	p.until(`!document.querySelector("dialog")`)
	require.Equal(t, 1, s.pay.Config().Concurrency)
}

func TestPurgingAllTakesNoMoreThanItSays(t *testing.T) {
	t.Parallel()
	b := bustest.New(t, bus.Config{})
	s := bustest.Stage(t, b, "pay", bus.StageConfig{}, func(_ context.Context, e *bus.Envelope) error { return bus.DeadLetter(e.Key) })
	bustest.Start(t, b)
	require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "seen"}))
	p := openTimeless(t, serveBriskly(t, b, nil)+"#/letters")
	p.press("Purge all")
	p.shows("Purge all 1 dead letter")
	require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "never seen"}))
	p.until(`document.querySelector("nav .badge").innerText === "2"`)
	p.confirm("ann")
	p.shows(" purged.")
	left := b.Letters().List(bus.LetterFilter{})
	require.Len(t, left, 1)
	require.Contains(t, left[0].Error, "never seen")

	fail := func(n int) {
		t.Helper()
		want := b.Letters().Stats().Count + n
		for range n {
			require.NoError(t, s.Publish(t.Context(), &bus.Envelope{Key: "never seen"}))
		}
		p.until(fmt.Sprintf(`document.querySelector("nav .badge")?.innerText === "%d"`, want))
	}
	p.until(`document.querySelector("nav .badge").innerText === "1"`)
	for _, c := range []struct{ filter, button string }{{"n", "Purge these"}, {"v", "Purge those that match"}} {
		fail(1)
		p.fill(".filter input", c.filter)
		p.until(`document.querySelector(".letters .badge")?.innerText === "2"`)
		p.press(c.button)
		p.waitFor("dialog")
		fail(1)
		p.confirm("ann")
		p.until(`!document.querySelector("dialog")`)
		require.Equal(t, 1, b.Letters().Stats().Count, c.button)
		p.until(`!document.querySelector(".letters .badge")`)
	}
	p.fill(".filter input", "#")
	p.shows("None matches.")
	require.True(t, evaluate[bool](p, `document.querySelector(".head .danger").disabled`), "there is no last letter to stop at")

	fail(1000)
	p.fill(".filter input", "s")
	p.shows("These are the oldest 1,000.")
	p.press("Purge these")
	p.waitFor("dialog")
	assert.Contains(t, p.once(""), "also those that are not shown")
	require.NoError(t, b.Tune(func(c *bus.Config) { c.DeadLetters.MaxCount = 1001 }))
	_, err := s.Call(t.Context(), &bus.Envelope{Key: "never seen"})
	require.NoError(t, err)
	require.EqualValues(t, 1, b.Letters().Stats().Evicted, "so that a count does not spare the newcomer")
	p.confirm("ann")
	p.shows("1,000 letters purged.") // what was said of the purge before may still be there
	require.Equal(t, 1, b.Letters().Stats().Count)
	bustest.Drain(t, b)
}

func TestControlsTakeWhatTheHandMeans(t *testing.T) {
	t.Parallel()
	b := bustest.New(t, bus.Config{NewShedder: shedder.Default})
	bustest.Stage(t, b, "pay", bus.StageConfig{MaxWaiters: 10}, func(context.Context, *bus.Envelope) error { return nil })
	p := openPage(t, serveUI(t, b, tune.Options{Open: true})+"#/stages/pay")
	p.waitFor(".group summary")
	p.do(chromedp.Evaluate[chromedp.Void](`document.querySelector(".group summary").click()`))
	p.fill("#stages-max_waiters", "1")
	p.shows("Waiting publishers 10 → 1")
	p.keys("0")
	p.until(`!document.querySelector(".apply")`)
	require.True(t, evaluate[bool](p, `document.querySelector(".group details").open`), "10 is in force, and on the way to 100")
	p.keys("0")
	p.shows("Waiting publishers 10 → 100")

	p.fill("#stages-max_waiters", "2,000")
	p.waitFor("#stages-max_waiters[aria-invalid]")
	require.NotContains(t, p.once(""), "10 → 2", "the beginning of what cannot be read is no change")

	p.do(chromedp.Evaluate[chromedp.Void](`((e) => { e.value = e.max / 2; e.dispatchEvent(new Event("input")); })(document.querySelector("#shedder-max_share").previousElementSibling)`))
	p.shows("Most that it may refuse 0 → ")
	require.Equal(t, "0.5", evaluate[string](p, `document.querySelector("#shedder-max_share").value`), "the middle of a share")

	p.fill("#stages-capacity", "1")
	p.shows("Queue capacity 1024 → 1")
	p.do(chromedp.Evaluate[chromedp.Void](`document.querySelector("#stages-capacity").previousElementSibling.focus()`))
	for _, c := range [][2]string{{kb.ArrowRight, "2"}, {kb.ArrowRight, "3"}, {kb.ArrowLeft, "2"}, {kb.End, "5000"}, {kb.Home, "1"}} {
		p.keys(c[0])
		require.Equal(t, c[1], evaluate[string](p, `document.querySelector("#stages-capacity").value`), "each key moves the slider")
	}
}

func TestAStageThatLacksCreditsIsNotOfferedMoreHandlers(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	store := bustest.Stage(t, s.bus, "store", bus.StageConfig{Full: bus.Credit, Concurrency: 8, Credit: bus.CreditConfig{Window: 1}}, s.gate.Handler(nil))
	require.NoError(t, store.Publish(t.Context(), &bus.Envelope{}))
	p := openPage(t, serveUI(t, s.bus, tune.Options{Open: true})+"#/stages/store")
	p.waitFor(".advice")
	require.Contains(t, evaluate[string](p, `document.querySelector(".advice").innerText`), "each call holds a credit")
}
