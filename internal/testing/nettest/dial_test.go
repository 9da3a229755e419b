package nettest

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Each condition lasts for the whole life of a cluster, which must bootstrap, fail over, take a replica back, and heal.
func TestLastingConditions(t *testing.T) {
	testenv.SkipSlow(t)
	deadFirst := func(dead func(*testcluster.Cluster) netip.Addr) func(*testcluster.Cluster, *testcluster.Node) {
		return func(c *testcluster.Cluster, r *testcluster.Node) {
			c.Net.SetName(r.Hostname, dead(c), dead(c), r.Host.IP())
		}
	}
	for name, impose := range map[string]func(*testcluster.Cluster, *testcluster.Node){
		"lookups of 3 s": func(_ *testcluster.Cluster, r *testcluster.Node) {
			r.Host.SetResolver(simnet.Resolver{Delay: 3 * time.Second})
		},
		"round trips of a fifth of 1 s": func(_ *testcluster.Cluster, r *testcluster.Node) { r.Host.SetRoundTrip(election / 5) },
		"round trips of a fifth of 4 s": func(_ *testcluster.Cluster, r *testcluster.Node) {
			r.Options.ElectionTimeout, r.Options.SessionTTL = 4*time.Second, 40*time.Second
			r.Host.SetRoundTrip(800 * time.Millisecond)
		},
		"silent records":   deadFirst(func(c *testcluster.Cluster) netip.Addr { return c.Net.BlackHole() }),
		"refusing records": deadFirst(func(c *testcluster.Cluster) netip.Addr { return c.Net.Refusing() }),
		"records of proxies without a host": deadFirst(func(c *testcluster.Cluster) netip.Addr {
			h := c.Net.NewHost("")
			h.SetProxy(&simnet.Proxy{Buffer: 1 << 20})
			return h.IP()
		}),
		"proxies that drop idle connections": func(_ *testcluster.Cluster, r *testcluster.Node) {
			r.Host.SetProxy(&simnet.Proxy{Buffer: 1 << 20, IdleTimeout: 2 * election})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Peers(3))
				c.Each(func(r *testcluster.Node) { impose(c, r) })
				leader, followers := c.Up().Settle().Roles()
				timeout := electionTimeout(leader)

				leader.Stop()
				followers[0].RequireLocks(10 * timeout)
				leader.Start()
				c.AwaitHealthy(15 * timeout)

				followers[0].Wipe()
				followers[0].Start()
				c.AwaitHealthy(40 * timeout)
				followers[0].RequireLocks(5 * timeout)
			})
		})
	}
}

func TestLeaderDiesWhileLookupsFail(t *testing.T) {
	testenv.SkipSlow(t)
	for name, resolver := range map[string]simnet.Resolver{"error": {Failing: true}, "no answer": {Delay: time.Hour}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Peers(3)).Up().Settle()
				time.Sleep(2 * time.Minute) // the engine closes the connections between followers
				leader, followers := c.Roles()
				hold := followers[0].Hold("job")
				c.Each(func(r *testcluster.Node) { r.Host.SetResolver(resolver) })
				leader.Host.Crash()
				leader.Stop()
				followers[0].RequireLocks(5 * election)
				time.Sleep(20 * election)
				require.NoError(t, hold.Err())
			})
		})
	}
}

// The others hear a replica whose name no longer leads to it, and cannot answer.
func TestUndialableReplicaIsNotReachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(2)).Up().Settle()
		observer, hidden := c.Nodes[0], c.Nodes[1]
		hidden.Stop()
		c.Net.SetName(hidden.Hostname, c.Net.BlackHole())
		hidden.Start()
		time.Sleep(5 * election)
		testenv.Await(t, 5*election, func() error {
			if h := observer.Status().Health; h.Reachable != 1 {
				return errors.New(h.Summary)
			}
			return nil
		})
	})
}

