package browsertest

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// This file tests what the pages say about keys and singletons.

// Each key has one part in the tests.
var (
	brokenKey  = keyName(0)
	runningKey = keyName(1)
	movedKey   = keyName(2)
	stalledKey = keyName(3)
	manyKeys   = keyNames(40, 13)
)

const (
	markupError    = `status 502: <b id="injected"> Bad Gateway </b> <img src="x"> &amp; more`
	singletonError = "the bucket does not exist"
	manyError      = "dial tcp 10.20.30.40:5432: connection refused"

	hasNoMarkup = `!document.querySelector("#injected, main img")`
)

func keyNames(first, count int) (names []string) {
	for i := range count {
		names = append(names, keyName(first+i))
	}
	return names
}

func awaitElection(t *testing.T, p *pod, name string, wanted func(api.Election) bool) api.Election {
	t.Helper()
	return awaitJSON(t, p, named("election.json", name), wanted)
}

func isRunning(e api.Election) bool { return e.State == api.StateRunning }

func waitsForRetry(e api.Election) bool { return e.State == api.StateFailing && !e.NextRetry.IsZero() }

// awaitSameFailure waits until the page of each pod shows the failure as the first pod's JSON has it. Each attempt changes both.
func (b *browser) awaitSameFailure(d *deployment, name, problem string) {
	b.t.Helper()
	b.onEachPod(d.pods, func(*pod) {
		testenv.Await(b.t, patience, func() error {
			e := awaitElection(b.t, d.pods[0], name, waitsForRetry)
			b.look(named("election", name), "light", 1280, 800)
			return b.check([]string{
				shows("#state", api.StateFailing), shows("main", e.Owner, problem), hasNoMarkup,
				fact("Attempts") + " === " + strconv.Quote(strconv.Itoa(e.Attempts)),
				showsTime("main", e.FailingSince), showsTime("main", e.NextRetry),
			})
		})
	})
}

func testFailingKey(t *testing.T, b *browser, d *deployment) {
	d.inject(t, fault{Error: markupError}, brokenKey)
	d.inject(t, fault{Error: singletonError}, singletonName) // its backoff needs time to grow too
	testenv.Await(t, patience, func() error {
		e := awaitElection(t, d.pods[0], brokenKey, waitsForRetry)
		calls := d.callsOf(brokenKey)
		if last := calls[len(calls)-1]; !last.Fails || d.podOf(t, e.Owner).config.Name != last.Pod || e.Attempts < 3 {
			return fmt.Errorf("the state is %+v after the calls %+v", e, calls)
		}
		require.Equal(t, markupError, e.Error)
		return nil
	})
	b.awaitSameFailure(d, brokenKey, markupError)
	b.checkLayout("election-failing")

	b.visit(named("lock", brokenKey), shows("main", api.StateFailing), hasNoMarkup)
	b.checkLayout("lock-failing")
	require.Empty(t, b.complaints())
}

// Nobody holds the lock of such a singleton between two attempts.
func testFailingSingleton(t *testing.T, b *browser, d *deployment) {
	d.inject(t, fault{Error: singletonError}, singletonName)
	for _, p := range d.pods {
		d.awaitCall(t, singletonName, func(c call) bool { return c.Fails && c.Pod == p.config.Name })
	}
	b.awaitSameFailure(d, singletonName, singletonError)
	b.checkLayout("singleton-failing")
	b.visit("elections", shows("main tbody tr", singletonName, api.StateFailing))
	b.checkLayout("elections")
	require.Empty(t, b.complaints())
}

// listedNames is an expression for the names in the table of the page "failing".
const listedNames = `[...document.querySelectorAll("main tbody th a")].map(e => e.textContent)`

func lists(names ...string) string {
	return fmt.Sprintf(`%s.join(" ") === %q`, listedNames, strings.Join(names, " "))
}

