package browsertest

import (
	"encoding/json"
	"flag"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// This file has the steps that the tests on real pods take in the browser.

var podShots = flag.String("pod-screenshots", "", "write the pages of the tests on real pods into this directory")

// shows is the condition that an element is visible, and has all these texts.
func shows(selector string, texts ...string) string {
	list, _ := json.Marshal(append([]string{""}, texts...)) // strings always have an encoding
	return fmt.Sprintf(`[...document.querySelectorAll(%q)].some(e => e.checkVisibility() && %s.every(text => e.innerText.includes(text)))`, selector, list)
}

// showsTime is the condition that an element has this time, to the second.
func showsTime(selector string, at time.Time) string {
	return fmt.Sprintf(`[...document.querySelectorAll(%q)].some(e => Math.floor(Date.parse(e.dateTime) / 1000) === %d)`, selector+" time", at.Unix())
}

// fact is an expression for the text of the fact with this label, or for undefined.
func fact(label string) string {
	return fmt.Sprintf(`[...document.querySelectorAll("main dt")].find(e => e.textContent === %q)?.nextElementSibling.innerText`, label)
}

// named is the address of the page or the JSON of one key, singleton or job.
func named(page, name string) string { return page + "?name=" + url.QueryEscape(name) }

// until waits until all conditions hold at once. The page may renew itself meanwhile, or give way to the answer to a form.
func (b *browser) until(conditions ...string) {
	b.t.Helper()
	testenv.Await(b.t, patience, func() error { return b.check(conditions) })
}

// visit loads a page until all conditions hold at once. That is faster than to wait for its renewals.
func (b *browser) visit(page string, conditions ...string) {
	b.t.Helper()
	testenv.Await(b.t, patience, func() error {
		b.look(page, "light", 1280, 800)
		return b.check(conditions)
	})
}

func (b *browser) check(conditions []string) error {
	list := "[Boolean(" + strings.Join(conditions, "), Boolean(") + ")]"
	page, err := chromedp.Run(b.ctx, chromedp.Evaluate[struct {
		Failed int
		Text   string
	}](`({failed: `+list+`.indexOf(false), text: document.body.innerText})`))
	if err == nil && page.Failed >= 0 {
		err = fmt.Errorf("%s does not hold on this page:\n%s", conditions[page.Failed], page.Text)
	}
	return err
}

func (b *browser) text(selector string) string {
	b.t.Helper()
	return eval[string](b, fmt.Sprintf(`document.querySelector(%q).innerText`, selector))
}

// onEachPod lets the tab talk to one pod after the other.
func (b *browser) onEachPod(pods []*pod, look func(*pod)) {
	defer func(before string) { b.url = before }(b.url)
	for _, p := range pods {
		b.url = p.url()
		look(p)
	}
}

// click waits for the element within the patience, which chromedp's own wait would outlast.
func (b *browser) click(selector string) {
	b.t.Helper()
	b.await(selector)
	b.run(chromedp.Click(selector))
}

// fill opens the form of an action, and fills it in.
func (b *browser) fill(form, by, reason string) {
	b.t.Helper()
	b.click(form + " summary")
	b.run(chromedp.SendKeys(form+" [name=by]", by), chromedp.SendKeys(form+" [name=reason]", reason))
}

// submit presses the form's button, and waits for the next page.
func (b *browser) submit(form string) {
	b.t.Helper()
	eval[bool](b, `window.isFormerPage = true`)
	b.click(form + " button")
	b.until(`!window.isFormerPage`, `document.readyState === "complete"`)
}

// checkLayout checks the open page on a desk and on a phone, each in another colour scheme. It leaves the page at the phone's width.
func (b *browser) checkLayout(name string) {
	b.t.Helper()
	for _, look := range []struct {
		scheme string
		width  int64
	}{{"dark", 1280}, {"light", 360}} {
		where := fmt.Sprintf("%s-%d", name, look.width)
		if *podShots != "" {
			b.photograph(where, look.width)
		}
		b.resize(look.scheme, look.width, 800)
		assert.Empty(b.t, eval[[]string](b, torn), where)
		// The browser does not keep the layout of a closed form up to date.
		eval[bool](b, `window.closedForms = document.querySelectorAll("details:not([open])"), closedForms.forEach(e => e.open = true), true`)
		b.fits(where)
		b.reads(where)
		eval[bool](b, `closedForms.forEach(e => e.open = false), true`)
	}
	b.speaks(name)
}

// photograph writes a picture of the whole page.
func (b *browser) photograph(name string, width int64) {
	b.t.Helper()
	b.resize("light", width, 800)
	b.resize("light", width, eval[int64](b, `document.documentElement.scrollHeight`))
	png, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	require.NoError(b.t, err)
	require.NoError(b.t, os.WriteFile(filepath.Join(*podShots, name+".png"), png, 0o644))
}
