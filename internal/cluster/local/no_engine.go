package local

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// noHost is the host of a replica whose engine has not started. With Options.Peers, Open returns before an empty
// directory has a replica ID, so calls may arrive long before that. It knows no peer and drops every request.
type noHost struct{}

func (noHost) Group(int) raft.Engine                                 { return noEngine{} }
func (noHost) AnnounceAddress(context.Context, uint64, string) error { return raft.ErrDropped }
func (noHost) Connect(context.Context, uint64) (raft.Stream, error)  { return nil, raft.ErrDropped }
func (noHost) Alive(context.Context, []uint64) map[uint64]bool       { return nil }
func (noHost) PeerLists(context.Context) map[uint64][]string         { return nil }
func (noHost) PeerReady(context.Context, func()) bool                { return false }
func (noHost) Zone(uint64) string                                    { return "" }
func (noHost) ElectionTimeouts() map[uint64]time.Duration            { return nil }
func (noHost) Addresses() map[uint64]string                          { return nil }
func (noHost) DiskIDs() (seen, bound map[uint64][16]byte)            { return nil, nil }
func (noHost) Warnings() []string                                    { return nil }
func (noHost) Unreachable() map[uint64]error                         { return nil }
func (noHost) LastContacts([]uint64) map[uint64]raft.Contact         { return nil }
func (noHost) RoundTrip(int) time.Duration                           { return 0 }
func (noHost) Levels() map[uint64]byte                               { return nil }
func (noHost) LeftGracefully() map[uint64]bool                       { return nil }
func (noHost) Delays() map[uint64]raft.DelayReport                   { return nil }
func (noHost) ReportDelays(raft.Delays)                              {}
func (noHost) CatchingUp() bool                                      { return false }
func (noHost) PendingWrite() time.Duration                           { return 0 }
func (noHost) DeclineLeadership(context.Context)                     {}
func (noHost) AnnounceLeave()                                        {}
func (noHost) Close() error                                          { return nil }

// noEngine is a group of noHost. It has no leader and no members.
type noEngine struct{}

func (noEngine) Propose(context.Context, []byte) error             { return raft.ErrDropped }
func (noEngine) Barrier(context.Context) error                     { return raft.ErrDropped }
func (noEngine) Transfer(context.Context, uint64) error            { return raft.ErrDropped }
func (noEngine) Change(context.Context, uint64, raft.Change) error { return raft.ErrDropped }
func (noEngine) Leader() (replica, term uint64)                    { return 0, 0 }
func (noEngine) InContact() bool                                   { return false }
func (noEngine) TransferTargets() []uint64                         { return nil }
func (noEngine) SnapshotIndex() uint64                             { return 0 }
func (noEngine) Members() map[uint64]string                        { return nil }

func (noEngine) Membership(context.Context) (raft.Membership, error) {
	return raft.Membership{}, raft.ErrDropped
}
