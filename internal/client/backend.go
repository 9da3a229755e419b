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

// This file has the parts of session.Link that are the same for a Client and a SlotClient.

// frameBuffers has the buffers in which Push encodes frames. A link keeps no frame.
var frameBuffers = sync.Pool{New: func() any { return new([]byte) }}

// Push implements session.Link. It sends the entry if there is a link. The session manager retransmits what is lost.
func (u *Conn) Push(group int, e wire.Entry) {
	stream := u.Current()
	if stream == nil {
		return
	}
	if out := outboxOf(stream); out != nil {
		u.ackPushed(out, group, e.Batch)
	}
	room := frameBuffers.Get().(*[]byte)
	*room = wire.AppendEntry(append((*room)[:0], protocol.FrameEntry, byte(group)), &e)
	sendOver(stream, *room)
	frameBuffers.Put(room)
}

// A pushedBatch is the last batch that push has sent in a group.
type pushedBatch struct {
	out    *outbox
	number uint64
	offset uint64 // of out, before the batch
}

// ackPushed tells an outbox how far its peer has read. A batch is pushed only once all earlier ones of its group were applied.
func (u *Conn) ackPushed(out *outbox, group int, number uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	last := &u.pushed[group]
	if last.out == out && last.number < number {
		out.ack(last.offset)
	}
	*last = pushedBatch{out: out, number: number, offset: out.offset()}
}

// Barrier implements session.Backend.
func (u *Conn) Barrier(ctx context.Context, group int) error {
	return u.ask(ctx, protocol.Query{Kind: protocol.QueryQuorum, Group: group}, new(any))
}

// InContact implements session.Backend.
func (u *Conn) InContact(group int) bool {
	leader, _ := u.Leader(group)
	return leader != 0 && u.Linked()
}

// RoundTrip implements session.Backend. A client does not measure it, and retries after an election timeout.
func (u *Conn) RoundTrip(int) time.Duration { return 0 }

// Leader returns who leads a group, as the other end has said.
func (u *Conn) Leader(group int) (replica, term uint64) {
	u.manager.Mu.Lock()
	defer u.manager.Mu.Unlock()
	return u.manager.Groups()[group].LeaderLocked()
}

// NoQuorum implements session.Backend.
func (u *Conn) NoQuorum() error { return u.inbox.LastOutage() }

// Reconnected implements session.Backend. A client renews with each link, since the next one may end soon too: while all
// replicas are restarted in turn, or there is no leader.
func (u *Conn) Reconnected(since time.Duration) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.since > since
}

// Holds implements session.Backend.
func (u *Conn) Holds(ctx context.Context, c session.RequestRef) (bool, error) {
	info, err := u.Describe(ctx, c.Name)
	return slices.ContainsFunc(info.Holders, func(x locktype.Holder) bool { return x.Session == c.Session && x.Hold == c.Seq }), err
}

// Blocker implements session.Backend. A client knows only what the notices of a claim have said.
func (u *Conn) Blocker(c session.RequestRef) *locktype.HeldError {
	return &locktype.HeldError{Name: c.Name}
}

// LastTick implements session.Backend. It asks once: the claim has its answer already.
func (u *Conn) LastTick(ctx context.Context, job string) (info locktype.JobInfo) {
	if a, ok := u.try(ctx, protocol.Query{Kind: protocol.QueryTick, Name: job}); ok && !a.Failed && a.Err() == nil {
		_ = json.Unmarshal(a.Body, &info)
	}
	return info
}
