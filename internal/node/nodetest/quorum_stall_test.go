package node_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// It runs in real time, since a wait for a mutex stops the clock of a bubble.
func TestWithQuorumWhileTheRecordOfPeersHangs(t *testing.T) {
	o, _, _ := alone(t)
	o.ElectionTimeout = limits.MinElectionTimeout // the interval of the checks
	probe.SkipGrace(o)
	disk := lab.NewFailingDisk(lab.MachineDisk)
	probe.Overrides(o).Platform.BeforePeerWrite = disk.AwaitSync
	n, err := quorumlock.Open(*o)
	require.NoError(t, err)
	defer n.Close()
	require.NoError(t, n.Ready(t.Context()))

	resume := disk.HangSyncs()
	defer resume()
	go func() { _ = n.Admin().AddReplica(t.Context(), 2, "other:7000") }() // writes peers.json, and ends with the node
	testenv.Eventually(t, "a write that hangs through three quorum checks", func() bool {
		return probe.Host(n).Lag().PendingWrite > 3*o.ElectionTimeout
	})

	done := make(chan struct{})
	go func() {
		defer close(done)
		_, stop := door.Core(n).WithQuorum(t.Context())
		stop()
	}()
	testenv.Eventually(t, "a call of the lock service", func() bool { return proc.IsClosed(done) })
}
