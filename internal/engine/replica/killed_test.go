package replica

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/vfs"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A killableDisk can delay each write to a log, and drops the writes that a killed process would not make.
type killableDisk struct {
	vfs.FS
	isSlow, isKilled atomic.Bool
}

func (d *killableDisk) Rename(from, to string) error {
	if d.isKilled.Load() {
		return nil
	}
	return d.FS.Rename(from, to)
}

func (d *killableDisk) ReuseForWrite(from, to string) (vfs.File, error) {
	f, err := d.FS.ReuseForWrite(from, to)
	return killableFile{f, d}, err
}

type killableFile struct {
	vfs.File
	disk *killableDisk
}

func (f killableFile) WriteAt(b []byte, offset int64) (int, error) {
	if f.disk.isSlow.Load() {
		time.Sleep(electionTimeout / 20) // long enough for a message to leave
	}
	if f.disk.isKilled.Load() {
		return len(b), nil
	}
	return f.File.WriteAt(b, offset)
}

// Each witness is a way in which a removal leads to the end of the removed voter.
func TestLastVoterIsKilledAsSoonAsARemovalIsKnown(t *testing.T) {
	witnesses := map[string]func(leader, removed *Replica, shard uint64) bool{
		"the removed voter": func(_, removed *Replica, shard uint64) bool {
			wasRejected := removed.transport.raftDisabled.Load()
			return wasRejected || removed.registry.isRemovedFrom(shard)
		},
		"a read of the members": func(leader, removed *Replica, shard uint64) bool {
			m, err := leader.shard(shard).Membership(context.Background())
			return err == nil && m.Removed[removed.id]
		},
	}
	for name, knows := range witnesses {
		for _, groups := range []int{1, 3} {
			t.Run(fmt.Sprintf("%s, %d groups", name, groups), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newSimulatedReplicas(t, 2, func(o *Config) { o.Groups = groups })
					disk := &killableDisk{FS: vfs.Default}
					c.change(1, func(o *Config) { o.Disk = disk })
					c.openAll()
					last, removed := c.running[1].host.(*Replica), c.running[2].host.(*Replica)
					for _, s := range last.shards {
						testenv.Eventually(t, "replica 1 leads", func() bool {
							_ = removed.shard(s.id).Transfer(testenv.Within(t, electionTimeout), 1)
							c.settle()
							leader, _ := s.Leader()
							return leader == 1
						})
					}
					disk.isSlow.Store(true)
					for _, s := range last.shards {
						m, err := s.Membership(t.Context())
						require.NoError(t, err)
						require.NoError(t, s.Change(t.Context(), m.ConfigChangeID, raft.Change{Kind: raft.RemoveMember, Replica: 2}))
						for deadline := time.Now().Add(enough); !knows(last, removed, s.id); time.Sleep(time.Millisecond) {
							require.True(t, time.Now().Before(deadline), "the removal stays unknown")
						}
					}
					disk.isKilled.Store(true)
					c.close(1)
					c.close(2)

					c.change(1, func(o *Config) { o.Disk = vfs.Default })
					c.open(1)
					c.settle()
					for _, s := range c.running[1].host.(*Replica).shards {
						require.Len(t, s.Members(), 1, "the voters of shard %d", s.id)
					}
					c.propose(1, "alone")
				})
			})
		}
	}
}

// The remaining voter needs the vote of the removed leader, until it learns that the removal is committed.
func TestLeaderOfTwoVotersCommitsItsOwnRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSimulatedReplicas(t, 2)
		disk := &killableDisk{FS: vfs.Default}
		c.change(1, func(o *Config) { o.Disk = disk })
		c.openAll()
		leaving, last := c.running[1].host.(*Replica).shards[0], c.running[2].host.(*Replica).shards[0]
		testenv.Eventually(t, "replica 1 leads", func() bool {
			_ = last.Transfer(testenv.Within(t, electionTimeout), 1)
			c.settle()
			leader, _ := leaving.Leader()
			return leader == 1
		})
		m, err := leaving.Membership(t.Context())
		require.NoError(t, err)

		disk.isSlow.Store(true)
		_ = leaving.Change(testenv.Within(t, electionTimeout), m.ConfigChangeID, raft.Change{Kind: raft.RemoveMember, Replica: 1}) // it may stop first
		testenv.Eventually(t, "replica 2 is the only voter", func() bool { return len(last.Members()) == 1 })
		c.propose(2, "alone")
	})
}

// This is the worst order of the engine's steps: the leader steps down and applies its removal, and only then sends the commit.
func TestRemovedLeaderCanSendItsLastMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSimulatedReplicas(t, 2)
		c.openAll()
		c.propose(1, "a leader is elected")
		c.settle()
		id, term := c.running[1].host.(*Replica).shards[0].Leader()
		leader, follower := c.running[id].host.(*Replica), 3-id

		leaderListener{leader}.LeaderUpdated(raftio.LeaderInfo{ShardID: firstShardID, Term: term})
		leader.registry.RemoveShard(firstShardID)
		synctest.Wait()
		_, _, err := leader.registry.Resolve(firstShardID, follower)
		require.NoError(t, err)
		require.False(t, leader.transport.raftDisabled.Load())

		time.Sleep(electionTimeout)
		require.True(t, leader.transport.raftDisabled.Load())
	})
}
