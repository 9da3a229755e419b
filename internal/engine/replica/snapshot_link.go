package replica

import (
	"context"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// snapshotRate is how many bytes of a snapshot a follower is sent in a second.
const snapshotRate = 64 << 20

// GetSnapshotConnection waits until the follower can take another snapshot, and connects to it.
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
	return &snapshotConn{transport: t, ctx: ctx, conn: conn, transfer: transfer}, nil
}

// A snapshotConn sends one snapshot.
type snapshotConn struct {
	transport *raftTransport
	ctx       context.Context
	conn      *peer.Conn
	transfer  *outgoingSnapshot
	buf       []byte
	limiter   rateLimiter
	needed    bool     // the follower lacks the snapshot. Otherwise the chunks are dropped
	unacked   []uint64 // the sizes of the chunks that the follower has yet to confirm
}

func (c *snapshotConn) Close() {
	c.conn.Close()
	c.transfer.finish()
}

// SendChunk returns from the last chunk only when the follower has them all. The engine sends the snapshot again a few
// ticks later if the follower still lacks it, and the follower then discards what it has received.
func (c *snapshotConn) SendChunk(chunk raftpb.Chunk) error {
	if c.transport.isolated.Load() {
		return errIsolated
	}
	c.transport.progress.recordSnapshot(chunk.ShardID, chunk.ReplicaID, chunk.Index)
	if c.transfer.group == nil { // the engine does not name the group when it asks for the connection
		var err error
		if c.needed, err = c.transfer.acquireGroup(c.ctx, &chunk); err != nil {
			return err
		}
	}
	if !c.needed {
		return nil
	}
	payload, err := marshal(&c.buf, chunk.Size(), chunk.MarshalTo)
	if err != nil {
		return err
	}
	if err := c.limiter.wait(c.ctx, len(payload)); err != nil {
		return err
	}
	if err := c.conn.SendAll(kindChunk, payload); err != nil {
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
		c.transfer.addProgress(c.unacked[0], 0)
		c.unacked = c.unacked[1:]
	}
	if chunk.IsLastChunk() {
		c.transfer.confirm(chunk.Index)
	}
	return nil
}

// A rateLimiter keeps what is sent of a snapshot to snapshotRate, so that it leaves room on the
// network, the disk and the processors for what others wait for.
type rateLimiter struct{ next time.Time }

// wait returns when n bytes may be sent, or with the error of ctx.
func (l *rateLimiter) wait(ctx context.Context, n int) error {
	delay := time.NewTimer(time.Until(l.next))
	defer delay.Stop()
	select {
	case <-delay.C:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	l.next = time.Now().Add(time.Duration(n) * time.Second / snapshotRate)
	return nil
}
