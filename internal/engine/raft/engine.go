// Package raft says what the rest of the library needs of a replicated log. Package replica
// provides it over a Raft library, and tests over a simulated log; neither this package nor
// what is built on it knows either of them.
package raft

import (
	"context"
	"time"
)

// A Log is what a state machine needs of the log of its group.
//
// What an engine says of a proposal only decides whether to propose again: whether it took
// effect is learned from StateMachine.Apply, which every replica sees.
type Log interface {
	// Propose asks for entry to be appended to the log. It returns nil once the
	// entry was applied on this replica, ErrDropped when it is certain that it
	// never will be, ErrClosed after Close, and any other error (ErrUnknown, or
	// ctx's) when nothing can be said: the entry may still be applied, much
	// later. entry must not be changed afterwards, not even after an error.
	Propose(ctx context.Context, entry []byte) error

	// Barrier returns nil once this replica has applied everything that was
	// committed anywhere when Barrier was called, so that a look at the local
	// state is linearizable. It tries once, for a short time: the caller tries again.
	Barrier(ctx context.Context) error

	// Leader returns who leads, as this replica believes, and in which term.
	// Replica 0 stands for nobody. It is a hint: never a ground to grant anything.
	Leader() (replica, term uint64)

	// InContact reports whether this replica has heard the leader, or leads and has heard a
	// majority, within the last election timeout. It is a hint, as Leader is.
	InContact() bool
}

// An Engine is the Log of a Raft group, with its leadership and membership.
type Engine interface {
	Log

	// Transfer asks that leadership move to another replica and returns when it
	// has moved or ctx ended.
	Transfer(ctx context.Context, to uint64) error

	// TransferTargets returns which other voters were heard a moment ago, first those who have most of the log, as
	// far as this replica knows as the leader. It is a hint.
	TransferTargets() []uint64

	// SnapshotIndex returns the index of the newest snapshot on disk; 0 for none.
	SnapshotIndex() uint64

	// Members returns the voting replicas and the addresses at which they are dialled.
	Members() map[uint64]string

	// Membership returns who is in the group, as of when it was called or later. It tries
	// once, as Barrier does, and the caller chooses the timeout. It returns ErrLeft once this replica
	// has learned of its own removal from the group: it hears of the group no more.
	Membership(ctx context.Context) (Membership, error)

	// Change makes one change of the membership, unless another was made after the
	// one that at names: see Membership.ConfigChangeID. It tries once. Whatever it returns, what
	// became of the change is seen in Membership: it may also be made later.
	Change(ctx context.Context, at uint64, c Change) error
}

