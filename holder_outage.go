package quorumlock

import (
	"errors"
	"slices"
	"time"
)

// errNoAnswer is why a call failed whose ctx ended before its answer came, where nothing
// speaks against the cluster: it was not given the time.
var errNoAnswer = errors.New("quorumlock: no answer yet")

// noAnswer is the error of a call whose ctx ended before all of some groups had answered it.
// It matches ErrNoQuorum only if one of them is silent. n.mu is not held.
func noAnswer(ctxErr error, groups []*group) error {
	for _, g := range groups {
		if g.silent() {
			return withCtx(g.n.backend.NoQuorum(), ctxErr)
		}
	}
	return withCtx(errNoAnswer, ctxErr)
}

// noAnswer is the error of a call to all groups whose ctx ended first.
func (n *holder) noAnswer(ctxErr error) error { return noAnswer(ctxErr, n.groups) }

// noAnswer is the error of a call to this group whose ctx ended first.
func (g *group) noAnswer(ctxErr error) error { return noAnswer(ctxErr, []*group{g}) }

// silent reports whether the group does not answer, as far as this replica can tell: it
// hears no majority, or what it sent has had no effect for an election timeout. In that
// time a majority that is there elects a leader and answers.
func (g *group) silent() bool {
	if !g.n.backend.Hears(g.index) {
		return true
	}
	n := g.n
	n.mu.Lock()
	defer n.mu.Unlock()
	if !isClosed(g.booted) {
		return n.age() >= n.ElectionTimeout
	}
	for _, b := range g.proposer.sent {
		if n.age()-b.made >= n.ElectionTimeout {
			return true
		}
	}
	return false
}

// hearsLeaders reports whether each group has a leader that hears a majority, as far as this process can tell.
func (n *holder) hearsLeaders() bool {
	return !slices.ContainsFunc(n.groups, func(g *group) bool { return !n.backend.Hears(g.index) })
}

// silence is for how long a group has had no leader, or none that hears a majority, as far as anyone has looked.
func (n *holder) silence() time.Duration {
	now := n.age()
	if n.hearsLeaders() {
		n.heard.Store(int64(now))
	}
	return now - time.Duration(n.heard.Load())
}

// lastOutage is ErrNoQuorum with who is missing, as far as it is known already.
func (n *holder) lastOutage() error {
	if parent := n.cfg.parent; parent != nil && parent.outage.Load() != nil { // a slot has no owner without a majority
		n = parent
	}
	if outage := n.outage.Load(); outage != nil {
		return outage
	}
	return ErrNoQuorum
}

// setOutage notes who is missing, or nil for nobody, and returns what was noted before.
func (n *holder) setOutage(outage *NoQuorumError) (before *NoQuorumError) {
	return n.outage.Swap(outage)
}

// missing returns the summary of what setOutage has noted, or "".
func (n *holder) missing() string {
	if outage := n.outage.Load(); outage != nil {
		return outage.Health.Summary
	}
	return ""
}
