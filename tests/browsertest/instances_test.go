package browsertest

import (
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

var (
	instanceShots = flag.String("instance-screenshots", "", "write the pages of TestInstances into this directory")
	instanceIP    = flag.String("instance-ip", "127.0.0.1", "the loopback address of TestInstances")
)

// The pages of instances fit with names as long as a pod's, healthy and in an outage.
func TestInstances(t *testing.T) {
	b := startBrowser(t, browserPath(t), "" /* url */)
	c := testcluster.NewOn(t, testcluster.LoopbackAt(*instanceIP), testcluster.Discover(4))
	for i, n := range c.Nodes {
		n.Options.Host = fmt.Sprint("billing-7d9f8c6b54-x2kq", i)
		n.Options.Owner = n.Options.Host + "/1"
	}
	leader, followers := c.Up().Roles()
	followers = slices.DeleteFunc(followers, func(n *testcluster.Node) bool { return n.Status().Client })
	survivor, restarted := followers[0], followers[1]
	b.url = serveNode(t, survivor)
	leader.Hold("mailer", quorumlock.Value("mail-1"))
	restarted.Hold("invoice")
	restarted.Hold("fast/quote")
	go func() { _, _ = survivor.Acquire(t.Context(), "mailer", quorumlock.Value("mail-2")) }()
	b.inspect("healthy", "locks", "lock?name=mailer", "sessions", "clients", "cluster")
	require.Equal(t, len(c.Nodes), eval[int](b, `document.querySelectorAll(".members .instance a").length`))

	c.Stop(leader, restarted)
	testenv.Eventually(t, "the quorum is lost", func() bool { return survivor.Status().Health.Level == quorumlock.HealthNoMajority })
	b.inspect("outage", "sessions", "cluster")
	b.await(".members tr:has(.badge.bad) ~ tr .badge.bad") // it may take longer to miss the second voter
	require.Equal(t, 2, eval[int](b, `document.querySelectorAll(".members .badge.bad").length`))
	b.run(chromedp.Click("#health-details summary"))
	shownAt := eval[string](b, `document.querySelector(".asof time").dateTime`)
	b.await(fmt.Sprintf(`.asof time:not([datetime=%q])`, shownAt))
	require.True(t, eval[bool](b, `document.querySelector("#health-details").open`), "a renewal of the page must not close the details")

	restarted.Wipe()
	b.url = serveNode(t, restarted.Start())
	b.look("cluster", "light", 1280, 800)
	b.await(".members .badge.bad + .quiet") // it has learned that the silent instance is a voter
	b.await(".health.bad #next-step")
	b.inspect("restarted", "cluster")
	text := eval[string](b, `document.body.textContent`)
	require.Contains(t, text, leader.Options.Host)
	require.NotContains(t, text, "Feature level")
	require.Empty(t, b.complaints())
}

func serveNode(t *testing.T, n *testcluster.Node) (url string) {
	l, err := net.Listen("tcp", net.JoinHostPort(*instanceIP, "0"))
	require.NoError(t, err)
	h := dashboard.New(n.Node, dashboard.Options{Authorize: func(*http.Request, dashboard.Action) error { return nil }})
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
	server.Start()
	t.Cleanup(server.Close)
	return server.URL + "/"
}

// inspect checks pages on a desk and on a phone, and leaves the last one open.
func (b *browser) inspect(state string, pages ...string) {
	for _, page := range pages {
		b.look(page, "light", 1280, 800)
		name, _, _ := strings.Cut(page, "?")
		for _, width := range []int64{1280, 360} {
			where := fmt.Sprintf("%s-%s-%d", state, name, width)
			b.resize("light", width, 800)
			if *instanceShots != "" {
				b.resize("light", width, eval[int64](b, `document.documentElement.scrollHeight`))
				png, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
				require.NoError(b.t, err)
				require.NoError(b.t, os.WriteFile(filepath.Join(*instanceShots, where+".png"), png, 0o644))
			}
			b.fits(where)
			b.reads(where)
		}
	}
}
