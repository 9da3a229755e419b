package quorumlock

import (
	"context"
	"fmt"
	"slices"
)

// A set is a hold on names of several groups: it has a hold in each of them, which has
// it as its whole. It is held while all of them are. It has no token of its own: those of
// different groups are counted apart, so the largest of them would be too large for the
// other names, and a store that had seen it would refuse their next holders.

// split divides a request among the groups that its names belong to, in the order of
// the groups.
func (n *holder) split(r request) (byGroup []request) {
	names := make([][]string, len(n.groups))
	for _, name := range r.names {
		g := n.groupOf(name)
		names[g.index] = append(names[g.index], name)
	}
	for _, some := range names {
		switch len(some) {
		case 0:
		case 1:
			byGroup = append(byGroup, request{name: some[0], options: r.options})
		default:
			byGroup = append(byGroup, request{name: some[0], names: some, options: r.options})
		}
	}
	return byGroup
}

// acquireSet takes what is asked for of one group after the other. Everyone takes them
// in the same order, so two callers do not wait for each other; what is had already is
// held while it waits for the rest. If something of it is lost meanwhile, or the rest
// cannot be had, all is given back.
func (s *Session) acquireSet(ctx context.Context, r request, byGroup []request, wait bool) (_ *Hold, queued bool, err error) {
	var parts []*Hold
	inner := ctx // ends when a part is lost, too
	for _, some := range byGroup {
		h, stood, err := s.acquireIn(inner, some, wait)
		queued = queued || stood
		if err != nil {
			return nil, queued, s.giveUp(ctx, r, parts, err)
		}
		parts = append(parts, h)
		var cancel context.CancelFunc
		inner, cancel = h.Context(inner)
		defer cancel()
	}
	h, err := s.join(r, parts)
	if err != nil {
		return nil, queued, s.giveUp(ctx, r, parts, err)
	}
	return h, queued, nil
}

// giveUp gives back what was had of a set, and returns why the set could not be had.
// What a caller waited for that was lost meanwhile comes before what that led to.
func (s *Session) giveUp(ctx context.Context, r request, parts []*Hold, why error) error {
	n := s.n
	for _, p := range parts {
		if err := p.Err(); err != nil {
			why = fmt.Errorf("acquire %s: %w", r.what(), err)
			break
		}
	}
	n.mu.Lock()
	for _, p := range parts {
		_ = p.releaseLocked()
		p.session.g.proposer.owe() // ctx may have ended
	}
	n.mu.Unlock()
	for _, p := range parts {
		if ctx.Err() == nil {
			_ = p.Release(ctx)
		}
	}
	return why
}

// join makes one hold of those in several groups, or returns which one was lost.
func (s *Session) join(r request, parts []*Hold) (*Hold, error) {
	n := s.n
	n.mu.Lock()
	defer n.mu.Unlock()
	m := newHoldMore(r)
	m.missing, m.parts = 0, parts
	h := &Hold{claim{session: parts[0].session, name: r.name}}
	h.to(claimGranted)
	for _, p := range parts {
		if p.over() != nil {
			return nil, fmt.Errorf("acquire %s: %w", r.what(), p.over())
		}
		own := p.moreLocked()
		own.whole = &h.claim
		if own.until != 0 && (m.until == 0 || own.until < m.until) {
			m.until = own.until // of several MaxHolds, the first to end ends the set
		}
		for i, name := range own.names {
			at, _ := slices.BinarySearch(m.names, name)
			m.tokens[at] = own.tokens[i]
		}
	}
	h.more.Store(m)
	return h, nil
}
