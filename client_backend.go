package quorumlock

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// Propose implements holder.Backend. It sends the entry if there is a link, and waits for nothing. What is lost is sent again
// by whoever misses its effect.
func (u *uplink) Propose(_ context.Context, group int, entry []byte) {
	if stream := u.current(); stream != nil {
		u.sendOver(stream, groupFrame(frameEntry, group, entry))
	}
}

// push is Propose for a slot. An owner in this process gets the entry as it is.
func (u *uplink) push(group int, e wire.Entry) {
	stream := u.current()
	if stream == nil {
		return
	}
	if owner, ok := link.Near(stream).(nearServer); ok {
		owner.hearDecoded(group, e)
		return
	}
	room := frameRoom.Get().(*[]byte)
	*room = wire.AppendEntry(append((*room)[:0], frameEntry, byte(group)), &e)
	u.sendOver(stream, *room)
	frameRoom.Put(room)
}

// Barrier implements holder.Backend.
func (u *uplink) Barrier(ctx context.Context, group int) error {
	return u.ask(ctx, question{What: askQuorum, Group: group}, new(any))
}

// Accepts implements holder.Backend. In a slot, a replica forces locks through its client.
func (u *uplink) Accepts(self sessions.ID, c wire.Command) bool {
	return ofClient(self.Replica, &c) || u.inSlot && (c.Op == wire.Revoke || c.Op == wire.Evict)
}

// Hears implements holder.Backend.
func (u *uplink) Hears(group int) bool {
	leader, _ := u.leader(group)
	return leader != 0 && u.linked()
}

// leader returns who leads a group, as the other end has said.
func (u *uplink) leader(group int) (replica, term uint64) {
	u.n.mu.Lock()
	defer u.n.mu.Unlock()
	return u.n.allGroups()[group].leaderLocked()
}

// NoQuorum implements holder.Backend.
func (u *uplink) NoQuorum() error { return u.n.lastOutage() }

// Reconnected implements holder.Backend. A client renews with each link, since the next one may end soon too: while all
// replicas are restarted in turn, or there is no leader.
func (u *uplink) Reconnected(since time.Duration) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.since > since
}

// Holds implements holder.Backend.
func (u *uplink) Holds(ctx context.Context, c claimRef) (bool, error) {
	info, err := u.Describe(ctx, c.name)
	return slices.ContainsFunc(info.Holders, func(x Holder) bool { return x.Session == c.session && x.Hold == c.seq }), err
}

// Blocker implements holder.Backend. A client knows only what the notices of a claim have said.
func (u *uplink) Blocker(c claimRef) HeldError { return HeldError{Name: c.name} }

// LastTick implements holder.Backend. It asks once: the claim has its answer already.
func (u *uplink) LastTick(ctx context.Context, job string) (info JobInfo) {
	if a, ok := u.try(ctx, question{What: askTick, Name: job}); ok && !a.Failed && a.err() == nil {
		_ = json.Unmarshal(a.Body, &info)
	}
	return info
}

// Release implements holder.Backend.
func (u *uplink) Release() error {
	if u.release != nil {
		u.release()
	}
	return nil
}
