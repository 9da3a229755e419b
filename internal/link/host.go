package link

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// A Host is a raft.Host without other replicas, as package memlog embeds it: it sends entries, and knows who
// leads. All else returns NotReplica or nothing.
type Host struct {
	Send       func(group int, entry []byte)
	Leads      func(group int) (replica, term uint64) // as the other end has said
	Linked     func() bool
	Ended      func() // may be nil
	NotReplica error
}

var _ raft.Host = (*Host)(nil)

// A group is the engine of a group, as far as a client has one.
type group struct {
	h     *Host
	index int
}

// Propose sends the entry. That it was applied is learned from its effects alone.
func (g group) Propose(_ context.Context, entry []byte) error {
	g.h.Send(g.index, entry)
	return nil
}

func (g group) Leader() (replica, term uint64) { return g.h.Leads(g.index) }

func (g group) Hears() bool {
	leader, _ := g.Leader()
	return leader != 0 && g.h.Linked()
}

func (g group) Barrier(context.Context) error                     { return g.h.NotReplica }
func (g group) Transfer(context.Context, uint64) error            { return g.h.NotReplica }
func (g group) Change(context.Context, uint64, raft.Change) error { return g.h.NotReplica }
func (g group) Membership(context.Context) (raft.Membership, error) {
	return raft.Membership{}, g.h.NotReplica
}

func (g group) Successors() []uint64 { return nil }
func (g group) Snapshotted() uint64  { return 0 }

// Members are not known. Shutdown finds one replica that it may wait for.
func (g group) Members() map[uint64]string { return map[uint64]string{0: ""} }

// Group implements raft.Host, as all of the methods below.
func (h *Host) Group(i int) raft.Engine { return group{h, i} }

// Alive says of the one replica that it is.
func (h *Host) Alive(context.Context, []uint64) map[uint64]bool { return map[uint64]bool{0: true} }

func (h *Host) Introduce(context.Context, uint64, string) error { return h.NotReplica }
func (h *Host) Connect(context.Context, uint64) (raft.Stream, error) {
	return nil, h.NotReplica
}
func (h *Host) PeerLists(context.Context) map[uint64][]string { return nil }
func (h *Host) PeerReady(context.Context, func()) bool        { return false }
func (h *Host) Zone(uint64) string                            { return "" }
func (h *Host) Elections() map[uint64]time.Duration           { return nil }
func (h *Host) Places() map[uint64]string                     { return nil }
func (h *Host) Storages() (seen, paired map[uint64][16]byte)  { return nil, nil }
func (h *Host) Warnings() []string                            { return nil }
func (h *Host) Unreachable() map[uint64]error                 { return nil }
func (h *Host) LastContacts([]uint64) map[uint64]raft.Contact { return nil }
func (h *Host) RoundTrip(int) time.Duration                   { return 0 }
func (h *Host) Levels() map[uint64]byte                       { return nil }
func (h *Host) Departed() map[uint64]bool                     { return nil }
func (h *Host) Delays() map[uint64]raft.DelayReport           { return nil }
func (h *Host) ReportDelays(raft.Delays)                      {}
func (h *Host) CatchingUp() bool                              { return false }
func (h *Host) PendingWrite() time.Duration                   { return 0 }
func (h *Host) DeclineLeadership(context.Context)             {}
func (h *Host) Goodbye()                                      {}

func (h *Host) Close() error {
	if h.Ended != nil {
		h.Ended()
	}
	return nil
}
