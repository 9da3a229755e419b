package node_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

const address = "replica:7000"

// alone returns the options of a replica that bootstraps a cluster of one from an empty directory, inside a bubble.
func alone(t *testing.T) (*quorumlock.Options, *lab.Network, *lab.Disk) {
	o := &quorumlock.Options{Address: address, Peers: []string{address}, Dir: t.TempDir(), AllowPlaintext: true}
	network, disk, boot := lab.NewNetwork(1), lab.NewDisk(), time.Now().Add(-time.Hour)
	probe.Install(o, &lab.Hardware{Listen: network.Listen, Dial: network.Dial, Disk: disk,
		Clock: func() time.Duration { return time.Since(boot) }})
	return o, network, disk
}

// requireAbandoned shuts a node down whose disk hangs until resume is called.
func requireAbandoned(t *testing.T, n *quorumlock.Node, network *lab.Network, within time.Duration, resume func()) {
	t.Helper()
	time.AfterFunc(time.Minute, resume)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	begun := time.Now()
	err := n.Shutdown(ctx)
	require.LessOrEqual(t, time.Since(begun), within)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorIs(t, n.Status().Err, quorumlock.ErrClosed)
	l, err := network.Listen(address)
	require.NoError(t, err, "the port is free")
	require.NoError(t, l.Close())
	require.NoError(t, n.Close())
	require.GreaterOrEqual(t, time.Since(begun), time.Minute)
}

func TestShutdownOfANewcomerWhoseStartHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, network, disk := alone(t)
		disk.Stall()
		n, err := quorumlock.Open(*o)
		require.NoError(t, err)
		defer n.Close()
		time.Sleep(10 * time.Second)
		requireAbandoned(t, n, network, 3*time.Second, disk.Resume)
	})
}

func TestStatusAndShutdownWhileTheRecordOfPeersHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, network, _ := alone(t)
		disk := lab.NewFailingDisk(lab.MachineDisk)
		probe.Overrides(o).Platform.BeforePeerWrite = disk.AwaitSync
		n, err := quorumlock.Open(*o)
		require.NoError(t, err)
		defer n.Close()
		hold, err := n.Acquire(t.Context(), "job")
		require.NoError(t, err)
		time.Sleep(2 * time.Second)

		resume := time.AfterFunc(time.Hour, disk.HangSyncs())
		go func() { _ = n.Admin().AddReplica(t.Context(), 2, "other:7000") }() // writes peers.json, and ends with the node
		time.Sleep(time.Second)
		require.Positive(t, probe.Host(n).Lag().PendingWrite)
		begun := time.Now()
		require.Equal(t, map[uint64]string{1: address}, n.Status().Voters)
		require.Less(t, time.Since(begun), 200*time.Millisecond)
		time.Sleep(2 * time.Second)
		require.Contains(t, n.Status().Health.Summary, "the disk of this replica is stalled")

		requireAbandoned(t, n, network, 3*time.Second, func() { resume.Reset(0) })
		require.Error(t, hold.Err())
	})
}
