package client_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

// A local lease counts from before its renewal was sent, so the time that the acknowledgement takes is missing from it.
func TestLocalLeaseCountsFromBeforeTheRenewal(t *testing.T) {
	const delay = 2 * quorumlock.DefaultElectionTimeout / 5
	ownerLease := sessions.Trust(limits.MinTTLElectionTimeouts * quorumlock.DefaultElectionTimeout)
	for tier, lock := range map[string]struct {
		name    string
		longest time.Duration // the local lease that an acknowledgement without delay could give
	}{
		"strict": {"job", sessions.Trust(quorumlock.DefaultSessionTTL)},
		"fast":   {"fast/job", ownerLease / 8 * 7},
	} {
		t.Run(tier, func(t *testing.T) {
			simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
				h := simtest.Acquired(t, client(), lock.name)
				l.Way.SetFaults(simtest.Slow(delay))
				simtest.Elapse(delay)
				for begun := time.Now(); time.Since(begun) < 3*quorumlock.DefaultSessionTTL; {
					simtest.Elapse(delay / 8)
					require.LessOrEqual(t, h.Remaining(), lock.longest-delay)
				}
				require.NoError(t, h.Err(), "the hold was renewed meanwhile")
			})
		})
	}
}

// A client's TTL may be much longer than the lease under which the owner holds the slot. The client must stop with the owner.
func TestFastHoldEndsWithTheLeaseOfItsOwner(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		owner := simtest.SlotOrder(l.Node(1))[0]
		l.Way.SetReachable(owner)
		c, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{SessionTTL: time.Minute}, l.Dial)
		require.NoError(t, err)
		defer c.Close()
		h := simtest.Acquired(t, c, "fast/job")
		l.Way.SetFaults(lab.Faults{Drop: [2]bool{true, true}})
		s.Cut(owner)
		simtest.Acquired(t, l.Node(owner%5+1), "fast/job")
		require.ErrorIs(t, h.Err(), quorumlock.ErrLost, "two holders")
	})
}

// A dormant session outlives its local lease. If it learns of a grant from a snapshot, and the renewal that came with the request
// is too old to count, only the grant itself ends the dormancy.
func TestGrantToADormantSessionNeedsARenewal(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		var armed, cut atomic.Bool
		slot := shard.SlotOf("fast/job")
		simtest.Acquired(t, l.Node(1), simtest.NameInSlot(slot, 0)) // so that the slot keeps its owner
		synctest.Wait()
		owner := simtest.SlotOwner(l.Node(1), slot)
		parent, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{SessionTTL: 20 * time.Minute}, l.Dial)
		require.NoError(t, err)
		defer parent.Close()
		c, err := openSlotOver(parent, slot, func(ctx context.Context) (link.Stream, error) {
			if cut.Load() {
				return nil, quorumlock.ErrNoQuorum
			}
			s, err := probe.Host(l.Node(owner%5+1)).Connect(ctx, owner)
			if err != nil {
				return nil, err
			}
			return armedBreaking{&breaking{s, &cut}, &armed}, s.Send(protocol.JSONFrame(protocol.FrameSlot, protocol.SlotHello{Slot: slot}))
		})
		require.NoError(t, err)
		defer c.Close()
		request, err := c.CheckAcquire(t.Context(), []string{"fast/job"}, nil)
		require.NoError(t, err)
		own, err := c.OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
		require.NoError(t, own.Err(), "the session is dormant")

		armed.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		result := make(chan error, 1)
		go func() {
			_, _, err := c.Acquire(ctx, own, request, true)
			result <- err
		}()
		simtest.Elapse(5 * time.Minute) // a client remembers its last 256 renewals, and tries one each second
		require.Empty(t, result)
		armed.Store(false)
		require.True(t, cut.Swap(false))
		require.ErrorIs(t, <-result, quorumlock.ErrSessionExpired)
	})
}

// An armedBreaking link is healthy until it is armed.
type armedBreaking struct {
	*breaking
	armed *atomic.Bool
}

func (b armedBreaking) Send(frame []byte) error {
	if b.armed.Load() {
		return b.breaking.Send(frame)
	}
	return b.Stream.Send(frame)
}

// A batch that its caller has sent is retransmitted as soon as there is a new link, without waiting for a timeout.
func TestBatchOfACallerIsRetransmittedOnANewLink(t *testing.T) {
	for tier, name := range map[string]string{"strict": "job", "fast": "fast/job"} {
		t.Run(tier, func(t *testing.T) {
			simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
				h := simtest.Acquired(t, client(), name)
				simtest.Elapse(quorumlock.DefaultElectionTimeout) // a link that ends at once is replaced only after a pause
				l.Way.SetFaults(lab.Faults{Drop: [2]bool{true, false}})
				sent := time.Now()
				released := simtest.InBackground(func() (*quorumlock.Hold, error) { return nil, h.Release(simtest.Soon(t)) })
				l.Way.SetFaults(lab.Faults{})
				l.Way.Cut()
				outcome := <-released
				require.NoError(t, outcome.Err)
				require.Less(t, outcome.At.Sub(sent), quorumlock.DefaultElectionTimeout/2)
			})
		})
	}
}