func testManyFailingKeys(t *testing.T, b *browser, d *deployment) {
	d.inject(t, fault{Error: markupError}, brokenKey)
	d.inject(t, fault{Error: manyError}, manyKeys...)
	b.onEachPod(d.pods, func(*pod) {
		b.visit("failing?prefix="+keyPrefix, lists(append([]string{brokenKey}, manyKeys...)...), shows("main", manyError, markupError), hasNoMarkup)
	})
	b.visit("failing", shows("main", brokenKey))
	b.checkLayout("failing")

	search := func(text string) {
		b.look("failing?limit=5", "light", 360, 800)
		b.run(chromedp.SendKeys("#find", text))
		b.submit("form[role=search]")
	}
	search("shop-00047 ")
	b.until(lists(keyName(47)))
	search("no such error")
	b.until(lists())

	b.visit("failing?limit=5&find=connection+refused", lists(manyKeys[:5]...))
	b.checkLayout("failing-paged")
	b.click(".pager a[rel=next]")
	b.until(lists(manyKeys[5:10]...))
	b.click(".pager a[rel=next]")
	b.until(lists(manyKeys[10:]...), `!document.querySelector(".pager a[rel=next]")`)
	b.click(".pager a[rel=prev]")
	b.until(lists(manyKeys[5:10]...))
	b.click("main tbody th a")
	b.until(shows("h1", manyKeys[5]), shows("#state", api.StateFailing))

	b.visit("elections?all=1&prefix="+keyPrefix, shows("main tbody tr", brokenKey, api.StateFailing))
	b.checkLayout("spread")
	require.Empty(t, b.complaints())
}

func testRunningKey(t *testing.T, b *browser, d *deployment) {
	b.onEachPod(d.pods, func(p *pod) {
		e := awaitElection(t, p, runningKey, func(e api.Election) bool { return isRunning(e) && e.Load > 0 && !e.LastProgress.IsZero() })
		d.awaitCall(t, runningKey, func(c call) bool { return c.Token.String() == e.Token && d.podOf(t, e.Owner).config.Name == c.Pod })
		require.Empty(t, e.Error)
		b.visit(named("election", runningKey), shows("#state", api.StateRunning),
			`parseFloat(`+fact("Load")+`) > 0`, fact("Last progress")+`?.includes("ago")`)
	})
	b.checkLayout("election-running")
	require.Empty(t, b.complaints())
}

// precedes is the condition that one element stands above another.
func precedes(first, second string) string {
	return fmt.Sprintf(`document.querySelector(%q)?.getBoundingClientRect().top < document.querySelector(%q)?.getBoundingClientRect().top`, first, second)
}

func testFirstPage(t *testing.T, b *browser, d *deployment) {
	d.inject(t, fault{Error: markupError}, brokenKey)
	d.inject(t, fault{Error: singletonError}, singletonName)
	d.inject(t, fault{Error: jobError}, reportJob)
	b.onEachPod(d.pods, func(*pod) {
		b.visit("cluster",
			shows("#failing tr", singletonName, singletonError), shows("#failing tr", brokenKey, markupError),
			shows("#failing-jobs tr", reportJob, jobError), hasNoMarkup,
			precedes("#failing", "#failing-jobs"), precedes("#failing-jobs", "#spreads"), precedes("#failing-jobs", ".members"))
	})
	b.checkLayout("first-page")
	require.Empty(t, b.complaints())
}

// The other pods answer while the pod of a failing key is frozen. They show the key's next pod once it has moved.
func testStalledPod(t *testing.T, b *browser, d *deployment) {
	d.inject(t, fault{Error: manyError}, stalledKey)
	stalled := d.podOf(t, awaitElection(t, d.pods[0], stalledKey, waitsForRetry).Owner)
	b.visit(named("election", stalledKey), shows("#state", api.StateFailing), shows("main", stalled.config.Name))

	stalled.freeze(t)
	next := d.awaitCall(t, stalledKey, func(c call) bool { return c.Fails && c.Pod != stalled.config.Name })
	b.timeUntil("the page showed the key's next pod", shows("main", next.Pod, manyError)+" && !("+isStale+")")
	b.onEachPod(d.except(stalled), func(*pod) {
		b.visit("cluster", shows("#health", stalled.config.Name), shows("#failing", api.StateFailing))
	})

	require.NoError(t, stalled.Resume())
	d.awaitHealthy(t)
	b.awaitSameFailure(d, stalledKey, manyError)
}
