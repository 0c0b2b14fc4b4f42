package main

import (
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/sedabus/seda/tune"
)

// enter gives the focus to an element and presses Enter on it.
func (p *page) enter(selector string) {
	p.Helper()
	p.waitFor(selector)
	p.with("model.js", "document.querySelector(`"+selector+"`).focus();")
	p.keys(kb.Enter)
}

func (p *page) focused(selector string) {
	p.Helper()
	p.until("!document.querySelector('dialog') && document.activeElement.checkVisibility() && document.activeElement.matches(`" + selector + "`)")
}

// The buttons "Change…" and "Undo" are gone when their dialog closes.
func TestTheFocusStaysNearWhatWasChanged(t *testing.T) {
	t.Parallel()
	p := openPage(t, serveUI(t, newShop(t).bus, tune.Options{Open: true})+"#/stages/pay")
	p.fill("#stages-concurrency", "3")
	p.enter(".apply .main")
	p.confirm("ann")
	p.shows("In force: Handlers at once 3.")
	p.focused(".group")
	p.enter(".said button")
	p.confirm("")
	p.shows("In force: Handlers at once 1.")
	p.focused(".group")
}

// A narrow window shows either all stages or one.
func TestTheFocusFollowsWhatANarrowWindowShows(t *testing.T) {
	t.Parallel()
	p := openPage(t, serveUI(t, newShop(t).bus, tune.Options{Open: true}))
	p.do(chromedp.EmulateViewport(390, 400))
	for _, link := range []string{`.stages a[href="#/stages/ship"]`, `.verdict a[href="#/bus"]`} {
		p.enter(link)
		p.focused(".panel h2")
		p.until("scrollY === 0")
		p.enter(".panel .back")
		p.focused(link)
	}
}
