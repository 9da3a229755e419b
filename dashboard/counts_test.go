package dashboard

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

var htmlTag = regexp.MustCompile(`<[^>]*>`)

// textOf returns the words of a page.
func textOf(h http.Handler, target string) string {
	text := htmlTag.ReplaceAllString(get(h, target).Body.String(), "")
	return strings.Join(strings.Fields(text), " ")
}

func TestWaiterCountAgreesWithTheLists(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, nodes []*quorumlock.Node) {
		h := New(nodes[0], Options{})
		requireShows := func(headline int, sentence string) {
			t.Helper()
			time.Sleep(time.Second) // simulated; the last scan expires
			text := textOf(h, "/")
			require.Contains(t, text, fmt.Sprintf("Waiters %d last", headline))
			require.Contains(t, text, sentence)
			require.Equal(t, headline == 0, strings.Contains(text, "No requests are waiting"))
		}
		hold := take(t, nodes[0], "brief")
		queue(t, nodes[1], "brief")
		time.Sleep(pollInterval)
		requireShows(1, "1 waiter: 1 blocked on 1 lock.")
		require.NoError(t, hold.Release(ctxOf(t)))
		requireShows(0, "No requests are waiting.") // the chart's last sample still has the waiter

		take(t, nodes[0], "mailer", quorumlock.Value("a"))
		queue(t, nodes[1], "mailer", quorumlock.Value("b"))
		take(t, nodes[0], "job#singleton")
		queue(t, nodes[1], "job#singleton")
		requireShows(2, "2 waiters: none blocked, 2 on standby for an election or a job.")

		for i := range 7 {
			take(t, nodes[0], fmt.Sprint("fast/", i))
			queue(t, nodes[1], fmt.Sprint("fast/", i))
		}
		requireShows(9, "9 waiters: 7 blocked on 7 locks, 2 on standby for an election or a job. The table shows 6 of these locks.")
	})
}

// The status of a client counts no locks.
func TestLockCountAgreesWithTheList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bubbleCluster(t)
		client, err := c.Client(ctxOf(t), quorumlock.Options{})
		require.NoError(t, err)
		take(t, c.Node(1), "a")
		take(t, c.Node(1), "b")
		h := New(client.Node, Options{})
		require.Contains(t, textOf(h, "/locks"), " 2 locks in use")
		require.Contains(t, textOf(h, "/locks?limit=1"), " Locks in use, sorted")
		require.NotContains(t, textOf(h, "/locks?find=a"), "in total")
		require.Contains(t, textOf(New(c.Node(1), Options{}), "/locks?limit=1"), " 2 locks in use")
	})
}
