package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/holdctx"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Node is a replica or a client, as quorumlock.Node shows it: one role, and what both roles share.
type Node struct {
	holder *session.Holder
	tier   *fast.Tier
	reader protocol.Reader // of both tiers
	tracer Tracer          // may be nil
	role   role
}

func newNode(hr *session.Holder, tier *fast.Tier, rd protocol.Reader, tracer Tracer, r role) *Node {
	n := &Node{holder: hr, tier: tier, reader: rd, tracer: tracer, role: r}
	hr.SetRouter(n)
	return n
}

// Ready implements quorumlock.Node.Ready.
func (n *Node) Ready(ctx context.Context) error {
	err := n.holder.Ready(ctx)
	if r, ok := n.role.(*replicaRole); ok && err == nil {
		return r.roster.AwaitVote(ctx)
	}
	return err
}

// Shutdown implements quorumlock.Node.Shutdown.
func (n *Node) Shutdown(ctx context.Context) error {
	if ctx == nil {
		return check.Nil("ctx")
	}
	return holdctx.Outlast(ctx, errs.ErrClosed, n.role.shutdown)
}

// Close implements quorumlock.Node.Close.
func (n *Node) Close() error { return n.holder.Close() }

// Detach implements quorumlock.Node.Detach.
func (n *Node) Detach(ctx context.Context) error {
	if ctx == nil {
		return check.Nil("ctx")
	}
	return holdctx.Outlast(ctx, errs.ErrClosed, n.role.detach)
}

// Resumed implements quorumlock.Node.Resumed.
func (n *Node) Resumed() []*session.Hold { return n.role.resumed() }

// OpenSession implements quorumlock.Node.OpenSession.
func (n *Node) OpenSession(ctx context.Context, opts ...session.SessionOption) (*session.Session, error) {
	return n.holder.OpenSession(ctx, opts...)
}

// Status implements quorumlock.Node.Status.
func (n *Node) Status() locktype.Status {
	var s locktype.Status
	n.role.addStatus(&s)
	cannotLock := []locktype.HealthLevel{locktype.HealthStarting, locktype.HealthNoMajority, locktype.HealthFailed}
	s.Ready = n.holder.IsReady() && !slices.Contains(cannotLock, s.Health.Level)
	if slices.Contains([]locktype.HealthLevel{locktype.HealthDegraded, locktype.HealthCritical, locktype.HealthNoMajority}, s.Health.Level) {
		s.Warnings = slices.Insert(s.Warnings, 0, s.Health.String())
	}
	s.SchedulingDelay = n.holder.Scheduling.Delays().Median()
	if delay := n.holder.Scheduling.Starved(); delay > 0 {
		s.Warnings = append(s.Warnings, fmt.Sprintf("this process is starved of CPU: its goroutines wait %v to run", proc.RoundDelay(delay)))
	}
	n.holder.AddStatus(&s)
	n.tier.AddStatus(&s)
	fillDeprecated(&s)
	return s
}

// fillDeprecated derives the deprecated fields from Groups and Voters.
func fillDeprecated(s *locktype.Status) {
	first := s.Groups[0]
	//lint:ignore SA1019 programs of earlier releases read this
	s.Leader, s.Term, s.Applied, s.Members = first.Leader, first.Term, first.Applied, maps.Clone(s.Voters)
	for _, g := range s.Groups {
		//lint:ignore SA1019 programs of earlier releases read this
		s.Locks += g.Locks
		//lint:ignore SA1019 programs of earlier releases read this
		s.Token = max(s.Token, g.Token)
	}
}

// Stats implements quorumlock.Node.Stats.
func (n *Node) Stats() locktype.Stats {
	s := n.holder.Stats()
	n.role.addStats(&s)
	return s
}

// ClusterName returns Options.Cluster.
func (n *Node) ClusterName() string { return n.holder.Cluster }

// FirstLeader returns who leads the first group, as far as this process knows.
func (n *Node) FirstLeader() uint64 { return n.role.leader() }

// Serve serves a client until its link or this node ends.
func (n *Node) Serve(ctx context.Context, caller *link.Caller, s link.Stream) error {
	return n.role.serve(ctx, caller, s)
}

// Hosting returns the hosted sessions of a caller.
func (n *Node) Hosting(caller *link.Caller) link.NumberedHosting { return n.role.hosting(caller) }

// WithQuorum implements link.WithQuorum.
func (n *Node) WithQuorum(ctx context.Context) (context.Context, context.CancelFunc) {
	return n.role.withQuorum(ctx)
}

// A role is what a replica and a client do differently.
type role interface {
	clients(ctx context.Context) ([]locktype.ClientInfo, error)
	members(ctx context.Context) ([]locktype.Member, error)
	// leader returns who leads the first group, as far as this process knows.
	leader() uint64
	addStatus(s *locktype.Status)
	addStats(s *locktype.Stats)

	// serve serves a client until its link or the node ends.
	serve(ctx context.Context, caller *link.Caller, s link.Stream) error
	hosting(caller *link.Caller) link.NumberedHosting
	// withQuorum implements link.WithQuorum.
	withQuorum(ctx context.Context) (context.Context, context.CancelFunc)

	shutdown(ctx context.Context) error
	detach(ctx context.Context) error
	resumed() []*session.Hold
}

// A Config has the options that replicas and clients share, with their defaults filled in.
type Config struct {
	Process    proc.Config
	Quotas     []locktype.Quota
	OnJeopardy func(s *session.Session, until time.Time) // may be nil
	Tracer     Tracer                                    // may be nil
	Grace      time.Duration                             // the longest lease that a cluster founded from Peers waits for
}
