package dashboard

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// awaitRedBanner waits until the first page has a red banner with this heading and next step.
func awaitRedBanner(t *testing.T, h http.Handler, heading, step string) {
	t.Helper()
	testenv.Eventually(t, heading+": "+step, func() bool {
		_, rest, _ := strings.Cut(get(h, "/").Body.String(), `<div class="health bad" id="health"`)
		banner, _, _ := strings.Cut(rest, "</div>")
		return strings.Contains(banner, "<strong>"+heading+"</strong>") && strings.Contains(banner, "<b>Next step:</b> "+step)
	})
}

func TestRedBannerGivesTheNextStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bubbleCluster(t)
		h := New(c.Node(1), Options{})
		require.NotContains(t, well(t, h).Body.String(), "nextStep")
		require.NoError(t, c.Crash(2))
		awaitRedBanner(t, h, "Critical", "Do not restart or update a reachable voter now. Start the unreachable replicas again with their directories")
		require.NoError(t, c.Crash(3))
		awaitRedBanner(t, h, "No majority", "Start the unreachable replicas again, and keep their directories")
		require.NoError(t, c.Crash(1))
		awaitRedBanner(t, h, "Failed", "The program has closed its node")
	})
}

// A replica whose disk hangs has the level of a lost quorum, but starting other replicas would not help.
func TestRedBannerBlamesAStalledDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bubbleCluster(t)
		h := New(c.Node(1), Options{})
		c.SlowDisk(1, time.Hour)
		defer c.SlowDisk(1, 0)
		_, _ = c.Node(2).Acquire(ctxOf(t), "causes a write") // it may fail if replica 1 leads
		awaitRedBanner(t, h, "No majority", "Repair this replica&#39;s disk")
	})
}
