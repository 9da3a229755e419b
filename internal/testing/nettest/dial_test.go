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
)

// Each condition lasts for the whole life of a cluster, which must bootstrap, fail over, take a replica back, and heal.
func TestLastingConditions(t *testing.T) {
	deadFirst := func(dead func(*cluster) netip.Addr) func(*cluster, *replica) {
		return func(c *cluster, r *replica) { c.net.SetName(r.name, dead(c), dead(c), r.host.IP()) }
	}
	for name, impose := range map[string]func(*cluster, *replica){
		"lookups of 3 s":                func(_ *cluster, r *replica) { r.host.SetResolver(simnet.Resolver{Delay: 3 * time.Second}) },
		"round trips of a fifth of 1 s": func(_ *cluster, r *replica) { r.host.SetRoundTrip(election / 5) },
		"round trips of a fifth of 4 s": func(_ *cluster, r *replica) {
			r.options.ElectionTimeout, r.options.SessionTTL = 4*time.Second, 40*time.Second
			r.host.SetRoundTrip(800 * time.Millisecond)
		},
		"silent records":   deadFirst(func(c *cluster) netip.Addr { return c.net.BlackHole() }),
		"refusing records": deadFirst(func(c *cluster) netip.Addr { return c.net.Refusing() }),
		"records of proxies without a host": deadFirst(func(c *cluster) netip.Addr {
			h := c.net.NewHost("")
			h.SetProxy(&simnet.Proxy{Buffer: 1 << 20})
			return h.IP()
		}),
		"proxies that drop idle connections": func(_ *cluster, r *replica) {
			r.host.SetProxy(&simnet.Proxy{Buffer: 1 << 20, IdleTimeout: 2 * election})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, newNetwork(), "production", 3)
				c.each(func(r *replica) { impose(c, r) })
				leader, followers := c.up().roles()
				timeout := leader.electionTimeout()

				leader.stop()
				followers[0].requireLocks(10 * timeout)
				leader.start()
				c.awaitHealthy(15 * timeout)

				followers[0].wipe()
				followers[0].start()
				c.awaitHealthy(40 * timeout)
				followers[0].requireLocks(5 * timeout)
			})
		})
	}
}

func TestLeaderDiesWhileLookupsFail(t *testing.T) {
	for name, resolver := range map[string]simnet.Resolver{"error": {Failing: true}, "no answer": {Delay: time.Hour}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, newNetwork(), "production", 3).up()
				time.Sleep(2 * time.Minute) // the engine closes the connections between followers
				leader, followers := c.roles()
				hold := followers[0].hold("job")
				c.each(func(r *replica) { r.host.SetResolver(resolver) })
				leader.host.Crash()
				leader.stop()
				followers[0].requireLocks(5 * election)
				time.Sleep(20 * election)
				require.NoError(t, hold.Err())
			})
		})
	}
}

// The others hear a replica whose name no longer leads to it, and cannot answer.
func TestUndialableReplicaIsNotReachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 2).byMembers().up()
		observer, hidden := c.replicas[0], c.replicas[1]
		hidden.stop()
		c.net.SetName(hidden.name, c.net.BlackHole())
		hidden.start()
		time.Sleep(5 * election)
		await(t, 5*election, func() error {
			if h := observer.Status().Health; h.Reachable != 1 {
				return errors.New(h.Summary)
			}
			return nil
		})
	})
}

// A pending lookup is no error, but no contact either.
func TestReplicaThatWasNeverContactedIsNotReachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 3).byMembers().up()
		r := c.replicas[0]
		r.stop()
		c.net.SetName(r.name, c.net.BlackHole())
		r.host.SetResolver(simnet.Resolver{Delay: 3 * election})
		r.start()
		time.Sleep(3 * election / 2)
		h := r.Status().Health
		require.Equal(t, 1, h.Reachable, h.Summary)
		require.Contains(t, h.Summary, "not seen yet")
	})
}

// A link to a slot and a hand-over each take several round trips between replicas.
func TestFastLocksOnLongPaths(t *testing.T) {
	for _, path := range []struct {
		timeout, roundTrip time.Duration
		keepsHolds         bool
	}{{election, election / 10, true}, {4 * election, 4 * election / 10, true}, {4 * election, 4 * election / 5, false}} {
		t.Run(fmt.Sprint(path.roundTrip, " of ", path.timeout), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, newNetwork(), "production", 3)
				c.each(func(r *replica) {
					r.options.ElectionTimeout, r.options.SessionTTL = path.timeout, 10*path.timeout
					r.host.SetRoundTrip(path.roundTrip)
				})
				holder, followers := c.up().roles()
				var holds []*quorumlock.Hold
				for i := range 32 {
					holds = append(holds, holder.hold(fmt.Sprint("fast/", i)))
				}
				if !path.keepsHolds {
					return
				}
				owner := slices.MaxFunc(followers, func(a, b *replica) int { return a.Stats().SlotsOwned - b.Stats().SlotsOwned })
				require.Positive(t, owner.Stats().SlotsOwned)
				require.NoError(t, owner.Shutdown(owner.within(time.Minute)))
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
	for reason, answer := range map[string]string{"it closed the connection": "", "not our protocol": "HTTP/1.1 400 Bad Request\r\n\r\n"} {
		t.Run(reason, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				leader, followers := newCluster(t, newNetwork(), "production", 3).up().roles()
				dead := followers[0]
				dead.host.Crash()
				dead.stop()
				dead.host.Boot()
				listener, err := dead.host.Listen(dead.options.Address)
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
		c := newCluster(t, newNetwork(), "production", 3).byMembers()
		c.each(func(r *replica) { r.options.Groups = 2 })
		first, follower, moved := c.up().replicas[0], c.replicas[1], c.replicas[2]
		require.NoError(t, first.Admin().TransferLeadership(first.within(10*election), 1, 0, 1))
		follower.host.SetResolver(simnet.Resolver{Delay: time.Hour})
		moved.stop()
		c.net.SetName(moved.name, moved.host.Renumber())
		moved.restart()
		require.NoError(t, first.Admin().TransferLeadership(first.within(10*election), 3, 1))
		await(t, 15*election, func() error {
			if s := follower.Status(); s.Ready || s.Health.Level != quorumlock.HealthNoMajority {
				return errors.New(s.Health.Summary)
			}
			return nil
		})
	})
}
