package browsertest

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/internal/gobuild"
)

var running = flag.String("url", "", "look at an example that runs already: what it printed")

// patience bounds what a test waits for.
const patience = testenv.Patience

// browserPath finds a Chromium, or skips the test.
func browserPath(t *testing.T) string {
	if os.Getenv("QUORUMLOCK_TEST_BROWSER") == "" {
		t.Skip("takes minutes: QUORUMLOCK_TEST_BROWSER=1 runs it")
	}
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome", "chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	t.Skip("no chromium here: on Debian, apt-get install chromium")
	return ""
}

// built is where the example is built, once for all tests.
var built string

func TestMain(m *testing.M) {
	var err error
	if built, err = os.MkdirTemp("", "browsertest-"); err != nil {
		panic(err)
	}
	code := m.Run()
	_ = os.RemoveAll(built)
	os.Exit(code)
}

var build = sync.OnceValues(func() (binary string, err error) {
	binary = filepath.Join(built, "dashboard")
	return binary, gobuild.Program{Dir: "../../examples", Args: []string{"./dashboard"}}.Build(binary)
})

// serve runs the example, which is what a newcomer opens, and returns its address.
func serve(t *testing.T, args ...string) string {
	if *running != "" {
		return *running
	}
	binary, err := build()
	require.NoError(t, err)
	example := exec.Command(binary, append(args, "-http", "127.0.0.1:0", "-for", "15m")...)
	example.Stderr = os.Stderr
	lines, err := example.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, example.Start())
	t.Cleanup(func() {
		require.NoError(t, example.Process.Signal(os.Interrupt))
		require.NoError(t, example.Wait(), "it ends cleanly, with pages of live changes open")
	})
	line, err := bufio.NewReader(lines).ReadString('\n')
	require.NoError(t, err)
	return strings.TrimSpace(strings.TrimPrefix(line, "open "))
}

// A browser is a tab of one that notes what pages complain about.
type browser struct {
	t   *testing.T
	ctx context.Context
	url string

	mu     sync.Mutex
	wrongs []string
}

func openBrowser(t *testing.T, args ...string) *browser {
	return startBrowser(t, browserPath(t), serve(t, args...))
}

func startBrowser(t *testing.T, path, url string) *browser {
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.Flag("disable-dev-shm-usage", true),
		chromedp.WSURLReadTimeout(patience))
	if os.Geteuid() == 0 {
		options = append(options, chromedp.NoSandbox) // which root cannot have
	}
	allocator, cancel := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(cancel)
	return openTab(t, allocator, url)
}

// openTab opens another tab if ctx is that of one, and starts a browser if not.
func openTab(t *testing.T, ctx context.Context, url string) *browser {
	ctx, cancelTab := chromedp.NewContext(ctx)
	t.Cleanup(cancelTab)
	// Each tab has a limit of its own, since one browser may serve many tests.
	bounded, cancelBound := context.WithTimeout(ctx, 10*time.Minute)
	t.Cleanup(cancelBound)
	b := &browser{t: t, ctx: bounded, url: url}
	require.NoError(t, chromedp.Listen(ctx, func(event any) {
		b.mu.Lock()
		defer b.mu.Unlock()
		switch e := event.(type) {
		case *log.EventEntryAdded:
			if e.Entry.Level == log.EntryLevelError {
				b.wrongs = append(b.wrongs, e.Entry.Text+" "+e.Entry.URL)
			}
		case *runtime.EventExceptionThrown:
			b.wrongs = append(b.wrongs, e.ExceptionDetails.Text)
		}
	}))
	_, err := chromedp.Call(ctx, log.Enable, cdp.Empty{})
	require.NoError(t, err)
	return b
}

// newTab opens another tab of the same browser, which outlasts the limit of b.
func (b *browser) newTab(t *testing.T) *browser {
	return openTab(t, context.WithoutCancel(b.ctx), b.url)
}

