// Package raft defines the interfaces through which the rest of the library uses a replicated log. Package replica
// implements them with a Raft library, and tests implement them with a simulated log. Neither this package nor the code
// built on it depends on either implementation.
package raft

import (
	"context"
	"time"
)

// A Log is the replicated log of one Raft group, as its state machine uses it.
//
// The result of a proposal only decides whether to propose again. Whether the entry took effect is learned from
// StateMachine.Apply, which runs on every replica.
type Log interface {
	// Propose submits entry to be appended to the log. It returns nil once the entry has been applied on this replica,
	// ErrDropped if it will certainly never be applied, and ErrClosed after Close. Any other error (ErrOutcomeUnknown or ctx's
	// error) leaves the outcome unknown: the entry may still be applied, much later. The caller must not modify entry
	// afterwards, even after an error.
	Propose(ctx context.Context, entry []byte) error

	// Barrier returns nil once this replica has applied every entry that was committed when Barrier was called, so that
	// a read of the local state is linearizable. It makes one short attempt; the caller retries.
	Barrier(ctx context.Context) error

	// Leader returns the leader and term known to this replica. Replica 0 means no leader. The result is a hint, and
	// must never be the basis for granting a lock.
	Leader() (replica, term uint64)

	// InContact reports whether, within the last election timeout, this replica has heard from the leader or, as the
	// leader, from a quorum. Like Leader, it is a hint.
	InContact() bool

	// RoundTrip returns the measured round trip to the leader, or from the leader to a quorum, or 0 if it is unknown.
	RoundTrip() time.Duration
}

// An Engine is the Log of a Raft group, with its leadership and membership.
type Engine interface {
	Log

	// Transfer requests a leadership transfer to another replica, and returns when it has completed or ctx is done.
	Transfer(ctx context.Context, to uint64) error

	// TransferTargets returns the other voters that were recently in contact, those with the most complete log first,
	// as far as this replica knows as the leader. It is a hint.
	TransferTargets() []uint64

	// SnapshotIndex returns the index of the newest snapshot on disk, or 0 if there is none.
	SnapshotIndex() uint64

	// Members returns only the voters, and the addresses at which they are dialed. Membership includes the non-voters.
	Members() map[uint64]string

	// Membership returns the group's membership as of the time of the call or later. Like Barrier it makes one attempt,
	// but the caller chooses the timeout. It returns ErrRemovedFromGroup once this replica has learned of its own removal, after
	// which it receives no updates from the group.
	Membership(ctx context.Context) (Membership, error)

	// Change applies one membership change, provided that Membership.ConfigChangeID still equals wantConfigChangeID. It
	// makes one attempt. Whatever it returns, only Membership shows the outcome, and the change may still be applied
	// later.
	Change(ctx context.Context, wantConfigChangeID uint64, c Change) error
}

// A Host runs the engines of all Raft groups on one replica. They share a directory and a port.
type Host interface {
	// Group returns the engine of one group.
	Group(i int) Engine

	// AnnounceAddress records the address of a replica that is being added, and sends it to the other replicas.
	AnnounceAddress(ctx context.Context, replica uint64, address string) error

	// Alive probes all the given replicas. It reports those that respond, or that were recently in contact with this
	// replica or with one that responds.
	Alive(ctx context.Context, replicas []uint64) map[uint64]bool

	// PeerLists queries the addresses in Options.Peers, and returns the peer list of each other replica that responds.
	// The list is empty for a replica that has none or runs an earlier release.
	PeerLists(ctx context.Context) map[uint64][]string

	// PeerReady queries the addresses in Options.Peers, and reports whether Events.Ready is true on another member that
	// is in contact with a leader.
	//
	// The responses also serve a second purpose. PeerReady calls onConflict once for each responder that belongs to
	// another cluster, yet lists this replica's address in its own Options.Peers. These calls may be concurrent.
	PeerReady(ctx context.Context, onConflict func()) bool

	// DiskIDs returns disk IDs (random identifiers of data directories) by replica. seen holds this replica's own and
	// those from its handshakes with peers. bound holds those recorded in the log.
	DiskIDs() (seen, bound map[uint64][16]byte)

	// Connect opens a stream to another replica, which receives the other end in Events.OnStream.
	Connect(ctx context.Context, replica uint64) (Stream, error)

	// Observe returns what this replica knows of the others. It never waits for a write to the disk.
	Observe() Observation

	// Lag returns what delays the replicas. It never blocks, and also works during Close.
	Lag() Lag

	// ReportDelays sends this replica's measured CPU scheduling and disk latencies to its peers. It does not block. A
	// report may be lost, so the caller must repeat it periodically.
	ReportDelays(d Delays)

	// DeclineLeadership makes this replica reject leadership transfers from now on. It returns once the transfers that
	// it has already accepted have succeeded or failed, or ctx is done.
	DeclineLeadership(ctx context.Context)

	// AnnounceLeave sends the peers a leave notice, which says that this replica is shutting down. It is best effort,
	// and waits only briefly.
	AnnounceLeave()

	// LeftGracefully returns the peers that have sent a leave notice and, as far as this replica knows, have not
	// restarted.
	LeftGracefully() map[uint64]bool

	// Close stops the host immediately, and waits until no StateMachine call is in progress. It is idempotent, and safe
	// to call concurrently with other methods, which then fail.
	Close() error
}

