package replica

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A directory that was put back to a state of the same start has all starts on its list. The
// leader that it acknowledged more to tells it so, at each start, and nothing panics.
func TestReplicaSetBackWithinAStart(t *testing.T) { synctest.Test(t, testReplicaSetBackWithinAStart) }

func testReplicaSetBackWithinAStart(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	c.openAll()
	leader := c.leader()
	id := leader%3 + 1
	c.propose(leader, "before")
	c.converge(1)
	backup := testenv.CopyOf(t, c.options[id].Dir) // while it runs, and nothing is written
	for i := range 5 {
		c.propose(leader, fmt.Sprint("after ", i))
	}
	c.converge(6)
	c.close(id) // its peers see no more than the end of a process
	c.change(id, func(o *Config) { o.Dir = backup })
	for range 3 {
		testenv.Pardon(t, backup)
		c.open(id)
		err := nextOf(t, c.running[id].refused)
		require.ErrorIs(t, err, errs.ErrWiped)
		require.ErrorContains(t, err, "acknowledged entry")
		c.close(id)
		_, err = c.tryOpen(id)
		require.ErrorIs(t, err, errs.ErrWiped, "what it was told is in its directory")
	}
	c.propose(leader, "without it")
	require.Empty(t, c.running[leader].refused)
}

// A commit index beyond the log, whoever says it in a leader's place and in whatever later term,
// does not reach the engine, which would panic: the replica isolates itself, and the process goes on.
func TestReplicaCommitBeyondLog(t *testing.T) { synctest.Test(t, testReplicaCommitBeyondLog) }

func testReplicaCommitBeyondLog(t *testing.T) {
	c := newSimulatedReplicas(t, 1)
	c.openAll()
	c.propose(1, "before")
	stranger, _ := c.transportOf(c.running[1].host.(*Replica), 3, nil, nil)
	ctx, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	conn, err := stranger.Dial(ctx, 1, c.options[1].Address)
	require.NoError(t, err)
	raw, err := (&raftpb.MessageBatch{Requests: []raftpb.Message{{Type: raftpb.Heartbeat, From: 3, To: 1, ShardID: 1, Term: 1 << 40, Commit: 1 << 40}}}).Marshal()
	require.NoError(t, err)
	require.NoError(t, conn.Send(kindBatch, raw))
	require.ErrorIs(t, nextOf(t, c.running[1].refused), errs.ErrWiped)
}

// Only what a leader of now says counts, and only of what this replica lacks: an entry that
// is in the log, or that a snapshot stands for, was not forgotten.
func TestForgot(t *testing.T) {
	store, err := raftlog.Open(vfs.Default, t.TempDir(), raftlog.Factory{})
	require.NoError(t, err)
	defer func() { require.NoError(t, store.Close()) }()
	update := func(u raftpb.Update) {
		u.ShardID, u.ReplicaID = shardIDOf(0), 1
		require.NoError(t, store.SaveRaftState([]raftpb.Update{u}, 1))
	}
	w := &raftTransport{self: 1, shardCount: 2, logStore: store}
	refused := func(shard, term, commit uint64, kind raftpb.MessageType) bool {
		m := raftpb.Message{Type: kind, From: 2, To: 1, ShardID: shard, Term: term, Commit: commit, LogIndex: commit}
		return w.detectLogRollback(raftpb.MessageBatch{Requests: []raftpb.Message{{Type: raftpb.NoOP, ShardID: shard, Commit: 1 << 40}, m}}) != nil
	}
	require.False(t, refused(shardIDOf(0), 1, 0, raftpb.Heartbeat), "its first start")
	require.True(t, refused(shardIDOf(0), 1, 1, raftpb.Heartbeat), "it came without its log")
	update(raftpb.Update{State: raftpb.State{Term: 3, Vote: 2, Commit: 1}, EntriesToSave: []raftpb.Entry{{Index: 1, Term: 3}, {Index: 2, Term: 3}, {Index: 3, Term: 3}}})
	require.False(t, refused(shardIDOf(0), 3, 3, raftpb.Heartbeat), "beyond what it knows to be committed, and in its log")
	require.True(t, refused(shardIDOf(0), 3, 4, raftpb.Heartbeat))
	require.True(t, refused(shardIDOf(0), 9, 4, raftpb.Heartbeat), "a leader whose term it does not know yet")
	require.False(t, refused(shardIDOf(0), 2, 4, raftpb.Heartbeat), "a leader of the past")
	require.False(t, refused(shardIDOf(0), 3, 4, raftpb.Replicate), "it lags")
	require.False(t, refused(shardIDOf(0), 3, 4, raftpb.InstallSnapshot))
	require.True(t, refused(shardIDOf(1), 1, 1, raftpb.Heartbeat), "the log of another group is another one")
	update(raftpb.Update{State: raftpb.State{Term: 3, Vote: 2, Commit: 20}, Snapshot: raftpb.Snapshot{Index: 20, Term: 3}})
	require.False(t, refused(shardIDOf(0), 3, 20, raftpb.Heartbeat))
	require.True(t, refused(shardIDOf(0), 3, 21, raftpb.Heartbeat))
	require.NoError(t, store.RemoveEntriesTo(shardIDOf(0), 1, 20))
	require.False(t, refused(shardIDOf(0), 3, 20, raftpb.Heartbeat))
}
