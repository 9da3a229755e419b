package quorumlock

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
)

// A Node is this process's replica of the cluster, and the way to its locks. It is safe for
// concurrent use. Open starts it; Shutdown or Close ends it.
type Node struct {
	holder *holder
	tier   *fastTier
	reader reader        // of both tiers
	tracer acquireTracer // may be nil
	role   role
}

// A role is what a replica and a client do differently.
type role interface {
	clients(ctx context.Context) ([]ClientInfo, error)
	members(ctx context.Context) ([]Member, error)
	// leader returns who leads the first group, as far as this process knows.
	leader() uint64
	addStatus(s *Status)
	addStats(s *Stats)

	// serve serves a client until its link or the node ends.
	serve(ctx context.Context, caller *link.Caller, s link.Stream) error
	hosting(caller *link.Caller) link.NumberedHosting
	// withQuorum implements link.WithQuorum.
	withQuorum(ctx context.Context) (context.Context, context.CancelFunc)

	shutdown(ctx context.Context) error
	detach(ctx context.Context) error
}

// A nodeConfig has the options that replicas and clients share, with their defaults filled in.
type nodeConfig struct {
	process    procConfig
	quotas     []Quota
	onJeopardy func(s *Session, until time.Time) // may be nil
	tracer     acquireTracer                     // may be nil
}

func newNode(hr *holder, tier *fastTier, rd reader, tracer acquireTracer, r role) *Node {
	n := &Node{holder: hr, tier: tier, reader: rd, tracer: tracer, role: r}
	hr.setRouter(n)
	return n
}

// Ready waits until this replica can lock: a majority answers, the locks of the process's
// former incarnation are free, and a backup (Options.Restore) is restored. It returns an
// error matching ctx's error if ctx ends first (see ErrNoQuorum), or the reason why this
// node will never be ready: ErrWiped, ErrMembers, ErrGroups, ErrRemoved, ErrFormat,
// ErrBackup or ErrClosed.
func (n *Node) Ready(ctx context.Context) error { return n.holder.Ready(ctx) }

// Shutdown ends the node cleanly. It closes every session, so that the next waiters get
// their locks at once, transfers leadership, tells the other replicas that this one stops,
// and then calls Close. If ctx ends before the cluster has confirmed the end of the
// sessions, the node is closed all the same, and the error matches ctx's error (see
// ErrNoQuorum): the locks are then free within the TTL.
//
// Shutdown does not wait for the impossible, and returns no error for it: when too many
// replicas are down or have shut down for a majority, or when no majority was heard for the
// TTL, after which the locks are free anyway. So all replicas can be stopped at the same
// time. Their locks are free once they run again, at the latest after the TTL.
func (n *Node) Shutdown(ctx context.Context) error {
	if ctx == nil {
		return errNil("ctx")
	}
	return n.role.shutdown(ctx)
}

// Close stops the node at once. Its holds are lost, its calls return ErrClosed, and no
// goroutine of it is left when Close returns. The cluster is not told: the locks are free
// within the TTL, or when this replica starts again. Shutdown frees them at once. Close is
// idempotent, and every call waits for the end. The node's callbacks may call it. It does
// not wait for them, except for the Logger's handler, for at most a second.
func (n *Node) Close() error { return n.holder.Close() }

// Detach ends a client that has an identity (see remote.Options), and leaves its sessions and locks in the
// cluster for the next process that connects with the identity. That process has them at once if it connects
// within three quarters of their TTL. All holds are over for this process when Detach begins, and waits end.
//
// If ctx ends first, the error matches ctx's error. The next process then has to wait until this one cannot
// rely on the locks any more, as after a crash. The node is closed in any case.
func (n *Node) Detach(ctx context.Context) error {
	if ctx == nil {
		return errNil("ctx")
	}
	return n.role.detach(ctx)
}

// Resumed returns the holds that a client with an identity (see remote.Options) has taken over from its former process. They
// belong to the same sessions and have new tokens, so that stores refuse what the former process still writes. It
// includes locks that were granted when the process ended and that no call returned. Not among them are those with a MaxHold,
// of which nobody knows how much is left: they are released.
func (n *Node) Resumed() []*Hold { return n.holder.resumed() }

// OpenSession opens a session. When ctx ends first, it leaves no session behind, and
// returns an error matching ctx's error: see ErrNoQuorum. Other errors match ErrOptions for
// a TTL or owner outside their limits, ErrBusy or ErrClosed.
func (n *Node) OpenSession(ctx context.Context, opts ...SessionOption) (*Session, error) {
	return n.holder.OpenSession(ctx, opts...)
}

// Status returns what this replica knows. It asks no other replica and does not block, so
// it may be out of date.
func (n *Node) Status() Status {
	var s Status
	n.role.addStatus(&s)
	s.Ready = n.holder.ready() && s.Health.Level != HealthNoMajority
	if slices.Contains([]HealthLevel{HealthDegraded, HealthCritical, HealthNoMajority}, s.Health.Level) {
		s.Warnings = slices.Insert(s.Warnings, 0, s.Health.String())
	}
	n.holder.addStatus(&s)
	n.tier.addStatus(&s)
	fillDeprecated(&s)
	return s
}

// fillDeprecated derives the deprecated fields from Groups and Voters.
func fillDeprecated(s *Status) {
	first := s.Groups[0]
	s.Leader, s.Term, s.Applied, s.Members = first.Leader, first.Term, first.Applied, maps.Clone(s.Voters)
	for _, g := range s.Groups {
		s.Locks += g.Locks
		s.Token = max(s.Token, g.Token)
	}
}

// Stats returns the counters of this replica. The first call starts the counting, and
// returns zeros. Until then nothing is counted, at no cost. A call holds the node's mutex
// while it copies some three thousand bytes.
func (n *Node) Stats() Stats {
	s := n.holder.ownStats()
	n.role.addStats(&s)
	return s
}

// clusterName returns Options.Cluster.
func (n *Node) clusterName() string { return n.holder.Cluster }

// firstLeader returns who leads the first group, as far as this process knows.
func (n *Node) firstLeader() uint64 { return n.role.leader() }

// serve serves a client until its link or this node ends.
func (n *Node) serve(ctx context.Context, caller *link.Caller, s link.Stream) error {
	return n.role.serve(ctx, caller, s)
}

// hosting returns the hosted sessions of a caller.
func (n *Node) hosting(caller *link.Caller) link.NumberedHosting { return n.role.hosting(caller) }

// withQuorum implements link.WithQuorum.
func (n *Node) withQuorum(ctx context.Context) (context.Context, context.CancelFunc) {
	return n.role.withQuorum(ctx)
}
