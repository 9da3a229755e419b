package nettest

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func nothing(context.Context, fencing.Token) error { return nil }

// ownerOf returns the replica that owns the slot of a fast name, and the others.
func ownerOf(c *testcluster.Cluster, name string) (owner *testcluster.Node, others []*testcluster.Node) {
	first := c.Nodes[0]
	require.NoError(c.T, first.Do(testenv.Within(c.T, time.Minute), name, nothing))
	id := simtest.SlotOwner(first.Node, shard.SlotOf(name))
	c.Each(func(r *testcluster.Node) {
		if r.Status().ReplicaID == id {
			owner = r
		} else {
			others = append(others, r)
		}
	})
	require.NotNil(c.T, owner)
	return owner, others
}

// The client is next to the owner of its slot, and the paths between the replicas become slow.
func TestSlowStrictTierDelaysNoFastCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const name, trip = "fast/job", election / 5
		c := testcluster.New(t, testcluster.Members(3)).Up().Settle()
		owner, _ := ownerOf(c, name)
		links := simtest.NewLinks(map[uint64]*quorumlock.Node{1: owner.Node})
		links.Way.SetReachable(1)
		defer links.Serving.Wait()
		client, err := simtest.OpenClient(testenv.Within(t, election), quorumlock.Options{}, links.Dial)
		require.NoError(t, err)
		defer client.Close()
		require.NoError(t, client.Do(testenv.Within(t, election), name, nothing))
		c.Each(func(r *testcluster.Node) { r.Host.SetRoundTrip(trip) })

		var strict sync.WaitGroup
		defer strict.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		strict.Go(func() {
			for client.Do(ctx, "invoice", nothing) == nil {
			}
		})
		for range 10 {
			time.Sleep(trip * 33 / 10)
			require.NoError(t, client.Do(testenv.Within(t, trip/10), name, nothing))
		}
	})
}
