package replica

import (
	"context"
	"maps"
	"slices"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// chunksPerSecond limits a transfer to 64 MiB a second, to leave network, disk and CPU capacity for latency-sensitive
// work. All chunks but the last have 2 MiB.
const chunksPerSecond = 32

// GetSnapshotConnection implements raftio.ITransport. It waits until another transfer to the follower is permitted, and
// then dials it.
func (t *raftTransport) GetSnapshotConnection(ctx context.Context, target string) (raftio.ISnapshotConnection, error) {
	id, err := parseTarget(target)
	if err != nil {
		return nil, err
	}
	transfer, err := t.snapshots.start(ctx, id)
	if err != nil {
		return nil, err
	}
	addr := t.registry.Address(id)
	conn, err := t.peers.Dial(ctx, id, addr)
	if err != nil {
		transfer.finish()
		t.registry.Failed(id, addr)
		return nil, err
	}
	return &snapshotConn{transport: t, ctx: ctx, conn: conn, transfer: transfer, limiter: rate.NewLimiter(chunksPerSecond, 1)}, nil
}

// A snapshotConn sends the chunks of one snapshot to a follower.
type snapshotConn struct {
	transport *raftTransport
	ctx       context.Context
	conn      *peer.Conn
	transfer  *outgoingSnapshot
	buf       []byte
	limiter   *rate.Limiter
	needed    bool     // the follower lacks the snapshot; if false, the chunks are dropped
	unacked   []uint64 // sizes of the chunks not yet acknowledged
}

func (c *snapshotConn) Close() {
	c.conn.Close()
	c.transfer.finish()
}

// SendChunk sends one chunk. For the last chunk it blocks until the follower has acknowledged all of them. If it
// returned earlier, dragonboat would resend the snapshot a few ticks later, and the follower would discard the chunks
// that it had received.
func (c *snapshotConn) SendChunk(chunk raftpb.Chunk) error {
	if c.transport.raftDisabled.Load() {
		return errRaftDisabled
	}
	c.transport.followerProgress.recordSnapshot(chunk.ShardID, chunk.ReplicaID, chunk.Index)
	if c.transfer.group == nil { // only the first chunk reveals the Raft group
		// Wait for any other transfer of this group to the follower, which may make this one redundant.
		var err error
		if c.needed, err = c.transfer.awaitTurnAndCheckNeeded(c.ctx, &chunk); err != nil {
			return err
		}
	}
	if !c.needed {
		return nil
	}
	chunk.Membership.Removed = highest(chunk.Membership.Removed, c.transport.rememberedIDs)
	payload, err := marshal(&c.buf, chunk.Size(), chunk.MarshalTo)
	if err != nil {
		return err
	}
	if err := c.limiter.Wait(c.ctx); err != nil {
		return err
	}
	if err := c.conn.SendReliable(kindChunk, payload); err != nil {
		return err
	}
	if err := c.conn.RequestAck(); err != nil {
		return err
	}
	c.unacked = append(c.unacked, chunk.ChunkSize)
	for len(c.unacked) == peer.MaxUnacked || len(c.unacked) > 0 && chunk.IsLastChunk() {
		if err := c.conn.AwaitAck(c.ctx); err != nil {
			return err
		}
		c.transfer.addProgress(c.unacked[0] /* doneDelta */, 0 /* totalDelta */)
		c.unacked = c.unacked[1:]
	}
	if chunk.IsLastChunk() {
		c.transfer.confirm(chunk.Index)
	}
	return nil
}

// highest returns the n highest IDs of a set, or all if n is 0. It does not modify the set, which dragonboat owns.
func highest(ids map[uint64]bool, n int) map[uint64]bool {
	if n == 0 || len(ids) <= n {
		return ids
	}
	kept := make(map[uint64]bool, n)
	for _, id := range slices.Sorted(maps.Keys(ids))[len(ids)-n:] {
		kept[id] = true
	}
	return kept
}
