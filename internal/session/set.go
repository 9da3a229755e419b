package session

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
func (hr *Manager) split(r AcquireArgs) (byGroup []AcquireArgs) {
	names := make([][]string, len(hr.groups))
	for _, name := range r.Names {
		g := hr.GroupOf(name)
		names[g.Index] = append(names[g.Index], name)
	}
	for _, some := range names {
		switch len(some) {
		case 0:
		case 1:
			byGroup = append(byGroup, AcquireArgs{Name: some[0], Options: r.Options})
		default:
			byGroup = append(byGroup, AcquireArgs{Name: some[0], Names: some, Options: r.Options})
		}
	}
	return byGroup
}

// acquireSet takes what is asked for of one group after the other. Everyone takes them
// in the same order, so two callers do not wait for each other; what is had already is
// held while it waits for the rest. If something of it is lost meanwhile, or the rest
// cannot be had, all is given back.
func (s *Session) acquireSet(ctx context.Context, r AcquireArgs, byGroup []AcquireArgs, wait bool) (_ *Hold, queued bool, err error) {
	var parts []*Hold
	inner := ctx // ends when a part is lost, too
	for _, some := range byGroup {
		h, stood, err := s.AcquireIn(inner, some, wait)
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
func (s *Session) giveUp(ctx context.Context, r AcquireArgs, parts []*Hold, why error) error {
	hr := s.holder
	for _, p := range parts {
		if err := p.Err(); err != nil {
			why = fmt.Errorf("acquire %s: %w", r.Quoted(), err)
			break
		}
	}
	hr.Mu.Lock()
	for _, p := range parts {
		_ = p.releaseLocked()
		p.session.g.proposer.owe() // ctx may have ended
	}
	hr.Mu.Unlock()
	for _, p := range parts {
		if ctx.Err() == nil {
			_ = p.Release(ctx)
		}
	}
	return why
}

// join makes one hold of those in several groups, or returns which one was lost.
func (s *Session) join(r AcquireArgs, parts []*Hold) (*Hold, error) {
	hr := s.holder
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	m := newHoldMore(r)
	m.missing, m.parts = 0, parts
	h := &Hold{claim{session: parts[0].session, name: r.Name}}
	h.to(claimGranted)
	for _, p := range parts {
		if p.over() != nil {
			return nil, fmt.Errorf("acquire %s: %w", r.Quoted(), p.over())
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
