package quorumlock

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/raft"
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
	c := newClusterAt(t, freeAddresses(t, 3), brisk, func(o *Options) { o.SessionTTL = time.Hour }) // nobody renews it
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	c.closeNodes(3)
	backup := copyOf(t, c.options[3].Dir)
	c.openNodes(3)
	eventually(t, "both have seen its second start", func() bool {
		return seenStart(t, c.options[1].Dir, 3) == 2 && seenStart(t, c.options[2].Dir, 3) == 2
	})
	c.closeNodes(1)
	hold, err := c.node(2).Acquire(ctx, "job") // a majority, 2 and 3, has it on disk
	require.NoError(t, err)
	c.closeNodes(3)

	o := c.options[3]
	o.Dir = backup
	c.faults.Isolate(2)
	one, err := Open(c.options[1])
	require.NoError(t, err)
	defer func() { require.NoError(t, one.Close()) }()
	for range 3 {
		pardon(t, backup)
		three, err := Open(o)
		require.NoError(t, err)
		require.ErrorIs(t, three.Ready(ctx), ErrWiped)
		_, err = one.TryAcquire(shortly(t, 200*time.Millisecond), "job")
		require.ErrorIs(t, err, ErrNoQuorum)
		require.NoError(t, three.Close())
	}
	require.NoError(t, hold.Err())
	c.faults.Join()
	require.NoError(t, one.Ready(ctx))
	_, err = one.TryAcquire(ctx, "job")
	require.ErrorIs(t, err, ErrHeld)
}

// Whoever joined is refused as an initial member is, in all groups.
func TestSetBackJoiner(t *testing.T) {
	skipSlow(t)
	c := newClusterAt(t, freeAddresses(t, 3), brisk, func(o *Options) { o.Groups = 2 })
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	require.NoError(t, c.node(1).Admin().AddReplica(ctx, 4, c.joiner(4)))
	c.openNodes(4)
	c.awaitMember(1, 4, "it votes", func(m *raft.Member) bool { return m != nil && m.Voting })
	c.closeNodes(4)
	backup := copyOf(t, c.options[4].Dir)
	c.openNodes(4)
	hold, err := c.node(4).Acquire(ctx, "job")
	require.NoError(t, err)
	token := hold.Token()
	eventually(t, "all have seen its second start", func() bool {
		return seenStart(t, c.options[1].Dir, 4) == 2 && seenStart(t, c.options[2].Dir, 4) == 2 && seenStart(t, c.options[3].Dir, 4) == 2
	})
	c.closeNodes(4)
	c.faults.SetMeetTime(500 * time.Millisecond)
	o := c.options[4]
	o.Dir = backup
	for range 3 {
		pardon(t, backup)
		four, err := Open(o)
		require.NoError(t, err)
		require.ErrorIs(t, four.Ready(ctx), ErrWiped)
		_, err = four.Acquire(ctx, "job")
		require.ErrorIs(t, err, ErrWiped)
		require.NoError(t, four.Close())
	}
	c.openNodes(4)
	hold, err = c.node(4).Acquire(ctx, "job")
	require.NoError(t, err)
	require.Greater(t, hold.Token(), token)
	goesOn(t, c.nodes)
}

// Several directories are put back at once, to before the same grants. Each is refused, at each
// of its starts, while a peer that was not put back can be reached, though the others that were
// run as well. A majority that is left goes on, and a minority grants nothing.
func TestSetBackSeveralAtOnce(t *testing.T) {
	skipSlow(t)
	for _, copies := range [][]uint64{{4, 5}, {3, 4, 5}} {
		t.Run(fmt.Sprint(copies), func(t *testing.T) {
			c := newClusterAt(t, freeAddresses(t, 5), brisk)
			ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
			defer cancel()
			c.closeNodes(copies...)
			backups := make(map[uint64]string)
			for _, id := range copies {
				backups[id] = copyOf(t, c.options[id].Dir)
			}
			c.openNodes(copies...)
			for _, id := range copies {
				eventually(t, "those who are left have seen the second start", func() bool {
					return seenStart(t, c.options[1].Dir, id) == 2 && seenStart(t, c.options[2].Dir, id) == 2
				})
			}
			hold, err := c.node(1).Acquire(ctx, "job")
			require.NoError(t, err)
			c.closeNodes(copies...)

			for start := range 3 {
				together := make(map[uint64]*Node)
				for _, id := range copies {
					if start < 2 { // at the last one they know it by themselves
						pardon(t, backups[id])
					}
					o := c.options[id]
					o.Dir = backups[id]
					n, err := Open(o)
					if err != nil {
						require.ErrorIs(t, err, ErrWiped, "replica %d, start %d", id, start)
						continue
					}
					together[id] = n
				}
				for id, n := range together {
					require.ErrorIs(t, n.Ready(ctx), ErrWiped, "replica %d, start %d", id, start)
					require.ErrorContains(t, n.Status().Err, "old copy")
					require.NoError(t, n.Close())
				}
			}
			if len(copies) > 2 {
				c.awaitNoQuorum(1, 2)
				_, err := c.node(2).Acquire(shortly(t, 4*c.options[1].ElectionTimeout), "job")
				require.ErrorIs(t, err, ErrNoQuorum)
				return
			}
			_, err = c.node(2).TryAcquire(ctx, "job")
			require.ErrorIs(t, err, ErrHeld)
			require.NoError(t, hold.Err())
			next, err := c.node(2).Acquire(ctx, "next")
			require.NoError(t, err)
			require.Greater(t, next.Token(), hold.Token())
		})
	}
}
