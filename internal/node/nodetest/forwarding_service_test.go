package node_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

func with(options ...quorumlock.AcquireOption) []quorumlock.AcquireOption { return options }

func TestInstanceWithoutAReplicaServesTheLockService(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Discover(quorumlock.MaxVoters+1)).Up()
		testenv.Eventually(t, "all votes are given", func() bool { return len(c.Voters()) == quorumlock.MaxVoters })
		in := c.Except(c.Voters()...)[0]
		checkForwardedClaims(t, in, "strict/")
		checkForwardedClaims(t, in, quorumlock.FastPrefix)
		checkForwardedCaller(t, in, c.Voters()[0])
		_, _, err := door.Core(in.Node).LockService(&link.Caller{MaxClients: 10}).Open(t.Context(), "python", 0)
		require.ErrorContains(t, err, `{"client":"python","numbered":true}`)
		checkForwardedWaits(t, in)
	})
}

func checkForwardedClaims(t *testing.T, in *testcluster.Node, prefix string) {
	ctx, service := testenv.Within(t, time.Minute), door.Core(in.Node).LockService(&link.Caller{MaxClients: 10})
	claim := func(number uint64) link.Claim { return link.Claim{Name: prefix + "name", Number: number} }
	both := with(quorumlock.Limit(2), quorumlock.Permits(2), quorumlock.Value("value"))
	id, lease, err := service.OpenNumbered(ctx, "python", 8*time.Second)
	require.NoError(t, err)
	require.Equal(t, 5600*time.Millisecond, lease)
	grant, err := service.AcquireClaim(ctx, id, claim(1), 0, both)
	require.NoError(t, err)
	require.Equal(t, []int{0, 1}, grant.Slots)
	require.Positive(t, grant.Lease)

	page, err := service.Page(ctx, prefix, "")
	require.NoError(t, err)
	holder := page[0].Holders[0]
	require.Equal(t, []any{grant.Token, "value"}, []any{holder.Token, holder.Value})

	waiting, err := service.AcquireClaim(ctx, id, claim(2), time.Minute, both)
	var held *quorumlock.HeldError
	require.ErrorAs(t, err, &held)
	require.Equal(t, "python", held.Holders[0].Owner)
	require.True(t, waiting.Waiting)
	_, err = service.AcquireClaim(ctx, id, claim(3), 0, with(quorumlock.Shared()))
	require.ErrorIs(t, err, quorumlock.ErrMode)
	_, err = service.AcquireClaim(ctx, id, claim(0), 0, both)
	require.ErrorIs(t, err, quorumlock.ErrInvalid)
	require.ErrorIs(t, service.ReleaseClaim(ctx, id, claim(1), grant.Token+1), quorumlock.ErrNotHeld)
	require.NoError(t, service.ReleaseClaim(ctx, id, claim(1), grant.Token))
	_, err = service.AcquireClaim(ctx, id, claim(1), 0, both)
	require.ErrorIs(t, err, link.ErrClaimEnded)

	if prefix != quorumlock.FastPrefix {
		grant, err = service.AcquireClaim(ctx, id, claim(2), time.Minute, both)
		require.NoError(t, err)
		require.NoError(t, in.Admin().ForceRelease(ctx, claim(2).Name, grant.Token, quorumlock.Audit{By: "operator", Reason: "stuck"}))
		_, lost, err := service.Renew(ctx, id)
		require.NoError(t, err)
		require.Equal(t, []link.Claim{claim(2)}, lost)
	}
	require.ErrorIs(t, service.Close(ctx, strings.Repeat("x", 1<<20)), quorumlock.ErrInvalid)
	require.NoError(t, service.Close(ctx, id))
	_, _, err = service.Renew(ctx, id)
	require.ErrorIs(t, err, quorumlock.ErrSessionExpired)
}

func checkForwardedCaller(t *testing.T, in, voter *testcluster.Node) {
	ctx := testenv.Within(t, time.Minute)
	for _, caller := range []link.Caller{{Host: "a"}, {Host: "b"}, {Host: "b", Name: "\xff"}} { // three tenants
		caller.MaxClients, caller.Quotas = 10, []quorumlock.Quota{{Rate: 0.01, Burst: 1}}
		service := simtest.ServiceCaller(in.Node, &caller)
		id, _, err := service.Open(ctx, "", 0)
		require.NoError(t, err)
		_, err = service.Acquire(ctx, id, "first", 0, with())
		require.NoError(t, err)
		_, err = service.Acquire(ctx, id, "second", 0, with())
		var quota *quorumlock.QuotaError
		require.ErrorAs(t, err, &quota)
		require.Positive(t, quota.RetryAfter)
		_, _, err = door.Core(in.Node).LockService(&link.Caller{Name: "\xfe"}).Renew(ctx, id)
		require.ErrorIs(t, err, quorumlock.ErrSessionExpired)
		require.NoError(t, door.Core(voter.Node).LockService(&caller).Close(ctx, id))
	}
}

func checkForwardedWaits(t *testing.T, in *testcluster.Node) {
	ctx, service := testenv.Within(t, 5*time.Minute), simtest.ServiceCaller(in.Node, &link.Caller{MaxClients: 10})
	hold := in.Hold("name")
	awaitWaiters := func(n int) {
		testenv.Eventually(t, "the queue has its length", func() bool {
			info, err := in.Describe(ctx, "name")
			return err == nil && len(info.Waiters) == n
		})
	}
	id, _, err := service.Open(ctx, "", 0)
	require.NoError(t, err)
	_, err = service.Acquire(testenv.Within(t, time.Second), id, "name", time.Hour, with())
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.NotErrorIs(t, err, quorumlock.ErrNoQuorum)
	require.NoError(t, service.Release(ctx, id, "name", 0))
	awaitWaiters(0)

	granted := make(chan error, 1)
	go func() {
		_, err := service.Acquire(ctx, id, "name", time.Hour, with())
		granted <- err
	}()
	awaitWaiters(1)
	voters := in.Cluster.Voters()
	in.Cluster.Grow(2)
	for _, voter := range voters {
		in.Cluster.Terminate(voter)
		in.Cluster.AwaitHealthy(time.Minute)
	}
	require.NoError(t, hold.Release(ctx))
	require.NoError(t, <-granted)
}

func TestLeaseOfARepeatedAcquireCountsFromItsFirstAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Discover(6)).Up()
		testenv.Eventually(t, "five voters", func() bool { return len(c.Voters()) == 5 })
		voters := c.Voters()
		in := c.Except(voters...)[0]
		ctx, service := testenv.Within(t, time.Minute), door.Core(in.Node).LockService(&link.Caller{MaxClients: 10})
		id, _, err := service.OpenNumbered(ctx, "", 0)
		require.NoError(t, err)
		serving := voters[slices.IndexFunc(voters, func(n *testcluster.Node) bool { return n.Stats().Hosted == 1 })]
		blocker := c.Except(in, serving)[0].Hold("x")
		var faults sync.WaitGroup
		defer faults.Wait()
		faults.Go(func() {
			<-time.After(2 * time.Second)
			c.Crash(serving)
			assert.NoError(t, blocker.Release(ctx))
		})
		start := time.Now()
		grant, err := service.AcquireClaim(ctx, id, link.Claim{Name: "x", Number: 1}, time.Minute, with())
		require.NoError(t, err)
		left := grant.Lease - time.Since(start)
		require.Positive(t, left)
		require.LessOrEqual(t, left, sessions.Trust(quorumlock.DefaultSessionTTL))
	})
}
