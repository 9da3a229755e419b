package clustertest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A replica that finds no majority says so by itself, with whom it cannot reach and what to
// do; one that finds it in time, or when the others are there, says nothing of the kind.
func TestReplicaWithoutOthersWarns(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		logs := make(map[uint64]*testenv.Lines)
		c := testcluster.New(t, testcluster.Members(3), simtest.Brisk, simtest.Loud(logs))
		addrs := testcluster.Addresses(c.Nodes...)
		c.Replica(1).Start()
		testenv.Eventually(t, "it says so", func() bool {
			return logs[1].Has("nothing can be locked", "Contacts", "replica=1", "1 of 3 voters reachable", addrs[1], addrs[2])
		})
		err := c.Replica(1).Ready(testenv.Shortly(t, time.Millisecond))
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "replica 2 at "+addrs[1]+": connection refused; replica 3 at "+addrs[2]+": connection refused")

		c.Up()
		c.StopReplicas(2) // which waits for the log
		require.False(t, logs[2].Has("nothing can be locked"), "the others were there in time")
	})
}

// Replicas that have met, and are too few to bootstrap, end when they are told to.
func TestShutdownBeforeTheBootstrap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5))
		c.Replica(1).Start()
		last := c.Replica(2).Start()
		testenv.Eventually(t, "it has asked all others", func() bool { return len(last.Status().Unreachable) == 3 })
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_ = last.Shutdown(t.Context())
		}()
		testenv.Eventually(t, "it ends", func() bool { return testenv.IsClosed(ended) })
	})
}
