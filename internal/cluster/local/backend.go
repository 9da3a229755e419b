package local

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// This file implements session.Backend, through which the session manager reaches the logs and the replicated state.

// Propose makes one attempt to append an entry to a group's log; the session manager retries. The timeout is short,
// because a leader may drop a forwarded proposal without any response.
func (ls *State) Propose(ctx context.Context, group int, entry []byte) {
	log := ls.logs.Log(group)
	if ls.GateEntry != nil {
		entry = ls.GateEntry(ls.Groups[group].FeatureLevel(), entry)
	}
	if log == nil || entry == nil {
		return
	}
	ctx, cancel := ls.Clock.WithTimeout(ctx, ls.ElectionTimeout/2)
	defer cancel()
	if err := log.Propose(ctx, entry); err != nil {
		ls.Log.Debug("proposal failed, will retry", "err", err)
	}
}

// Barrier waits until this replica has applied every entry that the group committed before the call.
func (ls *State) Barrier(ctx context.Context, group int) error {
	g := ls.Groups[group]
	return g.RetryRead(ctx, func(ctx context.Context) error { return g.RaftLog().Barrier(ctx) })
}

// MayPropose always returns true, since a replica may propose any command.
func (ls *State) MayPropose(sessions.ID, wire.Command) bool { return true }

// InContact reports whether a group has a leader that is in contact with a quorum, as far as this replica knows.
func (ls *State) InContact(group int) bool {
	log := ls.logs.Log(group)
	return log != nil && log.InContact()
}

// RoundTrip returns the estimated round-trip time of a group's log.
func (ls *State) RoundTrip(group int) time.Duration {
	if log := ls.logs.Log(group); log != nil {
		return log.RoundTrip()
	}
	return 0
}

// NoQuorum builds the error for a call that found no quorum: ErrNoQuorum, annotated with the unreachable replicas.
func (ls *State) NoQuorum() error { return ls.hooks.NoQuorum() }

// ReconnectedSince always returns false, since the log is in this process and there is no connection to lose.
func (ls *State) ReconnectedSince(time.Duration) bool { return false }

// Holds reports, with a linearizable read, whether a claim (lock request) holds its lock. The sequence number
// identifies the request, since it is never reused.
func (ls *State) Holds(ctx context.Context, c session.RequestRef) (held bool, err error) {
	return ls.IsHeldBy(ctx, c.Name, c.Session, c.Seq)
}

// IsHeldBy is Holds for the request of any session.
func (ls *State) IsHeldBy(ctx context.Context, name string, holder sessions.ID, seq uint64) (held bool, err error) {
	g := ls.GroupOf(name)
	if err := g.Barrier(ctx); err != nil {
		return false, err
	}
	g.Machine.View(func(state lockfsm.View) {
		claim := state.Claim(holder, name, seq)
		held = claim != nil && claim.Holds()
	})
	return held, nil
}

// Blocker returns an error that describes what blocks a waiting request. It does not contact other replicas.
func (ls *State) Blocker(c session.RequestRef) *locktype.HeldError {
	var conflict *machine.Rejection
	m := ls.GroupOf(c.Name).Machine
	m.Update(func() { // RejectionLocked describes the lock's holders, and needs the write lock to cache that list
		claim := m.ViewLocked().Claim(c.Session, c.Name, c.Seq)
		conflict = m.RejectionLocked(claim, blockingName(claim, c.Name))
	})
	return conflict.HeldError()
}

// blockingName returns the name that blocks a joint claim, which is a request for several locks at once. That is the
// first name that has a holder, an earlier waiter, or a lock delay (a wait imposed after a holder was lost). In all
// other cases it returns fallback.
func blockingName(claim *queue.Claim, fallback string) string {
	if claim == nil || !claim.Joint() || claim.Holds() {
		return fallback
	}
	for _, p := range claim.Parts() {
		if l := p.Queue(); l.Holding() > 0 || l.Delayed() || p.Ahead() > 0 {
			return l.Name
		}
	}
	return fallback
}

// LastTick returns a job's last claimed tick (scheduled run) as this replica has applied it, or the zero JobInfo.
func (ls *State) LastTick(_ context.Context, job string) (info locktype.JobInfo) {
	ls.GroupOf(job).Machine.View(func(state lockfsm.View) {
		if j := state.Job(job); j != nil {
			info = machine.JobInfo(j, ls.ClaimsFrom)
		}
	})
	return info
}

// FreeResources frees the backend's resources when the node stops: it closes the logs.
func (ls *State) FreeResources() error { return ls.logs.Close() }
