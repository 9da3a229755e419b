package local

import (
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// This file shortens the time for which a slot of the fast tier has no owner. Everything that an owner has promised its
// clients counts from a renewal that it sent, or from before it got the slot. So its lease and the slot's lock delay may
// both run from those moments. The argument is in docs/design/fast-tier.md, "A lost owner".

// A slotGrant records who was last granted the lock of a slot, and when this replica learned of it.
type slotGrant struct {
	owner sessions.ID // zero once it has been lost
	at    time.Time
}

// levelForSlots is the feature level that introduced the fast tier. In the entries of a stored log below it, the name of
// a slot's lock is an application's.
const levelForSlots = 8

// recordGrantLocked remembers the grant if name is the lock of a slot. The caller must hold the state machine's lock and
// g.local.Mu.
func (g *Group) recordGrantLocked(name string, to sessions.ID) {
	if !strings.HasPrefix(name, shard.OwnershipLockPrefix) || g.Machine.ViewLocked().FeatureLevel() < levelForSlots {
		return
	}
	for slot := range shard.Slots {
		if name == shard.SlotName(slot) {
			g.slotGrants[slot] = slotGrant{owner: to, at: g.local.Clock.Now()}
		}
	}
}

// reloadSlotGrantsLocked reads the owners from a snapshot, which may hide a handover that has only just happened.
func (g *Group) reloadSlotGrantsLocked(state lockfsm.View) {
	clear(g.slotGrants[:])
	for slot := range shard.Slots {
		if q := state.Queue(shard.SlotName(slot)); q != nil {
			for holder := range q.Holders() {
				g.recordGrantLocked(q.Name, holder.Session)
			}
		}
	}
}

// timerStartLocked returns the moment from which a timer that has just started counts. That is now, except for the lock
// delay of a slot. The caller must hold the state machine's lock and g.local.Mu.
func (g *Group) timerStartLocked(id lockfsm.TimerID) time.Time {
	name := g.Machine.ViewLocked().DelayedName(id)
	if !strings.HasPrefix(name, shard.OwnershipLockPrefix) {
		return g.local.Clock.Now()
	}
	for slot, grant := range g.slotGrants {
		if name != shard.SlotName(slot) {
			continue
		}
		g.slotGrants[slot].owner = sessions.ID{}
		if start, known := g.leaseStartLocked(grant); known {
			return start
		}
	}
	return g.local.Clock.Now()
}

// leaseStartLocked returns the latest moment from which a lease of a slot's owner, or of an earlier one, can count.
func (g *Group) leaseStartLocked(grant slotGrant) (start time.Time, known bool) {
	renewed, known := g.leaseMonitor.RenewedAt(grant.owner.Replica, grant.owner.Epoch)
	if !known || grant.owner.IsZero() {
		return time.Time{}, false
	}
	if renewed.After(grant.at) {
		return renewed, true
	}
	return grant.at, true
}

// SlotGrantedAt returns when this replica last learned of a new owner of a slot, or the zero time.
func (g *Group) SlotGrantedAt(slot int) time.Time {
	g.local.Mu.Lock()
	defer g.local.Mu.Unlock()
	return g.slotGrants[slot].at
}

// SlotOwnerIsGone reports whether this replica's copy of the log shows that a slot's owner was lost, or shows no
// renewal of it for the given time.
func (g *Group) SlotOwnerIsGone(slot int, silence time.Duration) bool {
	g.local.Mu.Lock()
	defer g.local.Mu.Unlock()
	grant := g.slotGrants[slot]
	start, known := g.leaseStartLocked(grant)
	return grant.owner.IsZero() || known && g.local.Clock.Since(start) >= silence
}

// appendExpiredOwnersLocked appends an expiry for each slot owner whose last renewal was applied a lease ago. Unlike
// sessions.Monitor, it grants no further lease after an election or a stall, since such an owner has given its slots up
// by its own clock. The caller must hold the state machine's lock and g.local.Mu.
func (g *Group) appendExpiredOwnersLocked(due []sessions.Expiry, registry *sessions.Registry, now time.Time) []sessions.Expiry {
	for _, grant := range g.slotGrants {
		id := grant.owner
		s := registry.Session(id)
		if s == nil || slices.ContainsFunc(due, func(e sessions.Expiry) bool { return e.Replica == id.Replica && e.TTL >= s.TTL }) {
			continue
		}
		if renewed, known := g.leaseMonitor.RenewedAt(id.Replica, id.Epoch); known && now.Sub(renewed) >= sessions.Lease(s.TTL) {
			due = append(due, sessions.Expiry{Replica: id.Replica, Epoch: id.Epoch, Renewal: registry.Process(id.Replica, id.Epoch).Renewal, TTL: s.TTL})
		}
	}
	return due
}
