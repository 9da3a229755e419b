package client

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// This file has the methods that a session manager calls to submit commands to a server and to query it. Client and
// SlotClient, the two types built on Conn, share them. They belong to the interface session.Link, which is
// session.Backend plus Push. In lower case, "link" means the connection to the server.

// frameBuffers pools the buffers in which Push encodes frames. Reuse is safe because Send does not retain a frame.
var frameBuffers = sync.Pool{New: func() any { return new([]byte) }}

// Push implements session.Link. It sends the entry over the current link, or drops it if there is none. The session
// manager retransmits lost entries.
func (c *Conn) Push(group int, e wire.Entry) {
	stream := c.Current()
	if stream == nil {
		return
	}
	if out := outboxOf(stream); out != nil {
		c.recordPushAndAckEarlier(out, group, e.Batch)
	}
	buf := entryFrame(group, &e)
	sendOrClose(stream, *buf)
	frameBuffers.Put(buf)
}

// entryFrame encodes an entry in a buffer from frameBuffers.
func entryFrame(group int, e *wire.Entry) *[]byte {
	buf := frameBuffers.Get().(*[]byte)
	*buf = wire.AppendEntry(append((*buf)[:0], protocol.FrameEntry, byte(group)), e)
	return buf
}

// A pushedBatch records the last batch (the commands of one log entry) that Push sent to a Raft group.
type pushedBatch struct {
	out    *outbox // the send queue that the batch went through
	number uint64  // the batch number
	offset uint64  // bytes sent through out before the batch
}

// recordPushAndAckEarlier records the batch that is about to be pushed. A batch is pushed only after all earlier
// batches of its group were applied, so the server has read the previous one. The method therefore acknowledges to the
// outbox all bytes up to the start of that previous batch.
func (c *Conn) recordPushAndAckEarlier(out *outbox, group int, number uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := &c.pushed[group]
	if last.out == out && last.number < number {
		out.ack(last.offset)
	}
	*last = pushedBatch{out: out, number: number, offset: out.offset()}
}

// Barrier implements session.Backend. It returns once a replica has confirmed that the group has a quorum.
func (c *Conn) Barrier(ctx context.Context, group int) error {
	return c.query(ctx, protocol.Query{Kind: protocol.QueryQuorum, Group: group}, new(any))
}

// InContact implements session.Backend. It reports whether the link is up and the group has a known leader.
func (c *Conn) InContact(group int) bool {
	leader, _ := c.Leader(group)
	return leader != 0 && c.Linked()
}

// RoundTrip implements session.Backend. It returns 0: a client retries after a backoff.
func (c *Conn) RoundTrip(int) time.Duration { return 0 }

// Leader returns the leader and term of a group, as last reported by the server.
func (c *Conn) Leader(group int) (replica, term uint64) {
	c.manager.Mu.Lock()
	defer c.manager.Mu.Unlock()
	return c.manager.Groups()[group].LeaderLocked()
}

// NoQuorum implements session.Backend. It returns the error that describes the current outage, or ErrNoQuorum. The
// session manager records that error. c.overridable is that manager, or the session.SlotManager that embeds it and
// overrides OutageError.
func (c *Conn) NoQuorum() error { return c.overridable.OutageError() }

// ReconnectedSince implements session.Backend. It reports whether the link has changed since the given reading of the
// manager's LeaseClock. If it has, the session manager renews its leases at once, while it has a link. Waiting is risky
// because the new link may break soon too, as happens during a rolling restart or while there is no leader.
func (c *Conn) ReconnectedSince(since time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.linkChangedAt > since
}

// Holds implements session.Backend. It asks the server whether the lock request currently holds its lock.
func (c *Conn) Holds(ctx context.Context, req session.RequestRef) (bool, error) {
	hold := protocol.HoldRef{Session: req.Session, Seq: req.Seq}
	found, err := fetch[protocol.Holders](ctx, c, protocol.Query{Kind: protocol.QueryLock, Name: req.Name, Holder: hold}, c.manager.GroupOf(req.Name))
	return slices.Contains(found.Holders, hold), err
}

// Blocker implements session.Backend. It returns the "lock is held" error for a request that is still waiting. The
// error names the lock but not its holders, because a client learns of holders only from the replies to its own lock
// requests.
func (c *Conn) Blocker(req session.RequestRef) *locktype.HeldError {
	return &locktype.HeldError{Name: req.Name}
}

// LastTick implements session.Backend. It returns the job's last tick (scheduled run), or the zero value on failure.
// Processes compete to claim each tick, and the caller already knows whether its own claim succeeded. The result only
// adds detail, so a failed query is not retried.
func (c *Conn) LastTick(ctx context.Context, job string) (info locktype.JobInfo) {
	resp, responded := c.queryOnce(ctx, protocol.Query{Kind: protocol.QueryTick, Name: job})
	if responded && !resp.ServerFailed && resp.Err() == nil {
		_ = json.Unmarshal(resp.Body, &info)
	}
	return info
}
