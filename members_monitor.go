package quorumlock

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/peer"
)

// voters looks at the replicas with a vote. They count as lost if nothing was heard of them for as long as patience says, or for an
// election timeout if connections to them fail. n.mu is not held.
func (n *Node) voters() (all []ReplicaHealth) {
	if n.up != nil {
		return nil // a client does not know them
	}
	voters, now := n.groups[0].engine.Members(), n.clk.Now().Round(0)
	ids := slices.Sorted(maps.Keys(voters))
	contacts := n.host.LastContacts(ids)
	for _, id := range ids {
		c := contacts[id]
		r := ReplicaHealth{ID: id, Address: voters[id], Err: c.Err}
		if c.Ago >= 0 {
			r.LastContact = now.Add(-c.Ago)
			r.Reachable = c.Ago < n.opts.ElectionTimeout || c.Err == nil && c.Ago < n.patience()
		} else { // it may be slower to start
			r.Reachable = c.Err == nil || n.ready() && n.age() < n.patience()
		}
		all = append(all, r)
	}
	return all
}

// health is what Status says. n.mu is not held.
func (n *Node) health() Health {
	silence, now := n.silence(), n.clk.Now().Round(0)
	h := assess(n.voters(), n.ready(), silence >= n.patience() || n.quorumContext().Err() != nil, now.Add(-silence), now)
	switch err := n.err(); {
	case err != nil:
		h.Level, h.Summary = HealthFailed, err.Error()
	case n.up != nil && h.Level == HealthOK:
		h.Summary = fmt.Sprintf("locks through replica %d", n.up.behind())
	case n.up != nil:
		h.Summary = "no replica answers this client"
		if outage := n.outage.Load(); outage != nil {
			h.Summary = outage.Health.Summary
		}
	case h.Voters == 0:
		h.Summary = n.unadded()
	}
	return h
}

// unadded says what a replica waits for that knows no member by the log.
func (n *Node) unadded() string {
	text := fmt.Sprintf("waiting to be added: call AddReplica(ctx, %d, %q) on a member", n.opts.ReplicaID, n.opts.Address)
	down := n.host.Unreachable()
	for _, id := range slices.Sorted(maps.Keys(down)) {
		text += fmt.Sprintf("; replica %d: %s", id, peer.Printable(down[id].Error()))
	}
	return text
}

// noQuorum is ErrNoQuorum with who is missing. n.mu is not held.
func (n *Node) noQuorum() error {
	if n.up != nil || n.opts.slot != nil {
		return n.lastOutage()
	}
	now := n.clk.Now().Round(0)
	h := assess(n.voters(), true, true, now.Add(-n.silence()), now)
	if h.Voters == 0 {
		h.Summary = n.unadded()
	}
	return &NoQuorumError{h}
}

// noteOutage looks whether a leader answers, and tells the clients of this replica who is missing.
func (n *Node) noteOutage() {
	var outage *NoQuorumError
	if n.silence() >= n.patience()/2 { // at two looks in a row
		errors.As(n.noQuorum(), &outage)
	}
	before := n.outage.Swap(outage)
	if outage == nil && before == nil || outage != nil && before != nil &&
		slices.EqualFunc(outage.Health.Replicas, before.Health.Replicas, func(a, b ReplicaHealth) bool { return a.ID == b.ID && a.Reachable == b.Reachable }) {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.groups[0].tellLeaderLocked()
}

// tellWaiting logs, once for each, which replicas have met this one and are no members.
func (n *Node) tellWaiting(told map[uint64]bool) {
	members, met := n.groups[0].engine.Members(), n.host.Elections()
	maps.DeleteFunc(met, func(id uint64, _ time.Duration) bool {
		_, votes := members[id]
		return votes || told[id]
	})
	if len(met) == 0 {
		return
	}
	ctx, cancel := n.clk.WithTimeout(n.ctx, n.opts.ElectionTimeout)
	defer cancel()
	m, err := n.groups[0].engine.Membership(ctx)
	if err != nil {
		return // the next look finds them too
	}
	for id := range met {
		if told[id] = true; m.Member(id) == nil && !m.Removed[id] {
			n.log.Info("a replica waits to be added: call AddReplica", "replica", id, "address", n.host.Places()[id])
		}
	}
}

func (n *Node) warnNoMajority(h *Health) {
	text := "nothing can be locked"
	if n.up != nil {
		n.log.Warn(text, "health", h.String())
		return
	}
	if !n.ready() && h.Voters > 0 {
		text += ": start the other replicas; if their addresses changed, set Contacts"
	}
	n.log.Warn(text, "replica", n.opts.ReplicaID, "health", h.String())
}
