package session

import (
	"errors"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// errNoAnswer is why a call failed whose ctx ended before its answer came, where nothing
// speaks against the cluster: it was not given the time.
var errNoAnswer = errors.New("quorumlock: no answer yet")

// noAnswer is the error of a call whose ctx ended before all of some groups had answered it.
// It matches ErrNoQuorum only if one of them is silent. Env.Mu is not held.
func noAnswer(ctxErr error, groups []*Group) error {
	for _, g := range groups {
		if g.silent() {
			return errs.WithContext(g.holder.backend.NoQuorum(), ctxErr)
		}
	}
	return errs.WithContext(errNoAnswer, ctxErr)
}

// NoAnswer is the error of a call to all groups whose ctx ended first.
func (hr *Manager) NoAnswer(ctxErr error) error { return noAnswer(ctxErr, hr.groups) }

// NoAnswer is the error of a call to this group whose ctx ended first.
func (g *Group) NoAnswer(ctxErr error) error { return noAnswer(ctxErr, []*Group{g}) }

// silent reports whether the group does not answer, as far as this replica can tell: it
// hears no majority, or what it sent has had no effect for an election timeout. In that
// time a majority that is there elects a leader and answers.
func (g *Group) silent() bool {
	if !g.holder.backend.InContact(g.Index) {
		return true
	}
	hr := g.holder
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	if !proc.IsClosed(g.booted) {
		return hr.Age() >= hr.ElectionTimeout
	}
	for _, b := range g.proposer.sent {
		if hr.Age()-b.made >= hr.ElectionTimeout {
			return true
		}
	}
	return false
}

// HearsLeaders reports whether each group has a leader that hears a majority, as far as this process can tell.
func (hr *Manager) HearsLeaders() bool {
	return !slices.ContainsFunc(hr.groups, func(g *Group) bool { return !hr.backend.InContact(g.Index) })
}

// Silence is for how long a group has had no leader, or none that hears a majority, as far as anyone has looked.
func (hr *Manager) Silence() time.Duration {
	now := hr.Age()
	if hr.HearsLeaders() {
		hr.heard.Store(int64(now))
	}
	return now - time.Duration(hr.heard.Load())
}

// LastOutage is ErrNoQuorum with who is missing, as far as it is known already.
func (hr *Manager) LastOutage() error {
	if outage := hr.outage.Load(); outage != nil {
		return outage
	}
	return errs.ErrNoQuorum
}

// SetOutage notes who is missing, or nil for nobody, and returns what was noted before.
func (hr *Manager) SetOutage(outage *locktype.NoQuorumError) (before *locktype.NoQuorumError) {
	return hr.outage.Swap(outage)
}

// Outage returns the summary of what SetOutage has noted, or "".
func (hr *Manager) Outage() string {
	if outage := hr.outage.Load(); outage != nil {
		return outage.Health.Summary
	}
	return ""
}
