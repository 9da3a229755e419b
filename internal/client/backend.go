package client

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// Propose implements session.Backend. It sends the entry if there is a link, and does not wait for its effect. What is lost is
// sent again by whoever misses that.
func (u *Uplink) Propose(ctx context.Context, group int, entry []byte) {
	stream := u.Current()
	if stream == nil {
		return
	}
	if u.inSlot || outboxOf(stream).awaitRoom(ctx) { // a slot gets only renewals this way
		sendOver(stream, protocol.GroupFrame(protocol.FrameEntry, group, entry))
	}
}

// push is Propose in the goroutine of a caller. An owner in this process gets the entry as it is.
func (u *Uplink) push(group int, e wire.Entry) {
	stream := u.Current()
	if stream == nil {
		return
	}
	if owner, ok := link.Near(stream).(protocol.InProcessServer); ok {
		owner.ApplyEntry(group, e)
		return
	}
	if out := outboxOf(stream); out != nil {
		u.ackPushed(out, group, e.Batch)
	}
	room := frameRoom.Get().(*[]byte)
	*room = wire.AppendEntry(append((*room)[:0], protocol.FrameEntry, byte(group)), &e)
	sendOver(stream, *room)
	frameRoom.Put(room)
}

// A pushedBatch is the last batch that push has sent in a group.
type pushedBatch struct {
	out    *outbox
	number uint64
	offset uint64 // of out, before the batch
}

// ackPushed tells an outbox how far its peer has read. A batch is pushed only once all earlier ones of its group were applied.
func (u *Uplink) ackPushed(out *outbox, group int, number uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	last := &u.pushed[group]
	if last.out == out && last.number < number {
		out.ack(last.offset)
	}
	*last = pushedBatch{out: out, number: number, offset: out.offset()}
}

// Barrier implements session.Backend.
func (u *Uplink) Barrier(ctx context.Context, group int) error {
	return u.ask(ctx, protocol.Question{What: protocol.AskQuorum, Group: group}, new(any))
}

// Accepts implements session.Backend. In a slot, a replica forces locks through its client.
func (u *Uplink) Accepts(self sessions.ID, c wire.Command) bool {
	return protocol.ClientMayPropose(self.Replica, &c) || u.inSlot && (c.Op == wire.Revoke || c.Op == wire.Evict)
}

// Hears implements session.Backend.
func (u *Uplink) Hears(group int) bool {
	leader, _ := u.Leader(group)
	return leader != 0 && u.Linked()
}

// RoundTrip implements session.Backend. A client does not measure it, and retries after Config.RetryPause.
func (u *Uplink) RoundTrip(int) time.Duration { return 0 }

// Leader returns who leads a group, as the other end has said.
func (u *Uplink) Leader(group int) (replica, term uint64) {
	u.Holder.Mu.Lock()
	defer u.Holder.Mu.Unlock()
	return u.Holder.Groups()[group].LeaderLocked()
}

// NoQuorum implements session.Backend.
func (u *Uplink) NoQuorum() error { return u.Holder.LastOutage() }

// Reconnected implements session.Backend. A client renews with each link, since the next one may end soon too: while all
// replicas are restarted in turn, or there is no leader.
func (u *Uplink) Reconnected(since time.Duration) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.since > since
}

// Holds implements session.Backend.
func (u *Uplink) Holds(ctx context.Context, c session.ClaimRef) (bool, error) {
	info, err := u.Describe(ctx, c.Name)
	return slices.ContainsFunc(info.Holders, func(x locktype.Holder) bool { return x.Session == c.Session && x.Hold == c.Seq }), err
}

// Blocker implements session.Backend. A client knows only what the notices of a claim have said.
func (u *Uplink) Blocker(c session.ClaimRef) *locktype.HeldError {
	return &locktype.HeldError{Name: c.Name}
}

// LastTick implements session.Backend. It asks once: the claim has its answer already.
func (u *Uplink) LastTick(ctx context.Context, job string) (info locktype.JobInfo) {
	if a, ok := u.try(ctx, protocol.Question{What: protocol.AskTick, Name: job}); ok && !a.Failed && a.Err() == nil {
		_ = json.Unmarshal(a.Body, &info)
	}
	return info
}

// Release implements session.Backend.
func (u *Uplink) Release() error {
	if u.release != nil {
		u.release()
	}
	return nil
}
