package client_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

// A client reads what a replica reads, and sees what others did a moment ago.
func TestClientReads(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx := simtest.Soon(t)
		l.Cut(2)
		a, b := client(), client()
		number := func(n *quorumlock.Node) uint64 { return n.Status().ReplicaID }
		require.True(t, sessions.IsClient(number(a)))
		require.Equal(t, uint64(2), a.Status().Link)
		require.Empty(t, a.Status().Voters)
		h, err := a.Acquire(ctx, "pool", quorumlock.Limit(3))
		require.NoError(t, err)
		own, err := l.Nodes[3].Acquire(ctx, "job")
		require.NoError(t, err)

		live, err := b.Sessions(ctx)
		require.NoError(t, err)
		same, err := l.Nodes[1].Sessions(ctx)
		require.NoError(t, err)
		require.Len(t, live, 2)
		for i := range live {
			require.Equal(t, same[i].ID, live[i].ID)
			require.Equal(t, same[i].Holds, live[i].Holds)
		}
		require.Equal(t, number(a), live[1].Replica)

		synctest.Wait() // until the renewals that tell of the links are passed on
		simtest.Elapse(time.Second)
		for _, n := range []*quorumlock.Node{b, l.Nodes[2], l.Nodes[5]} {
			clients, err := n.Clients(ctx)
			require.NoError(t, err)
			require.Len(t, clients, 2)
			c := clients[0]
			require.False(t, c.LinkedAt.IsZero())
			require.False(t, c.RenewedAt.IsZero())
			c.LinkedAt, c.RenewedAt = time.Time{}, time.Time{}
			require.Equal(t, quorumlock.ClientInfo{ID: number(a), Owner: "client-1", Replica: 2, TTL: quorumlock.DefaultSessionTTL, Sessions: 1, Holds: 1}, c)
			require.Equal(t, number(b), clients[1].ID)
		}

		for _, err := range a.Admin().CheckQuorum(ctx) {
			require.NoError(t, err)
		}
		members, err := a.Admin().Members(ctx)
		require.NoError(t, err)
		require.Len(t, members, 5)
		won, err := a.ClaimTick(ctx, "nightly", 7)
		require.NoError(t, err)
		require.True(t, won)
		jobs, err := b.Jobs(ctx, "night")
		require.NoError(t, err)
		require.Len(t, jobs, 1)
		require.Equal(t, number(a), jobs[0].Replica)

		// A clock that was ahead is found by clients too.
		won, err = l.Nodes[1].ClaimTick(ctx, "hourly", time.Now().Add(time.Hour).UnixMilli())
		require.NoError(t, err)
		require.True(t, won)
		_, err = a.ClaimTime(ctx, "hourly", time.Now())
		require.ErrorIs(t, err, quorumlock.ErrTickAhead)
		require.NoError(t, a.Admin().ForgetJob(ctx, "hourly"))
		won, err = a.ClaimTime(ctx, "hourly", time.Now())
		require.NoError(t, err)
		require.True(t, won)

		// What concerns a lock and ends nobody's hold is for clients too.
		require.NoError(t, b.Admin().RequestYield(ctx, "job", quorumlock.Audit{By: "ops", Reason: "please"}))
		require.Equal(t, "please", (<-own.YieldRequests()).Reason)
		require.NoError(t, b.Admin().RequestYield(ctx, "pool", quorumlock.Audit{By: "ops", Reason: "you too"}))
		require.Equal(t, "you too", (<-h.YieldRequests()).Reason)
		require.ErrorIs(t, b.Admin().RequestYield(ctx, "nobody's", quorumlock.Audit{By: "ops", Reason: "x"}), quorumlock.ErrNotHeld)
		require.NoError(t, b.Admin().Resize(ctx, "pool", 5))
		info, err := a.Describe(ctx, "pool")
		require.NoError(t, err)
		require.Equal(t, 5, info.Limit)

		// The rest is refused, and ends no link.
		require.ErrorIs(t, a.Admin().ForceRelease(ctx, "job", own.Token(), quorumlock.Audit{By: "a", Reason: "b"}), quorumlock.ErrNotReplica)
		require.ErrorIs(t, a.Admin().ForceClose(ctx, own.Session().ID(), quorumlock.Audit{By: "a", Reason: "b"}), quorumlock.ErrNotReplica)
		require.ErrorIs(t, a.Admin().AddReplica(ctx, 9, "127.0.0.1:9"), quorumlock.ErrNotReplica)
		require.ErrorIs(t, a.Admin().RemoveReplica(ctx, 3), quorumlock.ErrNotReplica)
		require.ErrorIs(t, a.Admin().TransferLeadership(ctx, 3), quorumlock.ErrNotReplica)
		require.Empty(t, l.Ends)
		require.ErrorIs(t, a.Admin().Backup(ctx, new(nothingWritten)), quorumlock.ErrNotReplica)

		// Without a majority, reads fail as on a replica.
		s.Cut(3, 4, 5)
		short, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		_, err = a.Sessions(short)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		s.Heal()
		_, err = a.Sessions(ctx)
		require.NoError(t, err)
		require.NoError(t, own.Release(ctx))
	})
}

type nothingWritten struct{}

func (*nothingWritten) Write([]byte) (int, error) { return 0, errors.New("written") }

// A client that reads its watch slowly falls behind like any other reader, and holds up nothing else on its link.
func TestSlowClientWatchHoldsUpNothing(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		c, gate := client(), make(chan struct{})
		r := &simtest.WatchReader{Picture: simtest.NewPicture(""), Slow: func() time.Duration { <-gate; return 0 }}
		ctx, cancel := context.WithCancel(t.Context())
		var done sync.WaitGroup
		done.Go(func() { r.Run(ctx, c) })
		defer done.Wait()
		defer cancel()
		synctest.Wait()
		kept, err := c.Acquire(simtest.Soon(t), "kept")
		require.NoError(t, err)
		simtest.Churn(t, l.Nodes[2], local.RetainedChanges/2+2*protocol.StreamWindow*protocol.StreamBatch)
		for i := range 3 {
			h, err := c.Acquire(simtest.Soon(t), fmt.Sprint(i))
			require.NoError(t, err)
			require.NoError(t, h.Release(simtest.Soon(t)))
		}
		close(gate)
		simtest.Elapse(time.Second)
		r.Look(func(p *simtest.Picture) {
			require.NoError(t, p.Err)
			require.Equal(t, 1, p.Missed)
			require.True(t, p.Synced)
			require.Equal(t, simtest.ListedText(t, l.Nodes[1], ""), p.Text())
		})
		require.NoError(t, kept.Release(simtest.Soon(t)))
	})
}
