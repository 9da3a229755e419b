package clustertest

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// seenStart returns up to which of its starts the replica in dir has replica on record.
func seenStart(t testing.TB, dir string, replica uint64) uint64 {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join(dir, "peers.json"))
	require.NoError(t, err)
	var book struct {
		Peers []struct{ Replica, Epoch uint64 }
	}
	require.NoError(t, json.Unmarshal(raw, &book))
	for _, p := range book.Peers {
		if p.Replica == replica {
			return p.Epoch
		}
	}
	return 0
}

// With the directory of one replica put back no lock is granted twice: the old copy would
// be the majority without which another replica must not grant it.
func TestSetBackGrantsNothingTwice(t *testing.T) {
	c := testcluster.OpenAt(t, testenv.FreeAddresses(t, 3), simtest.Brisk, func(o *quorumlock.Options) { o.SessionTTL = time.Hour }) // nobody renews it
	ctx, cancel := context.WithTimeout(t.Context(), 2*testenv.Patience)
	defer cancel()
	c.CloseNodes(3)
	backup := testenv.CopyOf(t, c.Options[3].Dir)
	c.OpenNodes(3)
	testenv.Eventually(t, "both have seen its second start", func() bool {
		return seenStart(t, c.Options[1].Dir, 3) == 2 && seenStart(t, c.Options[2].Dir, 3) == 2
	})
	c.CloseNodes(1)
	hold, err := c.Node(2).Acquire(ctx, "job") // a majority, 2 and 3, has it on disk
	require.NoError(t, err)
	c.CloseNodes(3)

	o := c.Options[3]
	o.Dir = backup
	c.Faults.Isolate(2)
	one, err := quorumlock.Open(c.Options[1])
	require.NoError(t, err)
	defer func() { require.NoError(t, one.Close()) }()
	for range 3 {
		testenv.Pardon(t, backup)
		three, err := quorumlock.Open(o)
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
}

// Whoever joined is refused as an initial member is, in all groups.
func TestSetBackJoiner(t *testing.T) {
	testenv.SkipSlow(t)
	c := testcluster.OpenAt(t, testenv.FreeAddresses(t, 3), simtest.Brisk, func(o *quorumlock.Options) { o.Groups = 2 })
	ctx, cancel := context.WithTimeout(t.Context(), 2*testenv.Patience)
	defer cancel()
	require.NoError(t, c.Node(1).Admin().AddReplica(ctx, 4, c.Joiner(4)))
	c.OpenNodes(4)
	c.AwaitMember(1, 4, "it votes", func(m *raft.Member) bool { return m != nil && m.Voting })
	c.CloseNodes(4)
	backup := testenv.CopyOf(t, c.Options[4].Dir)
	c.OpenNodes(4)
	hold, err := c.Node(4).Acquire(ctx, "job")
	require.NoError(t, err)
	token := hold.Token()
	testenv.Eventually(t, "all have seen its second start", func() bool {
		return seenStart(t, c.Options[1].Dir, 4) == 2 && seenStart(t, c.Options[2].Dir, 4) == 2 && seenStart(t, c.Options[3].Dir, 4) == 2
	})
	c.CloseNodes(4)
	c.Faults.SetAnnounceTime(500 * time.Millisecond)
	o := c.Options[4]
	o.Dir = backup
	for range 3 {
		testenv.Pardon(t, backup)
		four, err := quorumlock.Open(o)
		require.NoError(t, err)
		require.ErrorIs(t, four.Ready(ctx), quorumlock.ErrWiped)
		_, err = four.Acquire(ctx, "job")
		require.ErrorIs(t, err, quorumlock.ErrWiped)
		require.NoError(t, four.Close())
	}
	c.OpenNodes(4)
	hold, err = c.Node(4).Acquire(ctx, "job")
	require.NoError(t, err)
	require.Greater(t, hold.Token(), token)
	simtest.GoesOn(t, c.Nodes)
}

// Several directories are put back at once, to before the same grants. Each is refused, at each
// of its starts, while a peer that was not put back can be reached, though the others that were
// run as well. A majority that is left goes on, and a minority grants nothing.
func TestSetBackSeveralAtOnce(t *testing.T) {
	testenv.SkipSlow(t)
	for _, copies := range [][]uint64{{4, 5}, {3, 4, 5}} {
		t.Run(fmt.Sprint(copies), func(t *testing.T) {
			c := testcluster.OpenAt(t, testenv.FreeAddresses(t, 5), simtest.Brisk)
			ctx, cancel := context.WithTimeout(t.Context(), 2*testenv.Patience)
			defer cancel()
			c.CloseNodes(copies...)
			backups := make(map[uint64]string)
			for _, id := range copies {
				backups[id] = testenv.CopyOf(t, c.Options[id].Dir)
			}
			c.OpenNodes(copies...)
			for _, id := range copies {
				testenv.Eventually(t, "those who are left have seen the second start", func() bool {
					return seenStart(t, c.Options[1].Dir, id) == 2 && seenStart(t, c.Options[2].Dir, id) == 2
				})
			}
			hold, err := c.Node(1).Acquire(ctx, "job")
			require.NoError(t, err)
			c.CloseNodes(copies...)

			for start := range 3 {
				together := make(map[uint64]*quorumlock.Node)
				for _, id := range copies {
					if start < 2 { // at the last one they know it by themselves
						testenv.Pardon(t, backups[id])
					}
					o := c.Options[id]
					o.Dir = backups[id]
					n, err := quorumlock.Open(o)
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
				_, err := c.Node(2).Acquire(testenv.Shortly(t, 4*c.Options[1].ElectionTimeout), "job")
				require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
				return
			}
			_, err = c.Node(2).TryAcquire(ctx, "job")
			require.ErrorIs(t, err, quorumlock.ErrHeld)
			require.NoError(t, hold.Err())
			next, err := c.Node(2).Acquire(ctx, "next")
			require.NoError(t, err)
			require.Greater(t, next.Token(), hold.Token())
		})
	}
}