func (b *browser) run(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	require.NoError(b.t, chromedp.Do(b.ctx, steps...))
}

// look opens a page in a colour scheme and a size.
func (b *browser) look(page, scheme string, width, height int64) {
	b.t.Helper()
	b.resize(scheme, width, height)
	b.run(chromedp.Navigate(b.url+page), chromedp.WaitVisible("h1"))
}

// resize gives the page that is open another colour scheme and size.
func (b *browser) resize(scheme string, width, height int64) {
	b.t.Helper()
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
	})
	require.NoError(b.t, err)
	b.run(chromedp.EmulateViewport(width, height))
	applied := fmt.Sprintf(`innerWidth === %d && matchMedia("(prefers-color-scheme: %s)").matches`, width, scheme)
	for late := time.Now().Add(patience); !eval[bool](b, applied); {
		require.True(b.t, time.Now().Before(late), applied)
	}
}

func eval[T any](b *browser, script string) (v T) {
	b.t.Helper()
	v, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](script))
	require.NoError(b.t, err, script)
	return v
}

// fits fails if the page can be scrolled sideways.
func (b *browser) fits(page string) {
	b.t.Helper()
	wide := eval[[]string](b, `[...document.querySelectorAll("main *, header *")].filter(e =>
		e.getBoundingClientRect().right > innerWidth + 1 && !e.closest(".hide, thead, .skip")).map(e => e.outerHTML.slice(0, 120))`)
	require.Empty(b.t, wide, page)
	require.LessOrEqual(b.t, eval[int](b, `document.documentElement.scrollWidth - innerWidth`), 0, page)
}

// torn are words that are broken over two lines though they would fit on one.
const torn = `(() => {
	const wrong = [], range = document.createRange();
	const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
	for (let t; t = texts.nextNode();) {
		if (!t.parentElement.checkVisibility() || t.parentElement.closest(".hide, thead")) continue;
		for (const word of t.data.matchAll(/\S{1,16}(?!\S)/g)) {
			if (/\S/.test(t.data[word.index - 1] || " ")) continue;
			range.setStart(t, word.index);
			range.setEnd(t, word.index + word[0].length);
			if (new Set([...range.getClientRects()].map(r => Math.round(r.top))).size > 1) wrong.push(word[0]);
		}
	}
	for (const t of document.querySelectorAll("time")) if (t.getClientRects().length > 1) wrong.push(t.textContent);
	return wrong;
})()`

// contrast is the least contrast of text to what is behind it, by WCAG 2.
const contrast = `(() => {
	const parse = c => (c.match(/[\d.]+/g) || []).map(Number);
	const light = c => { const [r, g, b] = c.map(v => { v /= 255; return v <= .04045 ? v / 12.92 : ((v + .055) / 1.055) ** 2.4 });
		return .2126 * r + .7152 * g + .0722 * b };
	const behind = e => { for (; e; e = e.parentElement) { const c = parse(getComputedStyle(e).backgroundColor);
		if (c.length === 3 || c[3] > .99) return c } return [255, 255, 255] };
	let worst = [99, ""];
	for (const e of document.querySelectorAll("body *")) {
		if (![...e.childNodes].some(n => n.nodeType === 3 && n.data.trim()) || !e.checkVisibility()) continue;
		const a = light(parse(getComputedStyle(e).color)), b = light(behind(e));
		const ratio = (Math.max(a, b) + .05) / (Math.min(a, b) + .05);
		if (ratio < worst[0]) worst = [ratio, e.outerHTML.slice(0, 100)];
	}
	return {ratio: worst[0], where: worst[1]};
})()`

var everyPage = []string{"cluster", "locks", "locks?prefix=nothing", "lock?name=invoice/4712", "lock?name=gateway/acme",
	"lock?name=tariffs", "sessions", "session?id=1.1.1", "elections", "jobs", "busiest",
	"live?prefix=task/"}

