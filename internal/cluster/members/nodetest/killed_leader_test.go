package members_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// promptly is far less than the silence after which a follower campaigns by itself.
const promptly = quorumlock.DefaultElectionTimeout / 10

// killProcess ends a node as the kernel does: its connections are reset, and its port refuses.
func killProcess(n *testcluster.Node) {
	n.Host.Drain() // the node must not dial while it stops
	n.Host.Kill()
	n.Host.Boot()
	n.Stop()
}

func settled(c *testcluster.Cluster) *testcluster.Cluster {
	for _, n := range c.Nodes {
		n.Host.SetRoundTrip(time.Millisecond)
	}
	return c.Up().Settle()
}

func firstTerm(n *testcluster.Node) uint64 { return n.Status().Groups[0].Term }

func TestKilledLeaderIsReplacedAtOnce(t *testing.T) {
	for _, tt := range []struct {
		name         string
		deployment   testcluster.Deployment
		groups, dead int
		kill         func(*testcluster.Node)
	}{
		{"three", testcluster.Members(3), 1, 0, killProcess},
		{"five", testcluster.Members(5), 1, 0, killProcess},
		{"a bare quorum", testcluster.Members(5), 1, 1, killProcess},
		{"several groups", testcluster.Members(3), 4, 0, killProcess},
		{"instances", testcluster.Discover(5), 1, 0, killProcess},
		{"an instance, whose port closes last", testcluster.Discover(3), 1, 0, (*testcluster.Node).Stop},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := settled(testcluster.New(t, tt.deployment, func(o *quorumlock.Options) { o.Groups = tt.groups }))
				leader, followers := c.Roles()
				c.Crash(followers[:tt.dead]...)
				survivor := followers[len(followers)-1]
				survivor.Transfer(testenv.Within(t, time.Minute), leader.Status().ReplicaID) // of every group
				kept := survivor.Hold("kept")
				before := survivor.Status().Groups

				start := time.Now()
				tt.kill(leader)
				for i := range 4 * tt.groups {
					survivor.Hold(fmt.Sprint("next-", i))
					require.Less(t, time.Since(start), promptly)
					start = time.Now()
				}
				time.Sleep(quorumlock.DefaultSessionTTL)
				for i, g := range survivor.Status().Groups {
					require.Equal(t, before[i].Term+1, g.Term, "one election in group %d", i)
				}
				require.NoError(t, kept.Err())
			})
		})
	}
}

func TestVoterWithTheLongestLogSucceedsAKilledLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := settled(testcluster.New(t, testcluster.Members(3)))
		leader, followers := c.Roles()
		behind, ahead := followers[0], followers[1] // the lower ID would win a tie
		c.Faults.Cut(leader.ID(), behind.ID())
		leader.Hold("missed")
		c.Faults.Reconnect()
		killProcess(leader)
		ahead.RequireLocks(promptly)
		require.Equal(t, ahead.ID(), ahead.Status().Groups[0].Leader)
	})
}

// A firewall resets and refuses the connections from some addresses to others.
type firewall struct {
	mu      sync.Mutex
	refused map[[2]string]bool
	open    map[[2]string][]net.Conn
}

func behindFirewall(t *testing.T, replicas int) (*testcluster.Cluster, *firewall) {
	f := &firewall{refused: make(map[[2]string]bool), open: make(map[[2]string][]net.Conn)}
	c := testcluster.New(t, testcluster.Members(replicas))
	for _, n := range c.Nodes {
		c.Configure = func(o *quorumlock.Options) { f.install(&probe.Overrides(o).Platform.Dial, n) }
		n.Start()
	}
	return settled(c), f
}

func hostOf(n *testcluster.Node) string { return n.Host.IP().String() }

func (f *firewall) install(dial *func(context.Context, string) (net.Conn, error), n *testcluster.Node) {
	next := *dial
	*dial = func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := next(ctx, address)
		if err != nil {
			return nil, err
		}
		to, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
		path := [2]string{hostOf(n), to}
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.refused[path] {
			_ = conn.Close()
			return nil, os.NewSyscallError("connect", syscall.ECONNREFUSED)
		}
		f.open[path] = append(f.open[path], conn)
		return conn, nil
	}
}

// refuse applies to new connections only.
func (f *firewall) refuse(from, to *testcluster.Node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.refused[[2]string{hostOf(from), hostOf(to)}] = true
}

func (f *firewall) reset(from, to *testcluster.Node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, conn := range f.open[[2]string{hostOf(from), hostOf(to)}] {
		_ = conn.Close()
	}
}

// separate makes a node look killed to the others, and them to it.
func (f *firewall) separate(n *testcluster.Node, others ...*testcluster.Node) {
	for _, other := range others {
		f.refuse(n, other)
		f.refuse(other, n)
		f.reset(n, other)
		f.reset(other, n)
	}
}

func (f *firewall) allowAll() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.refused)
}

func TestRefusalsDeposeNoLeaderThatHasAQuorum(t *testing.T) {
	type nodes = []*testcluster.Node
	for name, disturb := range map[string]func(f *firewall, leader *testcluster.Node, followers nodes){
		"a minority": func(f *firewall, leader *testcluster.Node, followers nodes) {
			f.separate(leader, followers[:2]...)
		},
		"minorities in turn": func(f *firewall, leader *testcluster.Node, followers nodes) {
			for minority := range slices.Chunk(slices.Repeat(followers, 5), 2) {
				f.separate(leader, minority...)
				time.Sleep(promptly / 2)
				f.allowAll()
				time.Sleep(quorumlock.DefaultElectionTimeout)
			}
		},
		"the followers keep their own connections": func(f *firewall, leader *testcluster.Node, followers nodes) {
			for _, n := range followers {
				f.refuse(n, leader)
				f.reset(leader, n)
			}
		},
		"all connections are reset, and none is refused": func(f *firewall, leader *testcluster.Node, followers nodes) {
			for _, n := range followers {
				f.reset(leader, n)
				f.reset(n, leader)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, f := behindFirewall(t, 5)
				leader, followers := c.Roles()
				hold, term := leader.Hold("held"), firstTerm(leader)
				disturb(f, leader, followers)
				time.Sleep(quorumlock.DefaultSessionTTL)
				for _, n := range c.Nodes {
					require.Equal(t, term, firstTerm(n), n.Name)
				}
				require.NoError(t, hold.Err())
			})
		})
	}
}

// Behind the firewall, the leader's process goes on trusting its lease.
func TestRefusedLeaderKeepsItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, f := behindFirewall(t, 3)
		leader, followers := c.Roles()
		hold := leader.Hold("held")
		f.separate(leader, followers...)
		followers[0].RequireLocks(promptly)
		require.NoError(t, hold.Err())

		followers[0].Hold("held")
		require.Error(t, hold.Err())
	})
}
