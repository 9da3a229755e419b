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
func (w *carrier) GetSnapshotConnection(ctx context.Context, target string) (raftio.ISnapshotConnection, error) {
	id, err := parseTarget(target)
	if err != nil {
		return nil, err
	}
	transfer, err := w.snapshots.begin(ctx, id)
	if err != nil {
		return nil, err
	}
	addr := w.dir.Address(id)
	conn, err := w.peers.Dial(ctx, id, addr)
	if err != nil {
		transfer.end()
		w.dir.Failed(id, addr)
		return nil, err
	}
	return &chunkLink{carrier: w, ctx: ctx, conn: conn, transfer: transfer}, nil
}

// A chunkLink sends one snapshot.
type chunkLink struct {
	carrier  *carrier
	ctx      context.Context
	conn     *peer.Conn
	transfer *outgoingSnapshot
	buf      []byte
	pace     pace
	needed   bool     // the follower lacks the snapshot. Otherwise the chunks are dropped
	unacked  []uint64 // the sizes of the chunks that the follower has yet to confirm
}

func (l *chunkLink) Close() {
	l.conn.Close()
	l.transfer.end()
}

// SendChunk returns from the last chunk only when the follower has them all. The engine sends the snapshot again a few
// ticks later if the follower still lacks it, and the follower then discards what it has received.
func (l *chunkLink) SendChunk(chunk raftpb.Chunk) error {
	if l.carrier.isolated.Load() {
		return errIsolated
	}
	l.carrier.echo.offer(chunk.ShardID, chunk.ReplicaID, chunk.Index)
	if l.transfer.group == nil { // the engine does not name the group when it asks for the connection
		var err error
		if l.needed, err = l.transfer.claim(l.ctx, &chunk); err != nil {
			return err
		}
	}
	if !l.needed {
		return nil
	}
	payload, err := marshal(&l.buf, chunk.Size(), chunk.MarshalTo)
	if err != nil {
		return err
	}
	if err := l.pace.wait(l.ctx, len(payload)); err != nil {
		return err
	}
	if err := l.conn.SendAll(kindChunk, payload); err != nil {
		return err
	}
	if err := l.conn.RequestAck(); err != nil {
		return err
	}
	l.unacked = append(l.unacked, chunk.ChunkSize)
	for len(l.unacked) == peer.MaxUnacked || len(l.unacked) > 0 && chunk.IsLastChunk() {
		if err := l.conn.AwaitAck(l.ctx); err != nil {
			return err
		}
		l.transfer.add(l.unacked[0], 0)
		l.unacked = l.unacked[1:]
	}
	if chunk.IsLastChunk() {
		l.transfer.confirm(chunk.Index)
	}
	return nil
}

// A pace keeps what is sent of a snapshot to snapshotRate, so that it leaves room on the
// network, the disk and the processors for what others wait for.
type pace struct{ next time.Time }

// wait returns when n bytes may be sent, or with the error of ctx.
func (p *pace) wait(ctx context.Context, n int) error {
	pause := time.NewTimer(time.Until(p.next))
	defer pause.Stop()
	select {
	case <-pause.C:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	p.next = time.Now().Add(time.Duration(n) * time.Second / snapshotRate)
	return nil
}
