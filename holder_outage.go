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
			return &ctxError{g.n.noQuorum(), ctxErr}
		}
	}
	return &ctxError{errNoAnswer, ctxErr}
}

func (g *group) noAnswer(ctxErr error) error { return noAnswer(ctxErr, []*group{g}) }

// silent reports whether the group does not answer, as far as this replica can tell: it
// hears no majority, or what it sent has had no effect for an election timeout. In that
// time a majority that is there elects a leader and answers.
func (g *group) silent() bool {
	if !g.engine.Hears() {
		return true
	}
	n := g.n
	n.mu.Lock()
	defer n.mu.Unlock()
	if !isClosed(g.booted) {
		return n.age() >= n.opts.ElectionTimeout
	}
	for _, b := range g.proposer.sent {
		if n.age()-b.made >= n.opts.ElectionTimeout {
			return true
		}
	}
	return false
}

// hearsLeaders reports whether each group has a leader that hears a majority, as far as this process can tell.
func (n *Node) hearsLeaders() bool {
	return !slices.ContainsFunc(n.groups, func(g *group) bool { return !g.engine.Hears() })
}

// silence is for how long a group has had no leader, or none that hears a majority, as far as anyone has looked.
func (n *Node) silence() time.Duration {
	now := n.age()
	if n.hearsLeaders() {
		n.heard.Store(int64(now))
	}
	return now - time.Duration(n.heard.Load())
}

// lastOutage is noQuorum as far as it is known already.
func (n *Node) lastOutage() error {
	if whole := n.opts.whole; whole != nil && whole.outage.Load() != nil { // a slot has no owner without a majority
		n = whole
	}
	if outage := n.outage.Load(); outage != nil {
		return outage
	}
	return ErrNoQuorum
}

// miss notes what a client is told of who is missing, or "".
func (n *Node) miss(missing string) {
	var outage *NoQuorumError
	if missing != "" {
		outage = &NoQuorumError{Health{Level: HealthNoMajority, Summary: missing}}
	}
	n.outage.Store(outage)
}
