package testcluster

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// SessionTTL outlasts testenv.Patience: no session expires on a busy machine, and a lock that was wrongly kept does
// not come free while a test waits for it.
const SessionTTL = time.Hour

// Locktest is locktest.New with the test's seed, followed by AwaitReady. Sessions last for SessionTTL, unless
// conf.Options changes that.
func Locktest(t testing.TB, conf locktest.Config) *locktest.Cluster {
	t.Helper()
	change := conf.Options
	conf.Seed = testenv.Seed(t)
	conf.Options = func(o *quorumlock.Options) {
		o.SessionTTL = SessionTTL
		if change != nil {
			change(o)
		}
	}
	c := locktest.New(t, conf)
	for _, id := range c.Replicas() {
		AwaitReady(t, c.Node(id))
	}
	return c
}

// ignoreLoad keeps the load of the machine from causing a warning or a hand-over.
func ignoreLoad(o *quorumlock.Options) {
	probe.InstallSchedulingDelay(o, func() time.Duration { return 0 })
}

// Single opens a cluster of one replica on loopback and the real disk, until the test ends. It sets the id, the
// addresses and the timeouts of o, and the directory if o has none.
func Single(t testing.TB, o quorumlock.Options) *quorumlock.Node {
	t.Helper()
	o.ReplicaID, o.Address = 1, testenv.FreeAddresses(t, 1)[0]
	o.Members = map[uint64]string{1: o.Address}
	o.ElectionTimeout, o.SessionTTL = locktest.DefaultElectionTimeout, SessionTTL
	ignoreLoad(&o)
	if o.Dir == "" {
		o.Dir = t.TempDir()
	}
	n, err := quorumlock.Open(o)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, n.Close()) })
	AwaitReady(t, n)
	return n
}

// AwaitReady waits until each node is ready and has applied its highest feature level, which Node.Ready does not
// promise.
func AwaitReady(t testing.TB, nodes ...*quorumlock.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
	defer cancel()
	for _, n := range nodes {
		require.NoError(t, n.Ready(ctx))
		testenv.Eventually(t, "the highest feature level is in force", func() bool {
			s := n.Status()
			return s.Level == s.MaxLevel
		})
	}
}

// Simulated returns a simulated log, and a change of options that runs a replica over it instead of Raft. Call it
// in a bubble of testing/synctest: timeouts are exact there and take no real time, and a leader stays until the test
// removes it. Such a test need not have the machine to itself.
func Simulated(t testing.TB, replicas int) (*simlog.Sim, func(*quorumlock.Options)) {
	t.Helper()
	sim, begun := simlog.New(testenv.Seed(t), replicas), time.Now()
	members := make(map[uint64]string)
	for id := range sim.Replicas {
		members[id] = simlog.Address(id)
	}
	return sim, func(o *quorumlock.Options) {
		o.Address, o.Members = members[o.ReplicaID], members
		probe.InstallEngine(o, sim.OpenReplica, func() time.Duration { return time.Hour + time.Since(begun) })
	}
}
