package quorumlock

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/memlog"
	"github.com/quorumlock/quorumlock/sessions"
)

// This file shows the tests in other packages what the API hides. Nothing else calls it.

// probeOpenSlotClient does what a call does that has found no client of a slot.
func probeOpenSlotClient(t *fastTier, slot int) { <-t.open(slot).done }

// probeBreakSlotLink closes the present link of a node to a slot.
func probeBreakSlotLink(t *fastTier, slot int) { t.using[slot].Load().current().Close() }

// An slotProbe is a slot that a replica owns, or tries to.
type slotProbe struct{ o *ownedSlot }

// Settled waits until it is known whether the replica owns the slot, and returns why it does not.
func (s slotProbe) Settled() error {
	<-s.o.settled
	return s.o.err
}

// Hold is the strict lock of the slot; nil if it was never granted.
func (s slotProbe) Hold() *Hold { return s.o.hold }

// Log is the log of the slot's table.
func (s slotProbe) Log() *memlog.Log { return s.o.term.log }

// View calls f with the slot's table.
func (s slotProbe) View(f func(lockfsm.View)) { s.o.table.groups[0].fsm.view(f) }

// Stop stops the slot until GoOn. A hand-over waits for that before it sends the table.
func (s slotProbe) Stop(ctx context.Context) bool { return s.o.stop(ctx) }

// GoOn undoes Stop.
func (s slotProbe) GoOn() { s.o.goOn() }

// HandOver gives the slot with its table to another replica.
func (s slotProbe) HandOver(ctx context.Context, to uint64) error { return s.o.handOver(ctx, to) }

// SendTable is a step of HandOver: it sends the name of the table and its snapshot, but not the frame that ends them.
func (s slotProbe) SendTable(to link.Stream) error {
	if err := to.Send([]byte(s.o.table.Cluster)); err != nil {
		return err
	}
	return s.o.table.groups[0].fsm.Snapshot()(link.Writer{Stream: to}, nil)
}

// GiveTo is a step of HandOver: it hands the strict lock over without reading first whether the heir waits.
func (s slotProbe) GiveTo(ctx context.Context, heir sessions.ID) error {
	return s.o.hold.giveTo(ctx, heir)
}

// DropSpareTokens lowers the ceiling of the slot's tokens to what the next entry needs.
func (s slotProbe) DropSpareTokens() {
	fsm := s.o.table.groups[0].fsm
	fsm.change(func() { s.o.supply.ceiling = s.o.supply.needed(fsm.viewLocked()) })
}

// OpenHosted does what a call does that has found its hosted session unknown in the slot.
func (s slotProbe) OpenHosted(ctx context.Context, q *hostedQuestion) error {
	return probeOpenHosted(ctx, s.o.server, q)
}

// probeSlotAt returns a slot of a replica, which must own it or try to.
func probeSlotAt(t *slotOwner, slot int) slotProbe {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slotProbe{t.owned[slot]}
}
