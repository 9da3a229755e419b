package browsertest

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// This file tests that an open page shows the present state or a stale mark, whatever happens to the pods behind it.

// Conditions of the first page.
const (
	isStale   = `document.body.classList.contains("stale") && document.querySelector("#late").checkVisibility()`
	isHealthy = `document.querySelector("#health.good")?.checkVisibility()`
	hasOutage = `document.querySelector("#health.bad")?.checkVisibility() && !document.body.innerText.includes("Healthy")`
)

// watchAge counts for how many seconds in a row the page shows one answer without a stale mark. It counts the ticks of a timer
// in the page. A busy machine delays them together with the page's own timers, so it cannot raise the count.
const watchAge = `(() => {
	window.watched = {ticks: 0, longest: 0};
	let shown, age = 0;
	setInterval(() => {
		const asOf = document.querySelector(".asof time").dateTime;
		age = asOf === shown && !document.body.classList.contains("stale") ? age + 1 : 0;
		shown = asOf;
		watched.ticks++;
		watched.longest = Math.max(watched.longest, age);
	}, 1000);
	return true;
})()`

// maxUnmarkedTicks is twice the goal of about ten seconds.
const maxUnmarkedTicks = 20

// watchFirstPage opens the first page, and waits until it is healthy. The test fails if the page ever hides its age.
func (b *browser) watchFirstPage() {
	b.t.Helper()
	b.look("cluster", "light", 1280, 800)
	b.until(isHealthy)
	eval[bool](b, watchAge)
	b.t.Cleanup(func() {
		longest := eval[int](b, `watched.longest`)
		b.t.Logf("one answer stood for up to %d s without a stale mark", longest)
		require.LessOrEqual(b.t, longest, maxUnmarkedTicks, "seconds for which one answer stood without a stale mark")
	})
}

// timeUntil waits for a condition of the page, and logs how long that took. A busy machine may take any time.
func (b *browser) timeUntil(what, condition string) {
	b.t.Helper()
	start := time.Now()
	b.until(condition)
	b.t.Logf("%s after %.1f s", what, time.Since(start).Seconds())
}

// The serving pod is frozen until the page has given up a request, and the cluster has given up the pod's keys.
func testLongFreeze(t *testing.T, b *browser, d *deployment) {
	serving := d.pods[0]
	d.proxy.restrict(t, serving)
	b.watchFirstPage()

	abandoned := d.proxy.abandoned.Load()
	serving.freeze(t)
	b.timeUntil("the stale mark came", isStale)
	require.NotContains(t, b.text("body"), "Healthy")
	b.checkLayout("stale")
	testenv.Eventually(t, "the page gives up a request", func() bool { return d.proxy.abandoned.Load() > abandoned })
	awaitJSON(t, d.pods[1], "cluster.json", func(o api.Overview) bool {
		return len(o.Spreads) == 1 && len(o.Spreads[0].Spread.Processes) == len(d.pods)-1
	})

	require.NoError(t, serving.Resume())
	b.timeUntil("the stale mark went", "!("+isStale+")")
	b.timeUntil("the page was healthy", isHealthy)
	d.awaitHealthy(t)
}

// The serving pod is frozen for five seconds of a refresh. Then the other two die.
func testSlowAnswerBeforeOutage(t *testing.T, b *browser, d *deployment) {
	serving := d.pods[0]
	d.proxy.restrict(t, serving)
	b.watchFirstPage()

	serving.freeze(t)
	testenv.Eventually(t, "a refresh waits for the pod", func() bool { return d.proxy.pending.Load() > 0 })
	b.until(fmt.Sprintf(`watched.ticks > %d`, eval[int](b, `watched.ticks`)+4))
	shownAt := eval[string](b, `document.querySelector(".asof time").dateTime`)
	require.NoError(t, serving.Resume())
	b.until(fmt.Sprintf(`document.querySelector(".asof time").dateTime !== %q`, shownAt))

	for _, p := range d.except(serving) {
		p.Kill()
	}
	b.timeUntil("the page was no longer healthy", "!"+isHealthy)
	b.timeUntil("the page showed the outage", hasOutage+` && document.querySelector("#singletons")?.innerText.includes("may have stopped")`)
	b.checkLayout("outage")
}

// The proxy still gives a dead pod its turn. The page goes on with the answers of the others, and names that pod.
func testDeadPodBehindProxy(t *testing.T, b *browser, d *deployment) {
	b.watchFirstPage()
	dead, failed := d.pods[2], d.proxy.failed.Load()
	dead.Kill()
	testenv.Eventually(t, "a refresh meets the dead pod", func() bool { return d.proxy.failed.Load() > failed })
	b.renewed()
	b.timeUntil("the page named the dead pod", shows("#health", dead.config.Name))
	require.NotContains(t, b.text("main"), "Bad Gateway")
}
