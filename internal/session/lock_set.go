package session

import (
	"context"
	"fmt"
	"slices"
)

// A lock set is the result of acquiring several locks whose names belong to different Raft groups. The locks of each
// group are acquired as a separate Hold, called a part. The set is a Hold too, and is held while all of its parts are.
// A set has no fencing token of its own. Groups count tokens independently. If the set used the largest token of its
// parts, that token would be ahead of the other groups' counters, and a store that had seen it would reject the next
// holders of their names.

// splitByGroup splits the arguments of an acquire by the groups of its names, in group order.
func (m *Manager) splitByGroup(r AcquireArgs) (byGroup []AcquireArgs) {
	names := make([][]string, len(m.groups))
	for _, name := range r.Names {
		g := m.GroupOf(name)
		names[g.Index] = append(names[g.Index], name)
	}
	for _, subset := range names {
		switch len(subset) {
		case 0:
		case 1:
			byGroup = append(byGroup, AcquireArgs{Name: subset[0], Options: r.Options})
		default:
			byGroup = append(byGroup, AcquireArgs{Name: subset[0], Names: subset, Options: r.Options})
		}
	}
	return byGroup
}

// acquireSet acquires the parts of a lock set one group at a time, and holds the earlier parts while it waits for the
// later ones. All callers use the same order, so they cannot deadlock. If a part is lost meanwhile or cannot be
// acquired, all parts are released. queued reports whether any part waited in a lock's queue.
func (s *Session) acquireSet(ctx context.Context, r AcquireArgs, byGroup []AcquireArgs, wait bool) (_ *Hold, queued bool, err error) {
	var parts []*Hold
	inner := ctx // also canceled when a part is lost
	for _, subset := range byGroup {
		h, partQueued, err := s.AcquireInGroup(inner, subset, wait)
		queued = queued || partQueued
		if err != nil {
			return nil, queued, s.rollBackSet(ctx, r, parts, err)
		}
		parts = append(parts, h)
		var cancel context.CancelFunc
		inner, cancel = h.Context(inner)
		defer cancel()
	}
	h, err := s.joinSet(r, parts)
	if err != nil {
		return nil, queued, s.rollBackSet(ctx, r, parts, err)
	}
	return h, queued, nil
}

// rollBackSet releases the parts acquired so far and returns the error for the caller. The loss of a part takes
// precedence over the error that it caused.
func (s *Session) rollBackSet(ctx context.Context, r AcquireArgs, parts []*Hold, cause error) error {
	m := s.manager
	for _, p := range parts {
		if err := p.Err(); err != nil {
			cause = fmt.Errorf("acquire %s: %w", r.QuotedNames(), err)
			break
		}
	}
	m.Mu.Lock()
	for _, p := range parts {
		_ = p.releaseLocked()
		// If ctx has ended, the loop below does not wait for the release. Make later reads in this process wait for it
		// instead: a read first waits until the queued commands up to the flush target are applied.
		p.session.group.proposer.raiseFlushTarget()
	}
	m.Mu.Unlock()
	for _, p := range parts {
		if ctx.Err() == nil {
			_ = p.Release(ctx)
		}
	}
	return cause
}

// joinSet combines the parts into one hold. It returns an error if a part has been lost.
func (s *Session) joinSet(r AcquireArgs, parts []*Hold) (*Hold, error) {
	m := s.manager
	m.Mu.Lock()
	defer m.Mu.Unlock()
	d := newHoldDetails(r)
	d.numUngranted, d.parts = 0, parts
	h := &Hold{lockRequest{session: parts[0].session, name: r.Name}}
	h.setState(requestGranted)
	for _, p := range parts {
		if p.recordedEndErr() != nil {
			return nil, fmt.Errorf("acquire %s: %w", r.QuotedNames(), p.recordedEndErr())
		}
		pd := p.ensureDetailsLocked()
		pd.parentSet = &h.lockRequest
		if pd.maxHoldDeadline != 0 && (d.maxHoldDeadline == 0 || pd.maxHoldDeadline < d.maxHoldDeadline) {
			d.maxHoldDeadline = pd.maxHoldDeadline // the earliest MaxHold deadline ends the set
		}
		for i, name := range pd.names {
			at, _ := slices.BinarySearch(d.names, name)
			d.tokens[at] = pd.tokens[i]
		}
	}
	h.details.Store(d)
	return h, nil
}