// A pending lookup is no error, but no contact either.
func TestReplicaThatWasNeverContactedIsNotReachable(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(3)).Up().Settle()
		r := c.Nodes[0]
		r.Stop()
		c.Net.SetName(r.Hostname, c.Net.BlackHole())
		r.Host.SetResolver(simnet.Resolver{Delay: 3 * election})
		r.Start()
		time.Sleep(3 * election / 2)
		h := r.Status().Health
		require.Equal(t, 1, h.Reachable, h.Summary)
		require.Contains(t, h.Summary, "not seen yet")
	})
}

// A link to a slot and a hand-over each take several round trips between replicas.
func TestFastLocksOnLongPaths(t *testing.T) {
	testenv.SkipSlow(t)
	for _, path := range []struct {
		timeout, roundTrip time.Duration
		keepsHolds         bool
	}{{election, election / 10, true}, {4 * election, 4 * election / 10, true}, {4 * election, 4 * election / 5, false}} {
		t.Run(fmt.Sprint(path.roundTrip, " of ", path.timeout), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Peers(3))
				c.Each(func(r *testcluster.Node) {
					r.Options.ElectionTimeout, r.Options.SessionTTL = path.timeout, 10*path.timeout
					r.Host.SetRoundTrip(path.roundTrip)
				})
				holder, followers := c.Up().Settle().Roles()
				var holds []*quorumlock.Hold
				for i := range 32 {
					holds = append(holds, holder.Hold(fmt.Sprint("fast/", i)))
				}
				if !path.keepsHolds {
					return
				}
				owner := slices.MaxFunc(followers, func(a, b *testcluster.Node) int { return a.Stats().SlotsOwned - b.Stats().SlotsOwned })
				require.Positive(t, owner.Stats().SlotsOwned)
				require.NoError(t, owner.Shutdown(testenv.Within(t, time.Minute)))
				time.Sleep(10 * path.timeout)
				for _, hold := range holds {
					require.NoError(t, hold.Err())
				}
			})
		})
	}
}

// Another program has the port of a replica that has died.
func TestReasonsArePlain(t *testing.T) {
	testenv.SkipSlow(t)
	for reason, answer := range map[string]string{"it closed the connection": "", "not our protocol": "HTTP/1.1 400 Bad Request\r\n\r\n"} {
		t.Run(reason, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				leader, followers := testcluster.New(t, testcluster.Peers(3)).Up().Settle().Roles()
				dead := followers[0]
				dead.Host.Crash()
				dead.Stop()
				dead.Host.Boot()
				listener, err := dead.Host.Listen(dead.Options.Address)
				require.NoError(t, err)
				defer func() { _ = listener.Close() }()
				go func() {
					for {
						conn, err := listener.Accept()
						if err != nil {
							return
						}
						_, _ = conn.Read(make([]byte, 64<<10))
						_, _ = conn.Write([]byte(answer))
						_ = conn.Close()
					}
				}()
				time.Sleep(10 * election)
				require.Regexp(t, `unreachable for \d+s: `+reason+`$`, leader.Status().Health.Summary)
			})
		})
	}
}

// Only the first group's leader tells its followers that it misses them.
func TestUndialableLeaderOfAnotherGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(3))
		c.Each(func(r *testcluster.Node) { r.Options.Groups = 2 })
		first, follower, moved := c.Up().Settle().Nodes[0], c.Nodes[1], c.Nodes[2]
		require.NoError(t, first.Admin().TransferLeadership(testenv.Within(t, 10*election), 1, 0, 1))
		follower.Host.SetResolver(simnet.Resolver{Delay: time.Hour})
		moved.Stop()
		c.Net.SetName(moved.Hostname, moved.Host.Renumber())
		restart(moved)
		require.NoError(t, first.Admin().TransferLeadership(testenv.Within(t, 10*election), 3, 1))
		testenv.Await(t, 15*election, func() error {
			if s := follower.Status(); s.Ready || s.Health.Level != quorumlock.HealthNoMajority {
				return errors.New(s.Health.Summary)
			}
			return nil
		})
	})
}