// One example and one browser serve these tests, which come one after the other.
func TestPages(t *testing.T) {
	b := openBrowser(t)
	for _, test := range []struct {
		name string
		run  func(*testing.T, *browser)
	}{
		{"ClusterPage", testClusterPage}, // first, so that the charts are there in every look
		{"EveryPageInEveryLook", testEveryPageInEveryLook},
		{"LiveChanges", testLiveChanges},
		{"PagesRenewThemselves", testPagesRenewThemselves},
		{"WithoutJavaScript", testWithoutJavaScript},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, b.newTab(t)) })
	}
}

// The singletons and then the members stand directly under the health, and the latency chart has both lines, with each label on its grid line.
func testClusterPage(t *testing.T, b *browser) {
	b.look("cluster", "light", 1280, 800)
	b.await("#latency .key")
	require.Equal(t, "singletons", eval[string](b, `document.querySelector("#health ~ :not(.health)").id`))
	require.Equal(t, "Members", eval[string](b, `document.querySelector("#singletons ~ :not(.health)").caption.textContent`))
	chart := eval[struct {
		Lines      []float64
		Misaligned float64
	}](b, `(() => {
		const box = selector => document.querySelector("#latency " + selector).getBoundingClientRect();
		return {
			lines: [...document.querySelectorAll("#latency .line")].map(e => e.getTotalLength()),
			misaligned: Math.abs(box(".ticks :first-child").top - box("svg").top) + Math.abs(box(".ticks :last-child").bottom - box("svg").bottom),
		};
	})()`)
	require.Len(t, chart.Lines, 2)
	require.Positive(t, min(chart.Lines[0], chart.Lines[1]))
	require.Less(t, chart.Misaligned, 2.0)
}

// In light and dark, on a desk, a tablet and a phone: text can be read, also to who listens, and nothing sticks out.
func testEveryPageInEveryLook(t *testing.T, b *browser) {
	backs := make(map[string]bool)
	for _, page := range everyPage {
		b.look(page, "light", 1280, 800)
		for _, width := range []int64{1280, 768, 360} {
			for _, scheme := range []string{"light", "dark"} {
				b.resize(scheme, width, 800)
				where := fmt.Sprintf("%s, %s, %d wide", page, scheme, width)
				b.fits(where)
				require.Empty(t, eval[[]string](b, torn), where)
				b.reads(where)
				backs[eval[string](b, `getComputedStyle(document.body).backgroundColor`)] = true
			}
			b.speaks(fmt.Sprintf("%s, %d wide", page, width))
		}
	}
	require.Len(t, backs, 2, "light and dark differ")
	b.look("locks?limit=50", "light", 390, 820)
	require.Less(t, eval[int](b, `document.documentElement.scrollHeight`), 5000, "fifty locks on a phone")
	b.speaksOfLocks()
	require.Empty(t, b.complaints())
}

// With several groups the page shows each, and leadership of one can be handed over, without
// scripts too.
func TestGroups(t *testing.T) {
	if *running != "" {
		t.Skip("that example may have one group")
	}
	b := openBrowser(t, "-groups", "3")
	b.look("cluster", "light", 1200, 900)
	for _, scheme := range []string{"light", "dark"} {
		for _, width := range []int64{1200, 360} {
			b.resize(scheme, width, 900)
			require.NotZero(t, eval[int](b, `[...document.querySelectorAll("details")].filter(d => d.open = true).length`))
			b.fits("cluster")
			b.reads("cluster")
		}
	}
	_, err := chromedp.Call(b.ctx, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true})
	require.NoError(t, err)
	for late, text := time.Now().Add(patience), ""; !strings.Contains(text, "Raft leadership was transferred"); {
		require.True(t, time.Now().Before(late), "a busy replica may decline, but not forever: %s", text)
		b.look("cluster", "light", 1200, 900)
		form := "#actions details"
		to := eval[string](b, `document.querySelector("#actions [name=replica] option:last-child")?.value ?? ""`)
		if to == "" {
			continue // a replica is not offered if it leads all groups, or is too busy to answer
		}
		b.run(
			chromedp.Click(form+" summary"), chromedp.SetValue(form+" [name=replica]", to), chromedp.SetValue(form+" [name=group]", "2"),
			chromedp.SendKeys(form+" [name=by]", "ann"), chromedp.SendKeys(form+" [name=reason]", "spread"),
			chromedp.Submit(form+" form"),
		)
		b.await("main p[role=alert], p[role=status] + #health") // of the next page: it did not work, or it is done
		text, err = chromedp.Run(b.ctx, chromedp.TextContent("main"))
		require.NoError(t, err)
	}
}

