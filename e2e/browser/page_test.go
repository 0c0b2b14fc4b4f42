package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
)

// browser is one Chromium for all tests; each has a page of its own.
var browser context.Context

func TestMain(m *testing.M) {
	os.Exit(func() int {
		end, err := startBrowser()
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			if os.Getenv("CI") != "" {
				return 1
			}
		}
		defer end()
		return m.Run()
	}())
}

var errNoBrowser = errors.New("no chromium in PATH: the tests of the page are skipped; Debian's package is chromium-headless-shell")

func startBrowser() (end func(), err error) {
	path := ""
	// The first is the same engine without a window around each page, and needs less of the processors.
	for _, name := range []string{"chromium-headless-shell", "chromium", "chromium-browser", "google-chrome"} {
		if path, err = exec.LookPath(name); err == nil {
			break
		}
	}
	if err != nil {
		return func() {}, errNoBrowser
	}
	o := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path),
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true),
		// The first two are chromedp's. With the others the window of each test would start processes that nobody uses.
		chromedp.Flag("disable-features", "Translate,BlinkGenPropertyTrees,"+
			"WebUIOmniboxPopup,WebUIOmniboxAimPopup,PreloadTopChromeWebUI,SpareRendererForSitePerProcess"))
	if os.Geteuid() == 0 {
		o = append(o, chromedp.NoSandbox) // Chromium does not start as root with it
	}
	alloc, stop := chromedp.NewExecAllocator(context.Background(), o...)
	ctx, cancel := chromedp.NewContext(alloc)
	if err := chromedp.Do(ctx); err != nil {
		cancel()
		stop()
		return func() {}, fmt.Errorf("chromium does not start: %w", err)
	}
	browser = ctx //nolint:fatcontext // one browser for all tests
	return func() { cancel(); stop() }, nil
}

// page is a tab that notes what a page must not do.
type page struct {
	*testing.T
	ctx  context.Context
	host string
	mu   struct {
		sync.Mutex
		asked  []string // addresses
		faults []string
	}
}

// expected are faults that the browser itself reports when a test takes the
// server away or sends a wrong token.
func openPage(t *testing.T, address string, expected ...string) *page {
	t.Helper()
	if browser == nil {
		t.Skip(errNoBrowser)
	}
	u, err := url.Parse(address)
	require.NoError(t, err)
	p := &page{T: t, host: u.Host}
	ctx, cancel := chromedp.NewContext(browser, chromedp.WithNewBrowserContext(), chromedp.WithListener(p.note))
	p.ctx = ctx
	t.Cleanup(func() {
		if t.Failed() {
			p.explain()
		}
		cancel()
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, f := range p.mu.faults {
			if !containsAny(f, expected) {
				t.Error("the page reports:", f)
			}
		}
		for _, a := range p.mu.asked {
			if u, err := url.Parse(a); err != nil || u.Host != p.host {
				t.Error("the page asks elsewhere:", a)
			}
		}
	})
	require.NoError(t, chromedp.Do(ctx)) // the tab lives as long as the context of its first action
	p.do(chromedp.EmulateViewport(1280, 800), chromedp.Navigate(address))
	return p
}

// openTimeless is openPage for a server whose time does not keep pace. It stops the page's clock, by
// which the figures would seem late every five seconds: the page would connect anew, and bar some writes meanwhile.
func openTimeless(t *testing.T, address string) *page {
	t.Helper()
	p := openPage(t, address)
	p.do(chromedp.Evaluate[chromedp.Void](`{ const now = Date.now(); Date.now = () => now; }`))
	return p
}

func containsAny(s string, parts []string) bool {
	for _, part := range parts {
		if strings.Contains(s, part) {
			return true
		}
	}
	return false
}

func (p *page) note(event any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch e := event.(type) {
	case *network.EventRequestWillBeSent:
		p.mu.asked = append(p.mu.asked, e.Request.URL)
	case *runtime.EventExceptionThrown:
		p.mu.faults = append(p.mu.faults, fmt.Sprintf("%s %+v", e.ExceptionDetails.Text, e.ExceptionDetails.Exception))
	case *runtime.EventConsoleAPICalled:
		if e.Type == runtime.ConsoleAPICalledTypeError || e.Type == runtime.ConsoleAPICalledTypeWarning {
			p.mu.faults = append(p.mu.faults, fmt.Sprintf("console %s: %s", e.Type, e.Args[0].Value))
		}
	case *log.EventEntryAdded:
		if e.Entry.Level == log.EntryLevelError || e.Entry.Level == log.EntryLevelWarning {
			p.mu.faults = append(p.mu.faults, fmt.Sprintf("%s: %s %s", e.Entry.Source, e.Entry.Text, e.Entry.URL))
		}
	}
}

// explain shows what was to be seen when the test failed.
func (p *page) explain() {
	if text, err := run(p, chromedp.Evaluate[string]("location.href + '\\n' + document.body.innerText")); err == nil {
		p.Log(text)
	}
}

// patience is for what never comes, not for what is slow: the test then says what it has
// waited for and what the page shows, and the others still run.
const patience = time.Minute

func run[T any](p *page, a chromedp.Action[T]) (T, error) {
	ctx, cancel := context.WithTimeout(p.ctx, patience)
	defer cancel()
	return chromedp.Run(ctx, a)
}

func (p *page) do(steps ...chromedp.Action[chromedp.Void]) {
	p.Helper()
	for _, s := range steps {
		_, err := run(p, s)
		require.NoError(p, err)
	}
}

// until waits for a JavaScript expression to be true, and for the page to draw what it knows by then,
// which it does in a timer. An expression that throws, since an element is missing for a moment, is
// not true yet: the exception would end the polling without an answer.
func (p *page) until(expr string) {
	p.Helper()
	holds := `async () => {
		try { if (!(` + expr + `)) return false; } catch { return false; }
		await new Promise((drawn) => { setTimeout(() => setTimeout(drawn)); });
		return true;
	}`
	_, err := run(p, chromedp.PollFunction[chromedp.Void](holds, chromedp.WithPollingTimeout(0)))
	require.NoError(p, err, "waiting for %s", expr)
}

func (p *page) shows(text string) {
	p.Helper()
	p.until(fmt.Sprintf("document.body.innerText.includes(%q)", text))
}

func (p *page) waitFor(selector string) {
	p.Helper()
	p.until(fmt.Sprintf("document.querySelector(%q)?.checkVisibility()", selector))
}

// press clicks the first button or link whose text begins so, in the dialog if one
// is open.
func (p *page) press(text string) {
	p.Helper()
	find := fmt.Sprintf(`[...(document.querySelector("dialog") ?? document).querySelectorAll("button, a, summary")].find((e) => (e.getAttribute("aria-label") ?? e.innerText ?? "").trim().startsWith(%q) && !e.disabled && e.checkVisibility())`, text)
	p.until("(" + find + ".click(), true)") // in one step, or it could be gone again
}

func (p *page) keys(keys ...string) {
	p.Helper()
	for _, k := range keys {
		p.do(chromedp.KeyEvent(k))
	}
}

// fill types into a field in place of what is there.
func (p *page) fill(selector, text string) {
	p.Helper()
	p.waitFor(selector)
	p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf("document.querySelector(%q).select()", selector)))
	p.keys(text)
}

func evaluate[T any](p *page, expr string) T {
	p.Helper()
	v, err := run(p, chromedp.Evaluate[T](expr))
	require.NoError(p, err)
	return v
}
