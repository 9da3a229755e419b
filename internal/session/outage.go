package session

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// errNoResponse is the cause of a call whose ctx ended before the response arrived, although the cluster appears
// healthy.
var errNoResponse = errors.New("quorumlock: no answer yet")

// noResponseError returns the error for a call whose ctx ended before all the given groups responded. It matches
// ErrNoQuorum only if one of them is unresponsive. The caller must not hold Manager.Mu.
func noResponseError(ctxErr error, groups []*Group) error {
	for _, g := range groups {
		if g.unresponsive() {
			return errs.WithContext(g.manager.backend.NoQuorum(), ctxErr)
		}
	}
	return errs.WithContext(errNoResponse, ctxErr)
}

// NoResponseError returns the error for a call to all groups whose ctx ended before the response.
func (m *Manager) NoResponseError(ctxErr error) error { return noResponseError(ctxErr, m.groups) }

// NoResponseError returns the error for a call to this group whose ctx ended before the response.
func (g *Group) NoResponseError(ctxErr error) error { return noResponseError(ctxErr, []*Group{g}) }

// ResponseTimeout returns how long a request may be unanswered before that counts as an outage. A live quorum elects a leader
// and responds within an election timeout. Acquiring or handing over a slot takes over ten round trips, so a slot gets two
// election timeouts, unless attempts to reconnect to its owner have failed. The caller must not hold Manager.Mu.
func (m *Manager) ResponseTimeout() time.Duration {
	if m.strict != nil && m.strict.AllGroupsInContact() && m.outage.Load() == nil {
		return 2 * m.ElectionTimeout
	}
	return m.ElectionTimeout
}

// unresponsive reports whether the group appears to be down: there is no contact with a quorum, or a proposal has not
// been applied within ResponseTimeout.
func (g *Group) unresponsive() bool {
	if g.hasLostContact() {
		return true
	}
	m, timeout := g.manager, g.manager.ResponseTimeout()
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if !proc.IsClosed(g.registered) { // the pending proposal is this process's registration, sent at startup
		return m.Uptime() >= timeout
	}
	for _, b := range g.proposer.inFlight {
		if m.Uptime()-b.createdAt >= timeout {
			return true
		}
	}
	return false
}

// hasLostContact reports whether the group is out of contact with a quorum, for longer than a handover explains. A
// replica that retires transfers its leadership and closes its links, which is no outage. The caller must not hold
// Manager.Mu.
func (g *Group) hasLostContact() bool {
	m := g.manager
	if m.backend.InContact(g.Index) {
		return false
	}
	if g.mayBeHandingOver() {
		return false
	}
	return !m.backend.InContact(g.Index) // the handover may have ended since the first check
}

// mayBeHandingOver reports whether a recent change of the leader or the link explains a lack of contact.
func (g *Group) mayBeHandingOver() bool {
	m := g.manager
	if m.handoverTime == 0 || m.outage.Load() != nil {
		return false
	}
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if g.leader == 0 {
		return m.Uptime() < g.nextLeaderDue
	}
	return m.backend.ReconnectedSince(m.LeaseClock() - m.handoverTime)
}

// HasLostContact reports whether any group is out of contact with a quorum, for longer than a handover explains.
func (m *Manager) HasLostContact() bool {
	return slices.ContainsFunc(m.groups, (*Group).hasLostContact)
}

// AllGroupsInContact reports whether every group has a leader that is in contact with a quorum, as far as this process
// knows.
func (m *Manager) AllGroupsInContact() bool {
	return !slices.ContainsFunc(m.groups, func(g *Group) bool { return !m.backend.InContact(g.Index) })
}

// OutageError returns the ErrNoQuorum recorded by ExplainOutage or SetOutage, or else the plain ErrNoQuorum.
func (m *Manager) OutageError() error {
	if outage := cmp.Or(m.explanation.Load(), m.outage.Load()); outage != nil {
		return outage
	}
	return errs.ErrNoQuorum
}

// SetOutage records the current outage, or nil if there is none, and returns the previous value.
func (m *Manager) SetOutage(outage *locktype.NoQuorumError) (before *locktype.NoQuorumError) {
	return m.outage.Swap(outage)
}

// ExplainOutage records why an instance has no running cluster, or "" if it has one. That takes precedence over a
// replica's report of the outage, since it says what to do.
func (m *Manager) ExplainOutage(reason string) { m.explanation.Store(NewOutage(reason)) }

// NewOutage returns the outage that summary describes, or nil if summary is empty.
func NewOutage(summary string) *locktype.NoQuorumError {
	if summary == "" {
		return nil
	}
	return &locktype.NoQuorumError{Health: locktype.Health{Level: locktype.HealthNoMajority, Summary: summary}}
}

// OutageSummary returns the summary of the recorded outage, or "".
func (m *Manager) OutageSummary() string {
	if outage := m.outage.Load(); outage != nil {
		return outage.Health.Summary
	}
	return ""
}