// Without a quorum, the next step can be read without scrolling, on a phone too.
func TestOutage(t *testing.T) {
	if *running != "" {
		t.Skip("that example has a quorum")
	}
	b := openBrowser(t, "-down", "2")
	b.look("cluster", "light", 1280, 800)
	b.await("#singletons .badge.warn")
	for _, page := range []string{"elections", "locks?limit=8", "lock?name=invoice/4712", "sessions", "cluster"} {
		b.look(page, "light", 1280, 800)
		for _, width := range []int64{1280, 360} {
			for _, scheme := range []string{"light", "dark"} {
				b.resize(scheme, width, 800)
				where := fmt.Sprintf("%s, %s, %d wide", page, scheme, width)
				b.fits(where)
				require.Empty(t, eval[[]string](b, torn), where)
				b.reads(where)
			}
		}
	}
	require.Less(t, eval[float64](b, `document.querySelector(".health.bad #next-step").getBoundingClientRect().bottom`), 800.0)
	require.Empty(t, b.complaints())
}

func (b *browser) reads(page string) {
	b.t.Helper()
	worst := eval[struct {
		Ratio float64
		Where string
	}](b, contrast)
	require.GreaterOrEqual(b.t, worst.Ratio, 4.5, "%s: %s", page, worst.Where)
	require.Equal(b.t, 1, eval[int](b, `document.querySelectorAll("h1").length`), page)
	require.Equal(b.t, 1, eval[int](b, `document.querySelectorAll("main").length`), page)
	unlabelled := eval[[]string](b, `[...document.querySelectorAll("input:not([type=hidden]), select")].filter(e => !e.labels.length).map(e => e.outerHTML)`)
	require.Empty(b.t, unlabelled, page)
	uncaptioned := eval[int](b, `[...document.querySelectorAll("table")].filter(e => !e.caption || e.querySelector("th:not([scope])")).length`)
	require.Zero(b.t, uncaptioned, page)
}

// complaints are the errors that the browser noted: what the policy refused, too.
func (b *browser) complaints() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.wrongs
}

// Everything but live changes can be read, searched and paged with scripts off, and a
// hold can be ended.
func testWithoutJavaScript(t *testing.T, b *browser) {
	_, err := chromedp.Call(b.ctx, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true})
	require.NoError(t, err)
	text := func(selector string) string {
		s, err := chromedp.Run(b.ctx, chromedp.TextContent(selector))
		require.NoError(t, err, selector)
		return s
	}
	b.look("locks", "light", 1200, 800)
	require.Contains(t, text("main"), "gateway/acme")
	b.run(chromedp.Click(".pager a[rel=next]"), chromedp.WaitVisible(".pager a[rel=prev]"))
	require.Contains(t, text("main"), "invoice/47")
	require.NotContains(t, text("main"), "gateway/acme")
	b.run(chromedp.SendKeys("#find", "invoice/4712"), chromedp.Submit("#find"), chromedp.WaitNotPresent(".pager"))
	b.run(chromedp.Click("tbody th a"), chromedp.WaitVisible("h1.name"))
	require.Contains(t, text("main"), "8 waiting")
	b.look("live", "light", 1200, 800)
	require.Contains(t, text("noscript"), "Live events require JavaScript")

	b.look("lock?name=invoice/4750", "light", 1200, 800)
	b.run(
		chromedp.Click("details.danger summary"),
		chromedp.SendKeys("details.danger [name=by]", "ann"), chromedp.SendKeys("details.danger [name=reason]", "stuck"),
		chromedp.Submit("details.danger form"), chromedp.WaitVisible("[role=status]"),
	)
	require.Contains(t, text("main"), "The hold was force-released")
	require.Contains(t, text("main"), "This lock is not held")
	require.Empty(t, b.complaints())
}