// An Observation is a snapshot of what a replica knows of the others, by replica ID. The caller owns its maps.
type Observation struct {
	Voters      map[uint64]string  // Engine.Members of the first group
	Contacts    map[uint64]Contact // with those voters; while there is a leader, as it reports them
	Unreachable map[uint64]error   // why connections have recently failed
	Addresses   map[uint64]string  // also of non-voters and former members
	Zones       map[uint64]string

	ElectionTimeouts map[uint64]time.Duration // from the last handshake of each peer
	FeatureLevels    map[uint64]byte          // the highest that each connected peer supports; 0 if it reports none

	Warnings []string // about rejected processes of other clusters, long snapshot transfers, and a lack of disk space
}

// A Lag is a snapshot of what delays the replicas.
type Lag struct {
	// PendingWrite is how long a write of this replica has been waiting for the disk.
	PendingWrite   time.Duration
	AwaitsSnapshot bool                   // this replica has been waiting for a snapshot for several election timeouts
	Delays         map[uint64]DelayReport // the latest report of each replica
	// Progress rises while this replica receives a snapshot, loads one or applies entries. It is never 0.
	Progress uint64
}

// A Contact describes the last contact with a replica.
type Contact struct {
	Ago time.Duration // time since the contact; negative if there was none or it is unknown
	Err error         // why connections to the replica fail; nil if none has failed
	// SnapshotStatus describes, for operators, a long snapshot transfer to the replica, during which it acknowledges no
	// entries. It is "" if there is none.
	SnapshotStatus string
	// RoundTrip is the round-trip time between the replica and the leader, or this replica if there is no leader. It is
	// 0 unless the time is long enough to disturb elections.
	RoundTrip time.Duration
}

// An Identity describes one run of a replica: Epoch and DiskID distinguish it from all others, and the remaining fields
// say how the replica entered its cluster.
type Identity struct {
	Epoch  uint64   // number of times the directory has been opened, including this time
	DiskID [16]byte // identifies the directory; changes when it is wiped
	Backup string   // checksum of the backup from which the cluster was bootstrapped, or ""

	Initial  bool     // the replica is an initial member, which votes from the start
	Replaces []uint64 // the members that had this replica's address when it joined
}

// Events holds the callbacks of a Host. They run on the Host's goroutines and, unless noted otherwise, must not block
// or call the Host.
type Events struct {
	// OnLeaderChange is called when this replica learns of a group's new leader. replica is 0 if there is no leader.
	OnLeaderChange func(group int, replica, term uint64)
	// OnFailure is called with the reason when this replica can no longer take part: its peers reject it, it was
	// removed (ErrRemoved), it cannot record on disk that it has started to exchange Raft messages, or it is disposable
	// and its disk has failed.
	OnFailure func(err error)
	// OnMembershipChange is called when the membership may have changed.
	OnMembershipChange func()
	// OnPeerLeft is called when another replica has sent a leave notice.
	OnPeerLeft func()
	// OnLogWrite is called after each write to the log, with the time for which the write has delayed an acknowledgment.
	OnLogWrite func(took time.Duration)
	// OnLogSync is called with the time that a write to the log took to become durable. For a log that is synced in the
	// background, it is called with the duration of each sync.
	OnLogSync func(took time.Duration)
	// OnStream is called with a stream that another replica has opened. It may block. The stream is closed when it
	// returns.
	OnStream func(from uint64, s Stream)
	// Admit handles a join request from a replica with an empty directory. It may block for up to a second, and may
	// call the Host.
	Admit func(JoinRequest) JoinResponse
	// Ready reports whether this replica may grant locks.
	Ready func() bool
	// OnNoQuorum is called when too few voters respond at the addresses in Options.Peers, and with nil when enough do.
	OnNoQuorum func(*LostQuorum)
}

// A Stream carries frames between two replicas, whole and in order, until one end closes it. At most one Receive may be
// in progress at a time, and the caller owns the slice that it returns. Send does not retain the frame.
type Stream interface {
	Send(frame []byte) error
	Receive() ([]byte, error)
	Close()
}
