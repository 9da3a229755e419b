package dashboard

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

// reportsSettle is simulated time in which the instances have reported a change, or noticed a silence.
const reportsSettle = 20 * time.Second

func podOf(n *testcluster.Node) string { return "pod-" + n.Name }

func namedInstances(t *testing.T, n int) *testcluster.Cluster {
	c := testcluster.New(t, testcluster.Discover(n))
	for _, n := range c.Nodes {
		n.Options.Host = podOf(n)
	}
	c.Up()
	time.Sleep(reportsSettle)
	return c
}

func instancesByName(t *testing.T, h http.Handler) map[string]api.Member {
	all := make(map[string]api.Member)
	for _, m := range decoded[api.Cluster](t, get(h, "/cluster.json")).Instances {
		all[m.InstanceName] = m
	}
	return all
}

func TestEveryInstanceShowsAllByName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := namedInstances(t, 7)
		leader, followers := c.Roles()
		others := c.Except(c.Voters()...)
		holder := others[1]
		holder.Hold("invoice")
		holder.Hold("report")
		for _, n := range []*testcluster.Node{leader, followers[0], others[0]} {
			h := New(n.Node, Options{})
			all := instancesByName(t, h)
			require.Len(t, all, len(c.Nodes))
			for _, other := range c.Nodes {
				m := all[podOf(other)]
				require.Equal(t, other.Address, m.Address)
				require.Equal(t, []bool{other == n, other == leader, !other.Status().Client, true}, []bool{m.Self, m.Leads != nil, m.Voting, *m.Reachable})
				require.Equal(t, map[bool]int{true: 2}[other == holder], *m.Holds)
			}
			for _, target := range []string{"/", "/lock?name=invoice", "/sessions?owner=" + podOf(holder), "/clients"} {
				page := get(h, target).Body.String()
				require.Contains(t, page, "<bdi>"+podOf(holder)+"</bdi></", target)
				require.Contains(t, page, "Served by <bdi>"+podOf(n), target)
				require.NotRegexp(t, `(?i)(client|replica) \d`, page, target)
			}
		}
		h := New(others[0].Node, Options{})
		c.Crash(holder, leader) // the next leader has never heard from the holder
		time.Sleep(3 * reportsSettle)
		require.False(t, *instancesByName(t, h)[podOf(holder)].Reachable)
		c.Delete(holder)
		time.Sleep(3 * reportsSettle)
		require.NotContains(t, instancesByName(t, h), podOf(holder))
	})
}

func TestRestartedInstanceNamesTheDeadInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := namedInstances(t, 5)
		restarted, dead := c.Nodes[1], c.Nodes[2:]
		c.Crash(c.Nodes[1:]...)
		time.Sleep(reportsSettle)
		restarted.Wipe()
		h := New(restarted.Start().Node, Options{})
		time.Sleep(reportsSettle)
		all := instancesByName(t, h)
		for _, n := range dead {
			require.True(t, all[podOf(n)].Voting, "%v", all)
			require.Nil(t, all[podOf(n)].Holds)
		}
		require.True(t, *all[podOf(c.Nodes[0])].Reachable)
		require.False(t, all[podOf(restarted)].Voting, "it has lost its replica")
		require.NotRegexp(t, "Feature level|Term|Applied index|Last token|Locks in use", get(h, "/").Body.String())
	})
}

func TestInstancesThatShareAHostDiffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Discover(2), func(o *quorumlock.Options) { o.Host = "<i>\x1b" }).Up()
		h := New(c.Nodes[0].Node, Options{})
		for _, n := range c.Nodes {
			require.Equal(t, n.Address, instancesByName(t, h)[`<i>\x1b@`+n.Address].Address)
		}
		require.NotContains(t, get(h, "/").Body.String(), "<i>")
	})
}

func TestPagesOfSurvivorsInAGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := namedInstances(t, 4)
		c.Kill(c.Voters()[:2]...)
		time.Sleep(time.Minute) // most of the wait for those voters to stop
		for _, n := range c.Running() {
			n.AwaitSummary(quorumlock.HealthStarting, "grants no locks")
			h, start := New(n.Node, Options{}), time.Now()
			require.Contains(t, get(h, "/locks").Body.String(), "grants no locks")
			page := get(h, "/").Body.String()
			require.Less(t, time.Since(start), overviewQueryTimeout)
			require.NotContains(t, page, ">follower<", "the only voter leads")
			require.Contains(t, page, "<b>Next step:</b> Wait")
			require.NotContains(t, page, "No majority")
		}
	})
}

func TestNonVoterShowsItsOwnReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := namedInstances(t, 2)
		voter := c.Voters()[0]
		nonVoter := c.Except(voter)[0]
		voter.Hold("invoice")
		h := New(nonVoter.Node, Options{})
		v := decoded[api.Cluster](t, get(h, "/cluster.json"))
		require.Equal(t, "ok", v.Health)
		require.True(t, v.Client, "scripts count the voters by this key")
		require.Len(t, v.Members, 2)
		for _, m := range v.Members {
			require.Equal(t, m.Address == nonVoter.Address, m.Self)
			require.Equal(t, m.Self, m.Replica == v.Replica)
			require.Equal(t, m.Self, !m.Voting)
		}

		time.Sleep(reportsSettle)
		c.Crash(voter)
		nonVoter.AwaitSummary(quorumlock.HealthNoMajority, "")
		require.Contains(t, get(h, "/locks.json").Body.String(), "invoice", "the last known state")
	})
}

func TestOutageBannerLeadsWithTheSilentInstances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := namedInstances(t, 3)
		a, b := c.Nodes[1], c.Nodes[2]
		h := New(c.Nodes[0].Node, Options{})
		c.Crash(a, b)
		time.Sleep(reportsSettle)
		text := textOf(h, "/")
		_, banner, _ := strings.Cut(text, "No majority ")
		banner, _, _ = strings.Cut(banner, "Details")
		problem := fmt.Sprintf("%s (%s) and %s (%s) do not respond.", podOf(a), a.Address, podOf(b), b.Address)
		require.True(t, strings.HasPrefix(banner, problem), banner)
		require.Contains(t, banner, "Next step: Restart instances")
		require.True(t, strings.HasSuffix(banner, "until you know that it has stopped. "), "only the details follow the step: %s", banner)
		require.Equal(t, 1, strings.Count(text, "to bootstrap a new cluster"), "the details appear once")
	})
}

func TestBannerNamesASilentNonVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := namedInstances(t, 4)
		voters := c.Voters()
		nonVoter := c.Except(voters...)[0]
		require.NotContains(t, textOf(New(voters[0].Node, Options{}), "/"), "does not respond")
		c.Crash(nonVoter)
		<-time.After(10 * time.Second) // simulated
		for _, n := range voters {
			_, banner, _ := strings.Cut(get(New(n.Node, Options{}), "/").Body.String(), `id="health"`)
			banner, _, _ = strings.Cut(banner, "</div>")
			require.Contains(t, banner, podOf(nonVoter)+" does not respond")
		}
	})
}

func TestHolderOfAFastLockIsShownAsItsInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Discover(3))
		for _, n := range c.Nodes {
			n.Options.Host, n.Options.Owner = podOf(n), podOf(n)+"/1"
		}
		c.Nodes[2].Options.Owner = "other-hostname/1"
		c.Up()
		<-time.After(reportsSettle)
		c.Nodes[2].Hold("strict")
		h := New(c.Nodes[0].Node, Options{})
		for _, n := range c.Nodes[1:] {
			name := n.Hold("fast/" + n.Name).Name()
			holder := decoded[api.Lock](t, get(h, "/lock.json?name="+name)).Holders[0]
			require.Equal(t, podOf(n), holder.InstanceName)
			require.Equal(t, podOf(n), decoded[api.OneSession](t, get(h, "/session.json?id="+holder.Session)).InstanceName)
		}
		require.NotRegexp(t, `client \d`, textOf(h, "/sessions"))
	})
}
