package fast_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

const longRoundTrip = 100 * time.Millisecond

// A distantSlot is a slot in a cluster with long round trips. Neither its owner nor the next owner leads, and its
// callers use a third replica, so a handover takes as many round trips as it can.
type distantSlot struct {
	t                  *testing.T
	slot               int
	owner, next, relay *testcluster.Node
}

func newDistantSlot(t *testing.T) distantSlot {
	c := testcluster.New(t, testcluster.Members(5))
	c.Each(func(n *testcluster.Node) { n.Host.SetRoundTrip(longRoundTrip) })
	leader, _ := c.Up().Settle().Roles()
	order := simtest.SlotOrder(leader.Node)
	return distantSlot{t: t, owner: c.Nodes[order[0]-1], next: c.Nodes[order[1]-1], relay: leader}
}

// holdByLockService keeps a fast lock until stop ends. It renews the lock after half of each lease, as the manual says.
func (d distantSlot) holdByLockService(stop context.Context, name string) {
	t, ctx := d.t, d.t.Context()
	service := door.Core(d.relay.Node).LockService(&link.Caller{MaxClients: 1000})
	id, _, err := service.OpenNumbered(ctx, name, time.Minute)
	if !assert.NoError(t, err) {
		return
	}
	var leaseEnd time.Time
	for stop.Err() == nil {
		sent := time.Now()
		grant, err := service.AcquireClaim(ctx, id, link.Claim{Name: name, Number: 1}, 0, simtest.Plain)
		if !assert.NoError(t, err) {
			return
		}
		if !leaseEnd.IsZero() {
			// In a busy cluster, each of the handover's two entries would also have waited for an earlier batch.
			assert.Greater(t, time.Until(leaseEnd), 4*longRoundTrip, "the renewal of %s took %v", name, time.Since(sent))
		}
		leaseEnd = sent.Add(grant.Lease)
		simtest.Elapse(time.Until(leaseEnd) / 2)
	}
}

// shutDownOwner checks that no lease runs out. The delay shifts the Shutdown against the owner's own renewals.
func (d distantSlot) shutDownOwner(delay time.Duration) {
	hold := d.relay.Hold(simtest.NameInSlot(d.slot, 0))
	owned := fast.ProbeSlotAt(probe.Parts(d.owner.Node).SlotOwner, d.slot)
	for owned.Hold().Remaining() < 3250*time.Millisecond {
		simtest.Elapse(10 * time.Millisecond)
	}
	ctx, stop := context.WithCancel(d.t.Context())
	var callers sync.WaitGroup
	defer callers.Wait()
	defer stop()
	for i := range 25 { // spread over one renewal interval of the owner, so they get leases of every length
		callers.Go(func() { d.holdByLockService(ctx, simtest.NameInSlot(d.slot, i+1)) })
		simtest.Elapse(50 * time.Millisecond)
	}
	simtest.Elapse(delay)
	require.NoError(d.t, d.owner.Shutdown(d.t.Context()))
	simtest.Elapse(2 * electionTimeout)
	require.Equal(d.t, d.next.Options.ReplicaID, simtest.SlotOwner(d.relay.Node, d.slot))
	require.NoError(d.t, hold.Err())
}

func TestLeasesOutlastAShutdownOverLongRoundTrips(t *testing.T) {
	testenv.SkipSlow(t)
	for delay := time.Duration(0); delay < 1250*time.Millisecond; delay += 250 * time.Millisecond {
		t.Run(fmt.Sprint(delay), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { newDistantSlot(t).shutDownOwner(delay) })
		})
	}
}

func TestShutdownLetsTheLockServiceRenewShortLeases(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		simtest.Elapse(electionTimeout)
		service := door.Core(x.nodes[1]).LockService(&link.Caller{MaxClients: 1})
		id, _, err := service.OpenNumbered(x.ctx, "caller", time.Minute)
		require.NoError(t, err)
		renew := func() time.Duration {
			grant, err := service.AcquireClaim(x.ctx, id, link.Claim{Name: simtest.NameInSlot(x.slot, 1), Number: 1}, 0, simtest.Plain)
			require.NoError(t, err)
			return grant.Lease
		}
		renew()
		ownership := x.slotAt(1).Hold()
		x.Mute(1, true)
		for ownership.Remaining() > 2*electionTimeout {
			simtest.Elapse(time.Millisecond)
		}
		due := time.Now().Add(renew() / 2)
		x.Heal()
		for ownership.Remaining() < 3*electionTimeout {
			require.NoError(t, ownership.Err())
			simtest.Elapse(time.Millisecond)
		}
		result := x.shutDown(1)
		<-ownership.Done()
		require.Positive(t, time.Since(due), "the slot was handed over before the caller was due to renew")
		require.NoError(t, <-result)
	})
}

func TestWaitForRenewalsLeavesTimeForTheHandover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDistantSlot(t)
		hold := d.relay.Hold(simtest.NameInSlot(d.slot, 0))
		simtest.Elapse(2 * time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 1700*time.Millisecond)
		defer cancel()
		_ = d.owner.Shutdown(ctx) // the steps after the handover may run out of time
		simtest.Elapse(6 * time.Second)
		require.NoError(t, hold.Err())
	})
}