// A Host has the engines of all groups: they share a directory and a port.
type Host interface {
	// Group returns the engine of one group.
	Group(i int) Engine

	// AnnounceAddress notes where a replica is that is added, and tells the others.
	AnnounceAddress(ctx context.Context, replica uint64, address string) error

	// Alive returns which of some replicas answer now, or were heard a moment ago by
	// this one or by one that answers. It asks all of them.
	Alive(ctx context.Context, replicas []uint64) map[uint64]bool

	// PeerLists asks the addresses in Options.Peers, and returns the list of each other replica that answers. It is empty
	// for one without a list, or of an earlier release.
	PeerLists(ctx context.Context) map[uint64][]string

	// PeerReady asks the addresses in Options.Peers, and reports whether Events.Ready is true on another member that hears a leader.
	// Meanwhile it calls onRival, possibly concurrently, for each replica of another cluster that lists this one's address.
	PeerReady(ctx context.Context, onRival func()) bool

	// Zone returns the zone that a replica said that it is in, or "".
	Zone(replica uint64) string

	// ElectionTimeouts returns the election timeout that each other replica said that it has when
	// it was last met, and Places where each is dialled, as far as is known here.
	ElectionTimeouts() map[uint64]time.Duration
	Addresses() map[uint64]string

	// DiskIDs returns the storages with which this replica has met others itself, its
	// own included, and those that the log names.
	DiskIDs() (seen, paired map[uint64][16]byte)

	// Connect makes a stream to another replica, whose Events.OnStream is given the other end.
	Connect(ctx context.Context, replica uint64) (Stream, error)

	// Unreachable returns to which replicas a connection failed of late, and why.
	Unreachable() map[uint64]error

	// Warnings names the processes of other clusters that were refused of late, and the long snapshot transfers.
	Warnings() []string

	// LastContacts returns when some replicas were last heard. While there is a leader, that is the leader's word.
	LastContacts(replicas []uint64) map[uint64]Contact

	// RoundTrip returns the measured round trip to a group's leader, or from the leader to a quorum. It is a hint, and 0 if unknown.
	RoundTrip(group int) time.Duration

	// Levels returns which feature level each other replica that is connected to this
	// one speaks; 0 for one of a version that does not say.
	Levels() map[uint64]byte

	// ReportDelays tells the others how slow this replica is. It does not block, and is to be called again and again: a
	// report may be lost.
	ReportDelays(d Delays)

	// Delays returns the latest report of each replica. Those of an older version make none.
	Delays() map[uint64]DelayReport

	// PendingWrite returns for how long a write that is under way has waited for the disk, or 0. It never blocks, and also works
	// during Close. Writes other than the log's count from the first call that finds them.
	PendingWrite() time.Duration
	// CatchingUp reports whether this replica has been waiting for a snapshot for some election timeouts. It never blocks.
	CatchingUp() bool

	// DeclineLeadership makes this replica refuse leadership transfers from now on. It returns once those that it has already
	// accepted have succeeded or failed, or ctx has ended.
	DeclineLeadership(ctx context.Context)

	// AnnounceLeave tells the others that this replica ends now, as far as they can be told in
	// a moment.
	AnnounceLeave()

	// LeftGracefully returns which other replicas have said goodbye and were not started
	// again since, as far as known here.
	LeftGracefully() map[uint64]bool

	// Close stops at once and waits until nothing calls a StateMachine any more.
	// It is idempotent, and safe with calls under way, which fail.
	Close() error
}

// A Contact says when a replica was last heard.
type Contact struct {
	Ago time.Duration // negative for never, or if nobody has said
	Err error         // why connections to it fail; nil if none did
	// CatchingUp describes a long snapshot transfer to it, during which it confirms no entry; "" without one.
	CatchingUp string
	// RoundTrip is the round trip between it and the leader, or this replica if nobody leads. It is 0 unless it is too long.
	RoundTrip time.Duration
}

// An Identity tells this incarnation of a replica from all others.
type Identity struct {
	Epoch  uint64   // how often the directory was opened, this time included
	DiskID [16]byte // of the directory; another one after it was wiped
	Backup string   // sum of the backup from which the cluster was bootstrapped, or ""

	Initial  bool     // it is an initial member, which votes from the start
	Replaces []uint64 // the members that had its address when it was admitted
	MinLevel byte     // a feature level that every member speaks, connected or not; 0 if none is known
}

// Events are how a Host reports what nobody asked it for. They are called from its
// goroutines and must not block or call it.
type Events struct {
	// OnLeaderChange is called when this replica learns of a new leader of a group, or
	// (replica 0) that there is none.
	OnLeaderChange func(group int, replica, term uint64)
	// OnFailure is called when this replica has failed any more, with the reason: peers
	// will not talk to it, it was removed (ErrRemoved), or it cannot note that it takes part.
	OnFailure func(err error)
	// OnMembershipChange is called when the membership may have changed.
	OnMembershipChange func()
	// OnPeerLeft is called when another replica has said goodbye.
	OnPeerLeft func()
	// OnLogSync is called after each write to the log on disk, with how long it took until it was durable.
	OnLogSync func(took time.Duration)
	// OnStream is given the other end of a stream that another replica has made. It may block: the
	// stream ends when it returns.
	OnStream func(from uint64, s Stream)
	// Admit is asked to make an empty directory a member. It may block for up to a second, and call the Host.
	Admit func(JoinRequest) JoinResponse
	// Ready is asked whether this replica may grant locks.
	Ready func() bool
	// OnNoQuorum is called with advice when too few voters answer at the listed addresses, and with "" when that has ended.
	OnNoQuorum func(advice string)
}

// A Stream carries frames between two replicas, whole and in order, until one end closes it. One call of
// Receive may be under way at once. What it returns belongs to the caller. Send does not keep the frame.
type Stream interface {
	Send(frame []byte) error
	Receive() ([]byte, error)
	Close()
}
