package server

import (
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// An ownerAnnouncer tells clients when a slot has moved. A dormant client sends nothing, so it would otherwise keep its
// link to a dead owner. Replica.Mu guards it.
type ownerAnnouncer struct {
	scheduled bool
	last      [shard.Slots]uint64 // the latest owner of each slot, even if it is vacant now
}

// scheduleAnnouncementLocked calls announceOwners after a delay, since slots tend to move together.
func (r *Replica) scheduleAnnouncementLocked() {
	if r.owners.scheduled || r.ErrLocked() != nil {
		return
	}
	r.owners.scheduled = true
	r.Goroutines.Go(func() {
		if r.Sleep(r.ElectionTimeout / 10) {
			r.announceOwners()
		}
	})
}

func (r *Replica) announceOwners() {
	r.Mu.Lock()
	r.owners.scheduled = false
	r.Mu.Unlock()
	owners := make([]uint64, shard.Slots)
	for slot := range owners {
		owners[slot] = r.cfg.Slots.OwnerOf(slot)
	}
	r.cfg.Slots.OwnersChanged(owners)

	r.Mu.Lock()
	defer r.Mu.Unlock()
	moved := false
	for slot, owner := range owners {
		if last := &r.owners.last[slot]; owner != 0 {
			moved, *last = moved || *last != 0 && *last != owner, owner
		}
	}
	if !moved {
		return
	}
	frame := protocol.JSONFrame(protocol.FrameOwners, owners)
	for _, cc := range r.conns {
		cc.enqueueLocked(outboxItem{frame: frame})
	}
}
