package node_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockservice"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// A leaseCall is a call of the lock service that returns a lease.
type leaseCall func(ctx context.Context, s lockservice.Hosting, session string) (time.Duration, error)

var leaseCalls = map[string]leaseCall{
	"OpenNumbered": func(ctx context.Context, s lockservice.Hosting, _ string) (time.Duration, error) {
		_, lease, err := s.OpenNumbered(ctx, "other", 0)
		return lease, err
	},
	"Renew": func(ctx context.Context, s lockservice.Hosting, session string) (time.Duration, error) {
		lease, _, err := s.Renew(ctx, session)
		return lease, err
	},
	"AcquireClaim": func(ctx context.Context, s lockservice.Hosting, session string) (time.Duration, error) {
		grant, err := s.AcquireClaim(ctx, session, link.Claim{Name: "name", Number: 1}, 0, []quorumlock.AcquireOption(nil))
		return grant.Lease, err
	},
}

// The only voter is suspended during a call, for long enough that another cluster may have granted its locks.
func TestPausedVoterWithholdsEveryLease(t *testing.T) {
	testenv.SkipSlow(t)
	routes := map[string]func(*node.Node, *link.Caller) lockservice.Hosting{
		"direct":    (*node.Node).LockService,
		"forwarded": node.ProbeForwardingService,
	}
	for route, serviceOf := range routes {
		for method, call := range leaseCalls {
			t.Run(route+" "+method, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := locktest.New(t, locktest.Config{Instances: 2, Options: func(o *quorumlock.Options) {
						o.ElectionTimeout = time.Second
						o.SessionTTL = 10 * time.Second
					}})
					voter, err := c.Leader(t.Context())
					require.NoError(t, err)
					called := voter
					if route == "forwarded" {
						called = 3 - voter
					}
					service := serviceOf(door.Core(c.Node(called)), &link.Caller{Host: "remote", MaxClients: 10})
					session, _, err := service.OpenNumbered(t.Context(), "python", 0)
					require.NoError(t, err)

					c.SlowDisk(voter, 20*time.Millisecond)
					time.AfterFunc(19*time.Millisecond, func() { c.MoveClock(voter, 20*time.Second) })
					lease, err := call(t.Context(), service, session)
					require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
					require.ErrorContains(t, err, "during the call")
					require.Zero(t, lease)
				})
			})
		}
	}
}
