package members_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Leadership moves on the word of any replica, and takes no lock from anyone. A
// replica that is down is not waited for: while it is, the leader takes no entries.
func TestMembersAndTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk).Up()
		ctx := testenv.Within(t, testenv.Patience)
		held, err := c.Replica(1).Acquire(ctx, "job")
		require.NoError(t, err)

		others := c.FollowerIDs()
		asked, to := others[0], others[1]
		testenv.Eventually(t, "it leads, as all know", func() bool { // an election may take it back
			c.Replica(asked).Transfer(ctx, to)
			c.Replica(asked).Transfer(ctx, to) // it leads already
			return c.LeaderID() == to
		})
		var all []quorumlock.Member
		testenv.Eventually(t, "all are met", func() bool {
			all, err = c.Replica(asked).Admin().Members(ctx)
			require.NoError(t, err)
			return !slices.ContainsFunc(all, func(m quorumlock.Member) bool { return m.MaxLevel == 0 })
		})
		var want []quorumlock.Member
		for _, id := range c.IDs() {
			want = append(want, quorumlock.Member{ID: id, Address: c.Replica(id).Address, Voting: true, MaxLevel: wire.Version})
		}
		require.Equal(t, want, all)
		require.NoError(t, held.Validate(ctx))

		// One that has no vote is shown as such, and cannot lead.
		addr := c.NewAddress()
		require.NoError(t, c.Replica(to).Admin().AddReplica(ctx, 6, addr))
		all, err = c.Replica(asked).Admin().Members(ctx)
		require.NoError(t, err)
		require.Equal(t, append(want, quorumlock.Member{ID: 6, Address: addr}), all)
		require.ErrorIs(t, c.Replica(asked).Admin().TransferLeadership(ctx, 6), quorumlock.ErrNotMember)

		down := others[2] // never 1, whose hold is looked at
		c.StopReplicas(down)
		start := time.Now()
		err = c.Replica(asked).Admin().TransferLeadership(ctx, down)
		require.ErrorIs(t, err, quorumlock.ErrTransfer)
		require.NotErrorIs(t, err, context.DeadlineExceeded, "ctx has not ended")
		require.Less(t, time.Since(start), testenv.Patience/2, "it goes on for as long as ctx allows")
		require.NoError(t, held.Validate(ctx))
	})
}
