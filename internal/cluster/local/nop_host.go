package local

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// nopHost is the raft.Host of a replica whose engine has not started. It has no peers and drops every request. Calls
// may arrive long before the engine runs: a replica that starts with an empty data directory and a list of addresses
// (Options.Peers) gets its ID only after Open has returned.
type nopHost struct{}

func (nopHost) Group(int) raft.Engine                                 { return nopEngine{} }
func (nopHost) AnnounceAddress(context.Context, uint64, string) error { return raft.ErrDropped }
func (nopHost) Connect(context.Context, uint64) (raft.Stream, error)  { return nil, raft.ErrDropped }
func (nopHost) Alive(context.Context, []uint64) map[uint64]bool       { return nil }
func (nopHost) PeerLists(context.Context) map[uint64][]string         { return nil }
func (nopHost) Zone(uint64) string                                    { return "" }
func (nopHost) ElectionTimeouts() map[uint64]time.Duration            { return nil }
func (nopHost) Addresses() map[uint64]string                          { return nil }
func (nopHost) Warnings() []string                                    { return nil }
func (nopHost) Unreachable() map[uint64]error                         { return nil }
func (nopHost) LastContacts([]uint64) map[uint64]raft.Contact         { return nil }
func (nopHost) RoundTrip(int) time.Duration                           { return 0 }
func (nopHost) LeftGracefully() map[uint64]bool                       { return nil }
func (nopHost) AwaitsSnapshot() bool                                  { return false }
func (nopHost) DeclineLeadership(context.Context)                     {}
func (nopHost) AnnounceLeave()                                        {}
func (nopHost) Close() error                                          { return nil }

// PeerReady finds neither a ready member nor a replica of another cluster.
func (nopHost) PeerReady(_ context.Context, onOtherCluster func()) bool { return false }

// DiskIDs returns no data directory IDs.
func (nopHost) DiskIDs() (fromHandshakes, fromLog map[uint64][16]byte) { return nil, nil }

// PeerFeatureLevels returns no peer's supported feature level (log format version).
func (nopHost) PeerFeatureLevels() map[uint64]byte { return nil }

// Delays and ReportDelays exchange no measurements of CPU scheduling and disk delays.
func (nopHost) Delays() map[uint64]raft.DelayReport { return nil }
func (nopHost) ReportDelays(raft.Delays)            {}

// PendingWrite returns 0, since no write is waiting for the disk.
func (nopHost) PendingWrite() time.Duration { return 0 }

// nopEngine is the raft.Engine of every group of a nopHost. It has no leader and no members.
type nopEngine struct{}

func (nopEngine) Propose(context.Context, []byte) error             { return raft.ErrDropped }
func (nopEngine) Barrier(context.Context) error                     { return raft.ErrDropped }
func (nopEngine) Transfer(context.Context, uint64) error            { return raft.ErrDropped }
func (nopEngine) Change(context.Context, uint64, raft.Change) error { return raft.ErrDropped }
func (nopEngine) Leader() (replica, term uint64)                    { return 0, 0 }
func (nopEngine) InContact() bool                                   { return false }
func (nopEngine) TransferTargets() []uint64                         { return nil }
func (nopEngine) SnapshotIndex() uint64                             { return 0 }
func (nopEngine) Members() map[uint64]string                        { return nil }

func (nopEngine) Membership(context.Context) (raft.Membership, error) {
	return raft.Membership{}, raft.ErrDropped
}
