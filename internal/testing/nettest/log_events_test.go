package nettest

import (
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// withLog runs test on a healthy cluster whose nodes share one log. It then checks that each line names the library.
func withLog(t *testing.T, d testcluster.Deployment, test func(*testing.T, *testcluster.Cluster, *testenv.Lines)) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		log := new(testenv.Lines)
		c := testcluster.New(t, d, func(o *quorumlock.Options) {
			o.Host = o.Owner
			o.Logger = slog.New(slog.NewTextHandler(log, nil)).With("node", o.Owner)
		})
		test(t, c.Up().Settle(), log)
		for line := range strings.Lines(log.String()) {
			require.Equal(t, 1, strings.Count(line, "logged_by=quorumlock"), line)
		}
	})
}

var logMessage = regexp.MustCompile(`msg=("[^"]*"|\S+)`)

// countMessages returns how often each message occurs in text.
func countMessages(text string) map[string]int {
	counts := make(map[string]int)
	for _, match := range logMessage.FindAllStringSubmatch(text, -1) {
		counts[strings.Trim(match[1], `"`)]++
	}
	return counts
}

// shutDown shuts nodes down, with a gap between the calls. They keep their directories and stay listed.
func shutDown(c *testcluster.Cluster, gap time.Duration, nodes ...*testcluster.Node) {
	var all sync.WaitGroup
	for _, n := range nodes {
		all.Go(func() { assert.NoError(c.T, n.Shutdown(testenv.Within(c.T, time.Minute))) })
		time.Sleep(gap)
	}
	all.Wait()
	c.Stop(nodes...)
}

func TestInstancesLogEachEventOnce(t *testing.T) {
	withLog(t, testcluster.Discover(3), func(t *testing.T, c *testcluster.Cluster, log *testenv.Lines) {
		const joining = "joining a cluster"
		atStart := log.String()
		require.Equal(t, map[string]int{
			"starting": 3, "bootstrapping a new cluster": 1, joining: 2, "not ready": 3, "ready": 3, "voter added": 2,
		}, countMessages(atStart), log)

		_, followers := c.Roles()
		added := c.Add(1)[0]
		c.Up().Settle().Terminate(followers[0])
		c.Settle()
		require.Equal(t, map[string]int{
			"starting": 1, joining: 1, "ready": 1, "voter added": 1, "voter removed": 1, "stopped": 1,
		}, countMessages(strings.TrimPrefix(log.String(), atStart)), log)
		require.True(t, log.Has("voter added", `instance="`+added.Name), log)
		require.True(t, log.Has("voter removed", `instance="`+followers[0].Name, "it is shutting down"), log)
	})
}

func TestCleanStopsDoNotWarn(t *testing.T) {
	restartEach := func(c *testcluster.Cluster) {
		for _, n := range c.Running() {
			shutDown(c, 5*time.Second, n)
			c.Up().Settle()
		}
	}
	restartAll := func(c *testcluster.Cluster) {
		shutDown(c, 100*time.Millisecond, c.Running()...)
		c.Settle().Up()
	}
	deleteAll := func(c *testcluster.Cluster) { c.Terminate(c.Running()...) }
	keepOne := func(c *testcluster.Cluster) { c.Terminate(c.Running()[1:]...) }
	update := func(c *testcluster.Cluster) {
		for _, n := range c.Running() {
			testcluster.AwaitReady(c.T, c.Add(1)[0].Node)
			c.Terminate(n)
		}
	}
	for name, tt := range map[string]struct {
		deployment testcluster.Deployment
		stop       func(*testcluster.Cluster)
	}{
		"each instance":          {testcluster.Discover(3), restartEach},
		"all instances in a row": {testcluster.Discover(3), restartAll},
		"all instances at once":  {testcluster.Discover(7), deleteAll},
		"all instances but one":  {testcluster.Discover(3), keepOne},
		"rolling update":         {testcluster.Discover(3), update},
		"each peer":              {testcluster.Peers(3), restartEach},
		"all peers in a row":     {testcluster.Peers(3), restartAll},
		"all peers at once":      {testcluster.Peers(3), deleteAll},
	} {
		t.Run(name, func(t *testing.T) {
			withLog(t, tt.deployment, func(t *testing.T, c *testcluster.Cluster, log *testenv.Lines) {
				c.Each(func(n *testcluster.Node) { n.Hold(n.Name) })
				tt.stop(c)
				time.Sleep(20 * time.Second)
				require.Equal(t, log.Count(), log.Count("level=INFO"), log)
				require.Equal(t, len(c.Running()), log.Count("msg=starting")-log.Count("msg=stopped"), log)
			})
		})
	}
}

func TestListThatGoesWrongLaterWarnsOfAClusterOfOne(t *testing.T) {
	withLog(t, testcluster.Discover(2), func(t *testing.T, c *testcluster.Cluster, log *testenv.Lines) {
		c.Terminate(c.Nodes[0])
		c.List.AnswerWith(func(n *testcluster.Node) ([]string, error) { return []string{n.Address}, nil })
		added := c.Add(1)[0]
		testcluster.AwaitReady(t, added.Node)
		c.Settle()
		require.Equal(t, 1, log.Count("level=WARN", "cluster of one", "node="+added.Name), log)
	})
}

