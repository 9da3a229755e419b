package testcluster

import (
	"testing"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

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
		probe.AllowSimulatedNetwork(o)
		probe.InstallEngine(o, sim.OpenReplica, func() time.Duration { return time.Hour + time.Since(begun) })
	}
}
