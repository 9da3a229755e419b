package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/link"
)

// A pendingHost stands in for the engine of a directory that has no replica id yet, so that Open can return. It knows no leader
// and no member until resolve is called, and from then on forwards every call.
type pendingHost struct{ host atomic.Pointer[raft.Host] }

var _ raft.Host = (*pendingHost)(nil)

func newPendingHost() *pendingHost {
	h := new(pendingHost)
	h.resolve(absentHost{&link.Host{NotReplica: raft.ErrDropped, Leads: func(int) (uint64, uint64) { return 0, 0 }}})
	return h
}

func (h *pendingHost) resolve(host raft.Host) { h.host.Store(&host) }
func (h *pendingHost) now() raft.Host         { return *h.host.Load() }

func (h *pendingHost) Group(i int) raft.Engine             { return pendingEngine{h, i} }
func (h *pendingHost) Zone(id uint64) string               { return h.now().Zone(id) }
func (h *pendingHost) Elections() map[uint64]time.Duration { return h.now().Elections() }
func (h *pendingHost) Places() map[uint64]string           { return h.now().Places() }
func (h *pendingHost) Warnings() []string                  { return h.now().Warnings() }
func (h *pendingHost) Unreachable() map[uint64]error       { return h.now().Unreachable() }
func (h *pendingHost) RoundTrip(group int) time.Duration   { return h.now().RoundTrip(group) }
func (h *pendingHost) Levels() map[uint64]byte             { return h.now().Levels() }
func (h *pendingHost) ReportDelays(d raft.Delays)          { h.now().ReportDelays(d) }
func (h *pendingHost) Delays() map[uint64]raft.DelayReport { return h.now().Delays() }
func (h *pendingHost) CatchingUp() bool                    { return h.now().CatchingUp() }
func (h *pendingHost) PendingWrite() time.Duration         { return h.now().PendingWrite() }
func (h *pendingHost) Goodbye()                            { h.now().Goodbye() }
func (h *pendingHost) Departed() map[uint64]bool           { return h.now().Departed() }
func (h *pendingHost) Close() error                        { return h.now().Close() }

func (h *pendingHost) DeclineLeadership(ctx context.Context) { h.now().DeclineLeadership(ctx) }

func (h *pendingHost) Storages() (seen, paired map[uint64][16]byte) { return h.now().Storages() }

func (h *pendingHost) Introduce(ctx context.Context, id uint64, address string) error {
	return h.now().Introduce(ctx, id, address)
}

func (h *pendingHost) Alive(ctx context.Context, ids []uint64) map[uint64]bool {
	return h.now().Alive(ctx, ids)
}

func (h *pendingHost) PeerLists(ctx context.Context) map[uint64][]string {
	return h.now().PeerLists(ctx)
}

func (h *pendingHost) PeerReady(ctx context.Context, onRival func()) bool {
	return h.now().PeerReady(ctx, onRival)
}

func (h *pendingHost) Connect(ctx context.Context, id uint64) (raft.Stream, error) {
	return h.now().Connect(ctx, id)
}

func (h *pendingHost) LastContacts(ids []uint64) map[uint64]raft.Contact {
	return h.now().LastContacts(ids)
}

// A pendingEngine is one group of a pendingHost.
type pendingEngine struct {
	host  *pendingHost
	group int
}

func (e pendingEngine) now() raft.Engine { return e.host.now().Group(e.group) }

func (e pendingEngine) Propose(ctx context.Context, entry []byte) error {
	return e.now().Propose(ctx, entry)
}

func (e pendingEngine) Barrier(ctx context.Context) error { return e.now().Barrier(ctx) }
func (e pendingEngine) Leader() (replica, term uint64)    { return e.now().Leader() }
func (e pendingEngine) Hears() bool                       { return e.now().Hears() }
func (e pendingEngine) Successors() []uint64              { return e.now().Successors() }
func (e pendingEngine) Snapshotted() uint64               { return e.now().Snapshotted() }
func (e pendingEngine) Members() map[uint64]string        { return e.now().Members() }

func (e pendingEngine) Transfer(ctx context.Context, to uint64) error {
	return e.now().Transfer(ctx, to)
}

func (e pendingEngine) Membership(ctx context.Context) (raft.Membership, error) {
	return e.now().Membership(ctx)
}

func (e pendingEngine) Change(ctx context.Context, at uint64, c raft.Change) error {
	return e.now().Change(ctx, at, c)
}

// An absentHost has no members, and drops what it is given.
type absentHost struct{ raft.Host }

func (h absentHost) Group(i int) raft.Engine { return absentEngine{h.Host.Group(i)} }

type absentEngine struct{ raft.Engine }

func (absentEngine) Propose(context.Context, []byte) error { return raft.ErrDropped }
func (absentEngine) Members() map[uint64]string            { return nil }