// The other instances list each other, so only the former voter can tell that something is wrong.
func TestInstanceThatStaysAloneWarnsOfAClusterOfOne(t *testing.T) {
	withLog(t, testcluster.Discover(2), func(t *testing.T, c *testcluster.Cluster, log *testenv.Lines) {
		voter := c.Voters()[0]
		others := append(c.Except(voter), c.Schedule())
		c.Partition(voter)
		c.List.AnswerWith(func(n *testcluster.Node) ([]string, error) {
			if n == voter {
				return testcluster.Addresses(voter), nil
			}
			return testcluster.Addresses(others...), nil
		})
		c.Start(others[1])
		time.Sleep(3 * time.Minute)
		require.Contains(t, voter.Warnings(), "cluster of one")
		require.Equal(t, 1, log.Count("level=WARN", "cluster of one", "node="+voter.Name), log)
	})
}

func TestPeerThatStaysShutDownIsLoggedAsLost(t *testing.T) {
	withLog(t, testcluster.Peers(3), func(t *testing.T, c *testcluster.Cluster, log *testenv.Lines) {
		shutDown(c, time.Minute, c.Nodes[0])
		require.Equal(t, 2, log.Count("level=INFO", "replica shut down", c.Nodes[0].Address), log)
		require.False(t, log.Has("replica lost"), log)
		time.Sleep(5 * time.Minute)
		require.Equal(t, 2, log.Count("level=WARN", "replica lost", c.Nodes[0].Address), log)
	})
}

func TestInstanceLogsAnOutageUnderOneMessage(t *testing.T) {
	withLog(t, testcluster.Discover(3), func(t *testing.T, c *testcluster.Cluster, log *testenv.Lines) {
		cutOff := c.Nodes[1]
		own := "node=" + cutOff.Name
		cutOff.Hold("a")
		cutOff.Hold("b")
		heal := c.Partition(cutOff)
		time.Sleep(30 * time.Second)
		heal()
		c.Up().Settle()

		require.True(t, log.Has(own, "level=WARN", "nothing can be locked"), log)
		require.False(t, log.Has(own, "level=WARN", `msg="not ready"`), log)
		require.False(t, log.Has(own, "no replica accepts"), log)
		require.Equal(t, 1, log.Count(own, "session lost"), log)
		require.Equal(t, 1, log.Count(own, "a quorum is reachable again"), log)
		require.True(t, log.Has("session lease expired", "owner="+cutOff.Name), log)
		require.True(t, log.Has("level=WARN", "replica lost", `instance="`+cutOff.Name), log)
	})
}

func TestReplacedClusterIsLoggedOnce(t *testing.T) {
	withLog(t, testcluster.Discover(3), func(t *testing.T, c *testcluster.Cluster, log *testenv.Lines) {
		survivor := c.Nodes[0]
		c.Crash(c.Except(survivor)...)
		c.List.AnswerWith(func(*testcluster.Node) ([]string, error) { return testcluster.Addresses(survivor), nil })
		time.Sleep(time.Minute)
		survivor.Hold("a")

		require.Equal(t, 1, log.Count("level=WARN", "a new cluster replaces"), log)
		require.False(t, log.Has("another cluster"), "that reads like a split brain: %s", log)
		require.False(t, log.Has("forgotten this client"), log)
	})
}

func TestLostLocksAreLoggedOnce(t *testing.T) {
	withLog(t, testcluster.Peers(3), func(t *testing.T, c *testcluster.Cluster, log *testenv.Lines) {
		n, audit := c.Nodes[0], quorumlock.Audit{By: "operator", Reason: "test"}
		forced := n.Hold("forced")
		require.NoError(t, n.Admin().ForceRelease(t.Context(), "forced", forced.Token(), audit))
		<-forced.Done()
		<-n.Hold("limited", quorumlock.MaxHold(5*time.Second)).Done()
		n.Hold("first")
		second := n.Hold("second")
		require.NoError(t, n.Admin().ForceClose(t.Context(), second.Session().ID(), audit))
		<-second.Done()
		synctest.Wait()

		require.True(t, log.Has("lock lost", "lock=forced", fmt.Sprint("token=", forced.Token())), log)
		require.True(t, log.Has("lock lost", "lock=limited"), log)
		require.True(t, log.Has("session lost", second.Session().ID().String()), log)
		require.Equal(t, 3, log.Count("level=WARN"), log)
	})
}

func TestManyLostLocksDoNotFloodTheLog(t *testing.T) {
	withLog(t, testcluster.Peers(3), func(t *testing.T, c *testcluster.Cluster, log *testenv.Lines) {
		n := c.Nodes[0]
		var lost sync.WaitGroup
		for i := range 100 {
			lost.Go(func() { <-n.Hold(fmt.Sprint("burst/", i), quorumlock.MaxHold(5*time.Second)).Done() })
		}
		lost.Wait()
		<-n.Hold("later", quorumlock.MaxHold(5*time.Second)).Done()
		synctest.Wait()

		require.Equal(t, 1, log.Count("lock lost", "lock=burst/"), log)
		require.True(t, log.Has("lock lost", "lock=later", "repeated=99"), log)
	})
}
