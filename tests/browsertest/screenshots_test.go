package browsertest

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	mathrand "math/rand/v2"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

var screenshots = flag.String("screenshots", "", "write the pictures of the manual into this directory")

const (
	pictureWidth    = 1280    // leaves the table of instances room for whole addresses
	maxPictureBytes = 100_000 // every version of a picture stays in the repository
)

var (
	podNames = []string{"billing-7d9f8c6b54-4hq8n", "billing-7d9f8c6b54-m7wzc", "billing-7d9f8c6b54-x2kqp"}
	tenants  = []string{"acme", "birch", "cedar", "delta", "ember", "fjord", "globex", "harbor", "initech", "juniper", "kite", "lumen"}
)

// With -screenshots it draws the manual's pictures: the first page of three pods at work, before and after one fails.
func TestScreenshots(t *testing.T) {
	if *screenshots == "" {
		t.Skip("-screenshots says where to")
	}
	b := startBrowser(t, browserPath(t), "" /* url */)
	survivor, failing := startPods(t)
	server := httptest.NewServer(dashboard.New(survivor.Node, dashboard.Options{Title: "billing"}))
	t.Cleanup(server.Close)
	b.url = server.URL + "/"

	b.awaitFirstPage(
		`document.querySelector("#health.good")`,
		`document.querySelector("#latency .line")?.getAttribute("d").split("H").length > 12`, // a minute of intervals
		tenantsAreSpreadOver(3),
		`document.querySelector(".pair")?.textContent.includes("invoice/4711")`,
	)
	b.draw("dashboard-cluster.png", ".pair table")

	failing.Stop()
	b.awaitFirstPage(
		`document.querySelector("#next-step")`,
		`document.querySelector(".members .badge.bad")`,
		fmt.Sprintf(`document.querySelector("#singletons")?.textContent.includes(%q) === false`, failing.Options.Host),
		tenantsAreSpreadOver(2),
	)
	b.draw("dashboard-degraded.png", ".charts")

	b.look("jobs", "light", pictureWidth, 800) // the first page does not list jobs
	require.Contains(t, eval[string](b, `document.querySelector("main").innerText`), "report")
	require.Empty(t, b.complaints())
}

// startPods starts three instances and their work. The failing one runs the exporter, so that its failure shows a failover.
func startPods(t *testing.T) (survivor, failing *testcluster.Node) {
	secret := rand.Text() + rand.Text()
	c := testcluster.NewOn(t, testcluster.Loopback, testcluster.Discover(len(podNames)))
	for i, n := range c.Nodes {
		n.Options.Secrets = []string{secret}
		n.Options.Dir = "" // as in a pod, where no grant waits for an fsync
		n.Options.Host = podNames[i]
		n.Options.Owner = podNames[i] + "/1" // the default in a container
	}
	_, followers := c.Up().Roles()
	survivor, failing = followers[0], followers[1]

	var work sync.WaitGroup
	t.Cleanup(work.Wait)
	ctx := t.Context()
	start := func(n *testcluster.Node, run func(context.Context, *testcluster.Node) error) {
		work.Go(func() {
			if err := run(ctx, n); ctx.Err() == nil && n.IsRunning() {
				t.Errorf("work on %s ended early: %v", n.Options.Host, err)
			}
		})
	}
	start(failing, runExporter)
	testenv.Eventually(t, "the exporter runs", func() bool {
		_, err := election.LeaderOf(ctx, survivor.Node, "exporter")
		return err == nil
	})
	for _, n := range c.Except(failing) {
		start(n, runExporter)
	}
	for _, n := range c.Nodes {
		start(n, runReport)
		start(n, runTenants)
		// All pods want this invoice, because the first page names only the locks that have waiters.
		start(n, lockInvoices(4711, 1))
		for range 3 {
			start(n, lockInvoices(4712, 60))
		}
	}
	return survivor, failing
}

func runExporter(ctx context.Context, n *testcluster.Node) error {
	return election.Run(ctx, n.Node, "exporter", func(ctx context.Context, _ *election.Term) error {
		<-ctx.Done()
		return nil
	}, podValue(n))
}