// Changes come by themselves, a lost hold among them, and stop coming when paused.
func testLiveChanges(t *testing.T, b *browser) {
	b.look("live?prefix=task/", "light", 1200, 800)
	// A busy machine may lose other holds before.
	b.run(chromedp.Poll[chromedp.Void](`[...document.querySelectorAll("#feed li.lost")].some(e => e.textContent.includes("watchdog"))`, chromedp.WithPollingTimeout(patience)))
	require.Equal(t, "live", eval[string](b, `document.getElementById("status").textContent`))
	b.run(chromedp.Click("#pause"))
	require.Equal(t, "true", eval[string](b, `document.getElementById("pause").getAttribute("aria-pressed")`))
	b.run(chromedp.Click("#clear"))
	require.Zero(t, eval[int](b, `document.querySelectorAll("#feed li").length`))
	b.run(chromedp.Poll[chromedp.Void](`waiting.length > 2`, chromedp.WithPollingTimeout(patience)))
	require.Zero(t, eval[int](b, `document.querySelectorAll("#feed li").length`))
	b.run(chromedp.Click("#pause"))
	require.NotZero(t, eval[int](b, `document.querySelectorAll("#feed li").length`))
	require.Empty(t, b.complaints())
}

// A page renews itself where it stands: what is filled in stays, and so does the place. When no
// answer comes, it says so in place of how the cluster was.
func testPagesRenewThemselves(t *testing.T, b *browser) {
	b.look("lock?name=invoice/4712", "light", 1200, 500)
	b.run(chromedp.Click("details.danger summary"), chromedp.SendKeys("details.danger [name=reason]", "it is stuck"))
	const state = `[document.querySelector("details.danger").open, document.querySelector("details.danger [name=reason]").value,
		document.activeElement.name, String(scrollY > 0)].join()`
	before := eval[string](b, state)
	require.Equal(t, "true,it is stuck,reason,true", before)
	b.renewed()
	require.Equal(t, before, eval[string](b, state))

	healthy := chromedp.Poll[chromedp.Void](`document.body.innerText.includes("Healthy")`, chromedp.WithPollingTimeout(patience)) // a majority may be late to answer
	b.look("cluster", "light", 1200, 800)
	b.run(healthy)
	b.cutOff(true)
	b.await("#late")
	require.NotContains(t, eval[string](b, `document.body.innerText`), "Healthy")
	b.cutOff(false)
	b.run(healthy)
	require.True(t, eval[bool](b, `document.getElementById("late").hidden`))
}

// renewed waits until the page is as of a later time, without having been loaded again.
func (b *browser) renewed() {
	b.t.Helper()
	eval[bool](b, `window.seen = document.querySelector(".asof").textContent, true`)
	b.run(chromedp.Poll[chromedp.Void](`window.seen && window.seen !== document.querySelector(".asof").textContent`, chromedp.WithPollingTimeout(patience)))
}

// cutOff lets no request of the page reach its replica.
func (b *browser) cutOff(off bool) {
	b.t.Helper()
	eval[bool](b, fmt.Sprintf(`window.connected ??= window.fetch, window.fetch = %t ? () => Promise.reject(new TypeError("cut off")) : window.connected, true`, off))
}

func (b *browser) await(selector string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeoutCause(b.ctx, patience, errors.New("waited for "+selector))
	defer cancel()
	require.NoError(b.t, chromedp.Do(ctx, chromedp.WaitVisible(selector)))
}
