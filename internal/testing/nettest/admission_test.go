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
)

func nothing(context.Context, fencing.Token) error { return nil }

// ownerOf returns the replica that owns the slot of a fast name, and the others.
func (c *cluster) ownerOf(name string) (owner *replica, others []*replica) {
	first := c.replicas[0]
	require.NoError(c.t, first.Do(first.within(time.Minute), name, nothing))
	id := simtest.SlotOwner(first.Node, shard.SlotOf(name))
	c.each(func(r *replica) {
		if r.Status().ReplicaID == id {
			owner = r
		} else {
			others = append(others, r)
		}
	})
	require.NotNil(c.t, owner)
	return owner, others
}

// The client is next to the owner of its slot, and the paths between the replicas become slow.
func TestSlowStrictTierDelaysNoFastCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const name, trip = "fast/job", election / 5
		c := newCluster(t, newNetwork(), "production", 3).byMembers().up()
		owner, _ := c.ownerOf(name)
		links := simtest.NewLinks(map[uint64]*quorumlock.Node{1: owner.Node})
		links.Way.SetReachable(1)
		defer links.Serving.Wait()
		client, err := simtest.OpenClient(owner.within(election), quorumlock.Options{}, links.Dial)
		require.NoError(t, err)
		defer client.Close()
		require.NoError(t, client.Do(owner.within(election), name, nothing))
		c.each(func(r *replica) { r.host.SetRoundTrip(trip) })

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
			require.NoError(t, client.Do(owner.within(trip/10), name, nothing))
		}
	})
}
