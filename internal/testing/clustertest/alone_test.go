package clustertest

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A replica that finds no majority says so by itself, with whom it cannot reach and what to
// do; one that finds it in time, or when the others are there, says nothing of the kind.
func TestReplicaWithoutOthersWarns(t *testing.T) {
	testenv.SkipSlow(t)
	testenv.Exclusive(t)
	addrs := testenv.FreeAddresses(t, 3)
	members := map[uint64]string{1: addrs[0], 2: addrs[1], 3: addrs[2]}
	logs := map[uint64]*testenv.Lines{1: {}, 2: {}, 3: {}}
	nodes := map[uint64]*quorumlock.Node{}
	open := func(id uint64) {
		n, err := quorumlock.Open(quorumlock.Options{ReplicaID: id, Address: members[id], Members: members, Dir: t.TempDir(), Logger: slog.New(slog.NewTextHandler(logs[id], nil)),
			ElectionTimeout: 300 * time.Millisecond, SessionTTL: time.Minute})
		require.NoError(t, err)
		t.Cleanup(func() { _ = n.Close() })
		nodes[id] = n
	}
	open(1)
	testenv.Eventually(t, "it says so", func() bool {
		return logs[1].Has("nothing can be locked", "Contacts", "replica=1", "1 of 3 voters reachable", addrs[1], addrs[2])
	})
	err := nodes[1].Ready(testenv.Shortly(t, time.Millisecond))
	require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorContains(t, err, "replica 2 at "+addrs[1]+": connection refused; replica 3 at "+addrs[2]+": connection refused")

	opened := time.Now()
	open(2)
	open(3)
	for _, id := range []uint64{1, 2, 3} {
		require.NoError(t, nodes[id].Ready(simtest.Soon(t)))
	}
	require.NoError(t, nodes[2].Close()) // which waits for the log
	if logs[2].Has("nothing can be locked") {
		require.Greater(t, time.Since(opened), max(3*probe.Options(nodes[2]).ElectionTimeout, 3*time.Second), "the others were there in time")
	}
}

// Replicas that have met, and are too few to bootstrap, end when they are told to.
func TestShutdownBeforeTheBootstrap(t *testing.T) {
	testenv.Exclusive(t)
	addrs := testenv.FreeAddresses(t, 5)
	members := map[uint64]string{1: addrs[0], 2: addrs[1], 3: addrs[2], 4: addrs[3], 5: addrs[4]}
	var last *quorumlock.Node
	for id := range uint64(2) {
		n, err := quorumlock.Open(quorumlock.Options{ReplicaID: id + 1, Address: members[id+1], Members: members, Dir: t.TempDir()})
		require.NoError(t, err)
		t.Cleanup(func() { _ = n.Close() })
		last = n
	}
	testenv.Eventually(t, "it has asked all others", func() bool { return len(last.Status().Unreachable) == 3 })
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = last.Shutdown(t.Context())
	}()
	testenv.Eventually(t, "it ends", func() bool { return testenv.IsClosed(ended) })
}
