package session_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A holder that is cut off with a minority loses its hold by its own clock before
// the majority grants it to the next.
func TestMinorityHolderLosesFirst(t *testing.T) {
	for _, leads := range []bool{false, true} {
		t.Run(fmt.Sprintf("leads %v", leads), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { minorityHolderLosesFirst(t, leads) })
		})
	}
}

func minorityHolderLosesFirst(t *testing.T, leads bool) {
	c := testcluster.New(t, testcluster.Members(5), simtest.Brisk).Up()
	ctx := simtest.Soon(t)
	leader, others := c.Roles()
	minority, majority := others[:2], others[3]
	if leads {
		minority = []*testcluster.Node{leader, others[0]}
	}
	s, err := minority[0].OpenSession(ctx, quorumlock.TTL(1500*time.Millisecond))
	require.NoError(t, err)
	hold, err := s.Acquire(ctx, "job")
	require.NoError(t, err)

	clock := probe.Options(majority.Node).LeaseClock // one for all nodes
	cut := clock()
	heal := c.Partition(minority...)
	next, err := majority.Acquire(ctx, "job")
	granted := clock()
	require.Error(t, hold.Err())
	require.NoError(t, err)
	<-hold.Done()
	lost := session.ProbeLeaseExpiry(door.Session(hold.Session())) // a timer may tell it late, and who asks knows
	t.Logf("lost after %v, granted to the next after %v", lost-cut, granted-cut)
	require.Less(t, lost, granted)
	require.Greater(t, next.Token(), hold.Token())
	require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
	require.ErrorIs(t, hold.Err(), quorumlock.ErrNoQuorum)

	for _, n := range minority {
		engine := probe.Engine(n.Node, 0)
		testenv.Eventually(t, n.Name+" misses its quorum", func() bool {
			id, _ := engine.Leader()
			return !engine.InContact() && id != minority[0].Options.ReplicaID && id != minority[1].Options.ReplicaID
		})
	}
	_, err = minority[1].TryAcquire(testenv.Within(t, 100*time.Millisecond), "other")
	require.ErrorIs(t, err, quorumlock.ErrNoQuorum)

	heal()
	require.ErrorIs(t, hold.Release(ctx), quorumlock.ErrLost)
	require.NoError(t, next.Validate(ctx))
	require.NoError(t, next.Release(ctx))
	nodes := make(map[uint64]*quorumlock.Node)
	c.Each(func(n *testcluster.Node) { nodes[n.Options.ReplicaID] = n.Node })
	simtest.GoesOn(t, nodes)
	simtest.Settled(t, nodes)
}
