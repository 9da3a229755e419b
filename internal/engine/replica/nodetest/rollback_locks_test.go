package replica_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// With the directory of one replica put back no lock is granted twice: the old copy would
// be the majority without which another replica must not grant it.
func TestSetBackGrantsNothingTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(3), simtest.Brisk, func(o *quorumlock.Options) { o.SessionTTL = time.Hour }).Up() // nobody renews it
		ctx := testenv.Within(t, 2*testenv.Patience)
		c.StopReplicas(3)
		backup := testenv.CopyOf(t, c.Replica(3).Options.Dir)
		c.StartReplicas(3)
		testenv.Eventually(t, "both have seen its second start", func() bool {
			return c.Replica(1).SeenEpoch(3) == 2 && c.Replica(2).SeenEpoch(3) == 2
		})
		c.StopReplicas(1)
		hold, err := c.Replica(2).Acquire(ctx, "job") // a majority, 2 and 3, has it on disk
		require.NoError(t, err)
		c.StopReplicas(3)

		o := c.Replica(3).Options
		o.Dir = backup
		c.Faults.Isolate(2)
		one, err := c.Open(c.Replica(1).Options)
		require.NoError(t, err)
		for range 3 {
			testenv.Pardon(t, backup)
			three, err := c.Open(o)
			require.NoError(t, err)
			require.ErrorIs(t, three.Ready(ctx), quorumlock.ErrWiped)
			_, err = one.TryAcquire(testenv.Shortly(t, 200*time.Millisecond), "job")
			require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
			require.NoError(t, three.Close())
		}
		require.NoError(t, hold.Err())
		c.Faults.Reconnect()
		require.NoError(t, one.Ready(ctx))
		_, err = one.TryAcquire(ctx, "job")
		require.ErrorIs(t, err, quorumlock.ErrHeld)
	})
}

// Whoever joined is refused as an initial member is, in all groups.
func TestSetBackJoiner(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(3), simtest.Brisk, func(o *quorumlock.Options) { o.Groups = 2 }).Up()
		ctx := testenv.Within(t, 2*testenv.Patience)
		require.NoError(t, c.Replica(1).Admin().AddReplica(ctx, 4, c.Schedule().Address))
		c.StartReplicas(4)
		c.Replica(1).AwaitMember(4, "it votes", func(m *raft.Member) bool { return m != nil && m.Voting })
		c.StopReplicas(4)
		backup := testenv.CopyOf(t, c.Replica(4).Options.Dir)
		c.StartReplicas(4)
		hold, err := c.Replica(4).Acquire(ctx, "job")
		require.NoError(t, err)
		token := hold.Token()
		testenv.Eventually(t, "all have seen its second start", func() bool {
			return c.Replica(1).SeenEpoch(4) == 2 && c.Replica(2).SeenEpoch(4) == 2 && c.Replica(3).SeenEpoch(4) == 2
		})
		c.StopReplicas(4)
		c.Faults.SetAnnounceTime(500 * time.Millisecond)
		o := c.Replica(4).Options
		o.Dir = backup
		for range 3 {
			testenv.Pardon(t, backup)
			four, err := c.Open(o)
			require.NoError(t, err)
			require.ErrorIs(t, four.Ready(ctx), quorumlock.ErrWiped)
			_, err = four.Acquire(ctx, "job")
			require.ErrorIs(t, err, quorumlock.ErrWiped)
			require.NoError(t, four.Close())
		}
		c.StartReplicas(4)
		hold, err = c.Replica(4).Acquire(ctx, "job")
		require.NoError(t, err)
		require.Greater(t, hold.Token(), token)
		simtest.GoesOn(t, c.ByID())
	})
}

// Several directories are put back at once, to before the same grants. Each is refused, at each
// of its starts, while a peer that was not put back can be reached, though the others that were
// run as well. A majority that is left goes on, and a minority grants nothing.
func TestSetBackSeveralAtOnce(t *testing.T) {
	testenv.SkipSlow(t)
	for _, copies := range [][]uint64{{4, 5}, {3, 4, 5}} {
		t.Run(fmt.Sprint(copies), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := testcluster.New(t, testcluster.Members(5), simtest.Brisk).Up()
				ctx := testenv.Within(t, 2*testenv.Patience)
				c.StopReplicas(copies...)
				backups := make(map[uint64]string)
				for _, id := range copies {
					backups[id] = testenv.CopyOf(t, c.Replica(id).Options.Dir)
				}
				c.StartReplicas(copies...)
				for _, id := range copies {
					testenv.Eventually(t, "those who are left have seen the second start", func() bool {
						return c.Replica(1).SeenEpoch(id) == 2 && c.Replica(2).SeenEpoch(id) == 2
					})
				}
				hold, err := c.Replica(1).Acquire(ctx, "job")
				require.NoError(t, err)
				c.StopReplicas(copies...)

				for start := range 3 {
					together := make(map[uint64]*quorumlock.Node)
					for _, id := range copies {
						if start < 2 { // at the last one they know it by themselves
							testenv.Pardon(t, backups[id])
						}
						o := c.Replica(id).Options
						o.Dir = backups[id]
						n, err := c.Open(o)
						if err != nil {
							require.ErrorIs(t, err, quorumlock.ErrWiped, "replica %d, start %d", id, start)
							continue
						}
						together[id] = n
					}
					for id, n := range together {
						require.ErrorIs(t, n.Ready(ctx), quorumlock.ErrWiped, "replica %d, start %d", id, start)
						require.ErrorContains(t, n.Status().Err, "old copy")
						require.NoError(t, n.Close())
					}
				}
				if len(copies) > 2 {
					c.AwaitNoQuorum(1, 2)
					_, err := c.Replica(2).Acquire(testenv.Shortly(t, 4*c.Replica(1).Options.ElectionTimeout), "job")
					require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
					return
				}
				_, err = c.Replica(2).TryAcquire(ctx, "job")
				require.ErrorIs(t, err, quorumlock.ErrHeld)
				require.NoError(t, hold.Err())
				next, err := c.Replica(2).Acquire(ctx, "next")
				require.NoError(t, err)
				require.Greater(t, next.Token(), hold.Token())
			})
		})
	}
}