func runReport(ctx context.Context, n *testcluster.Node) error {
	return election.Cron(ctx, n.Node, "report", election.Every(15*time.Second), func(ctx context.Context, _ time.Time, _ fencing.Token) error {
		return workFor(ctx, 2*time.Second)
	})
}

func runTenants(ctx context.Context, n *testcluster.Node) error {
	list := func(context.Context) ([]string, error) { return tenants, nil }
	return election.Spread(ctx, n.Node, "tenant/", list, func(ctx context.Context, _ string, _ *election.Term) error {
		<-ctx.Done()
		return nil
	}, podValue(n))
}

// podValue publishes what the default would be in a pod. Here the default would name the machine that runs the test.
func podValue(n *testcluster.Node) election.Option { return election.Value(n.Options.Owner) }

// lockInvoices returns work that holds one random invoice after the other, out of count.
func lockInvoices(first, count int) func(context.Context, *testcluster.Node) error {
	return func(ctx context.Context, n *testcluster.Node) error {
		for ctx.Err() == nil {
			name := fmt.Sprint("invoice/", first+mathrand.IntN(count))
			err := n.Do(ctx, name, func(ctx context.Context, _ fencing.Token) error {
				return workFor(ctx, 200*time.Millisecond+mathrand.N(200*time.Millisecond))
			})
			if err != nil && !quorumlock.Retryable(err) {
				return err
			}
		}
		return ctx.Err()
	}
}

// workFor takes the time that an application would spend under a lock.
func workFor(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// tenantsAreSpreadOver is the condition that so many pods have equal shares of all tenants.
func tenantsAreSpreadOver(pods int) string {
	return fmt.Sprintf(`[...document.querySelectorAll("#spreads .shares b")].filter(e => e.textContent === "%d").length === %d`,
		len(tenants)/pods, pods)
}

// awaitFirstPage opens the first page, which renews itself, and waits until all conditions hold at once.
func (b *browser) awaitFirstPage(conditions ...string) {
	b.t.Helper()
	b.look("cluster", "light", pictureWidth, 800)
	testenv.Await(b.t, patience, func() error {
		for _, condition := range conditions {
			if !eval[bool](b, "Boolean("+condition+")") {
				return fmt.Errorf("%s does not hold on this page:\n%s", condition, eval[string](b, `document.body.innerText`))
			}
		}
		return nil
	})
}

// cutOffAtBottom are the elements through which the lower edge of the window runs.
const cutOffAtBottom = `[...document.querySelectorAll("main :is(table, figure, dl, p)")].filter(e =>
	e.getBoundingClientRect().top < innerHeight && e.getBoundingClientRect().bottom > innerHeight).map(e => e.outerHTML.slice(0, 120))`

// draw writes a picture of the open page, which ends in the gap below the elements that last selects.
func (b *browser) draw(file, last string) {
	b.t.Helper()
	const gap = 12
	shownAt := eval[string](b, `document.querySelector(".asof time").dateTime`)
	bottom := eval[int64](b, fmt.Sprintf(
		`Math.ceil(Math.max(...[...document.querySelectorAll(%q)].map(e => e.getBoundingClientRect().bottom)))`, last))
	b.resize("light", pictureWidth, bottom+gap)
	b.fits(file)
	require.Empty(b.t, eval[[]string](b, cutOffAtBottom), file)
	machine, err := os.Hostname()
	require.NoError(b.t, err)
	require.NotRegexp(b.t, `\b`+regexp.QuoteMeta(machine)+`\b`, eval[string](b, `document.body.innerText`), "the picture is published")
	png, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	require.NoError(b.t, err)
	require.Equal(b.t, shownAt, eval[string](b, `document.querySelector(".asof time").dateTime`), "a renewal may have changed the page after its checks")
	small, err := shrink(png)
	require.NoError(b.t, err)
	require.Less(b.t, len(small), maxPictureBytes, file)
	require.NoError(b.t, os.WriteFile(filepath.Join(*screenshots, file), small, 0o644))
}
