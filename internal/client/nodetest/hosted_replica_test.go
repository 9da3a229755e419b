package client_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func TestHostedRouteDeliversNothingAfterAPause(t *testing.T) {
	for rank, role := range []string{"owner", "other replica"} {
		t.Run(role, func(t *testing.T) {
			withPeerTap(t, func(t *testing.T, l *simtest.Links, _ *peerTap, order []uint64) {
				var paused atomic.Bool
				parts, name := probe.Parts(l.Node(order[rank])), simtest.NameInSlot(0, 0)
				hosted := &client.HostedReplica{IsVoter: func() bool { return false }, DialSlot: parts.SlotOwner.Dial, Lifetime: t.Context(), MayServe: func() bool { return !paused.Load() }}
				c := client.NewInstanceClient(client.Config{Process: parts.Manager.Config}, 1, link.Route{Dial: l.Dial},
					func(protocol.ClusterRef) *client.HostedReplica { return hosted })
				tier := fast.NewTier(c.Manager.Manager, c, c.SlotRoute)
				c.Start(tier.ExpireSessions, health.Assess)
				defer l.Cut()
				defer c.Manager.Close()
				rival := simtest.Acquired(t, l.Node(order[0]), name)
				simtest.Elapse(100 * time.Millisecond)
				l.Way.SetPaused(true) // only the hosted route is left

				args, err := c.Manager.CheckAcquire(t.Context(), []string{name}, nil)
				require.NoError(t, err)
				result := make(chan error, 1)
				go func() {
					_, _, err := tier.Acquire(simtest.Soon(t), nil, args, true /* wait */)
					result <- err
				}()
				simtest.AwaitWaiters(t, l.Node(order[0]), name, 1)
				synctest.Wait()
				paused.Store(true)
				require.NoError(t, rival.Release(simtest.Soon(t)))
				synctest.Wait()
				require.Empty(t, result)
				paused.Store(false)
				l.Way.SetPaused(false)
				require.NoError(t, <-result, "the next link reports the grant")
			})
		})
	}
}
