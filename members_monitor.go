package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/peer"
)

// A monitor judges the health of the cluster from one replica: who is reachable, and whether there is a quorum.
type monitor struct {
	*env
	local    *localState
	address  string // of this replica
	onOutage func() // is called when who is missing has changed
	quorum   quorumMonitor
	waiting  map[uint64]bool // replicas that tellWaiting has logged
}

// newMonitor returns the monitor of a replica at an address.
func newMonitor(ls *localState, address string) *monitor {
	n := &monitor{env: ls.env, local: ls, address: address, waiting: make(map[uint64]bool)}
	n.quorum.leaderless = make(chan struct{}, 1)
	n.quorum.ctx, n.quorum.lose = context.WithCancelCause(context.Background())
	return n
}

// start starts the loops. onOutage is called, with no lock held, when who is missing has changed.
func (n *monitor) start(onOutage func()) {
	n.onOutage = onOutage
	n.loops.Go(n.quorumLoop)
	n.loops.Go(func() { healthLoop(n.env, n) })
}

// addStatus fills in the health, the voters and the warnings about them.
func (n *monitor) addStatus(s *Status) {
	s.Health, s.Voters, s.Unreachable = n.health(), maps.Clone(n.local.groups[0].engine.Members()), n.local.host.Unreachable()
	for _, risk := range n.risks(s.Voters) {
		s.Warnings = append(s.Warnings, risk.what)
	}
}

// poll implements health.Source.
func (n *monitor) poll() Health {
	n.noteOutage()
	return n.health()
}

// available implements health.Source.
func (n *monitor) available() { n.tellWaiting(n.waiting) }

// voters looks at the replicas with a vote. They count as lost if nothing was heard of them for as long as patience says, or for an
// election timeout if connections to them fail. n.mu is not held.
func (n *monitor) voters() (all []ReplicaHealth) {
	voters, now := n.local.groups[0].engine.Members(), n.clk.Now().Round(0)
	ids := slices.Sorted(maps.Keys(voters))
	contacts := n.local.host.LastContacts(ids)
	for _, id := range ids {
		c := contacts[id]
		r := ReplicaHealth{ID: id, Address: voters[id], Err: c.Err}
		if c.Ago >= 0 {
			r.LastContact = now.Add(-c.Ago)
			r.Reachable = c.Ago < n.ElectionTimeout || c.Err == nil && c.Ago < n.patience()
		} else { // it may be slower to start
			r.Reachable = c.Err == nil || n.local.holder.ready() && n.age() < n.patience()
		}
		all = append(all, r)
	}
	return all
}

// health is what Status says. n.mu is not held.
func (n *monitor) health() Health {
	silence, now := n.local.holder.silence(), n.clk.Now().Round(0)
	h := assess(n.voters(), n.local.holder.ready(), silence >= n.patience() || n.quorumContext().Err() != nil, now.Add(-silence), now)
	switch err := n.err(); {
	case err != nil:
		h.Level, h.Summary = HealthFailed, err.Error()
	case h.Voters == 0:
		h.Summary = n.unadded()
	}
	return h
}

// unadded says what a replica waits for that knows no member by the log.
func (n *monitor) unadded() string {
	text := fmt.Sprintf("waiting to be added: call AddReplica(ctx, %d, %q) on a member", n.ReplicaID, n.address)
	down := n.local.host.Unreachable()
	for _, id := range slices.Sorted(maps.Keys(down)) {
		text += fmt.Sprintf("; replica %d: %s", id, peer.Printable(down[id].Error()))
	}
	return text
}

// noQuorum is ErrNoQuorum with who is missing. n.mu is not held.
func (n *monitor) noQuorum() error {
	now := n.clk.Now().Round(0)
	h := assess(n.voters(), true, true, now.Add(-n.local.holder.silence()), now)
	if h.Voters == 0 {
		h.Summary = n.unadded()
	}
	return &NoQuorumError{Health: h}
}

// noteOutage looks whether a leader answers, and tells the clients of this replica who is missing.
func (n *monitor) noteOutage() {
	var outage *NoQuorumError
	if n.local.holder.silence() >= n.patience()/2 { // at two looks in a row
		errors.As(n.noQuorum(), &outage)
	}
	before := n.local.holder.setOutage(outage)
	if outage == nil && before == nil || outage != nil && before != nil &&
		slices.EqualFunc(outage.Health.Replicas, before.Health.Replicas, func(a, b ReplicaHealth) bool { return a.ID == b.ID && a.Reachable == b.Reachable }) {
		return
	}
	n.onOutage()
}

// tellWaiting logs, once for each, which replicas have met this one and are no members.
func (n *monitor) tellWaiting(told map[uint64]bool) {
	members, met := n.local.groups[0].engine.Members(), n.local.host.Elections()
	maps.DeleteFunc(met, func(id uint64, _ time.Duration) bool {
		_, votes := members[id]
		return votes || told[id]
	})
	if len(met) == 0 {
		return
	}
	ctx, cancel := n.clk.WithTimeout(n.ctx, n.ElectionTimeout)
	defer cancel()
	m, err := n.local.groups[0].engine.Membership(ctx)
	if err != nil {
		return // the next look finds them too
	}
	for id := range met {
		if told[id] = true; m.Member(id) == nil && !m.Removed[id] {
			n.log.Info("a replica waits to be added: call AddReplica", "replica", id, "address", n.local.host.Places()[id])
		}
	}
}

// warnNoMajority implements health.Source.
func (n *monitor) warnNoMajority(h *Health) {
	text := "nothing can be locked"
	if !n.local.holder.ready() && h.Voters > 0 {
		text += ": start the other replicas; if their addresses changed, set Contacts"
	}
	n.log.Warn(text, "replica", n.ReplicaID, "health", h.String())
}
