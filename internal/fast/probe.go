package fast

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/engine/memlog"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockservice"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// Only tests use this file. It is not a test file, because the tests in nodetest are another package.

// ProbeOpenSlotClient does what a call does that has found no client of a slot.
func ProbeOpenSlotClient(t *Tier, slot int) { <-t.startOpen(slot).done }

// ProbeBreakSlotLink closes the present link of a node to a slot.
func ProbeBreakSlotLink(t *Tier, slot int) { t.slotClients[slot].Load().Current().Close() }

// ProbeAcquireSlot does what a replica does when a client asks it for a slot that has no owner.
func ProbeAcquireSlot(t *ReplicaTier, slot int) error {
	_, err := t.ensureOwned(slot, (*ownedSlot).acquireVacant)
	return err
}

// ProbeRankedReplicas returns the order in which a replica asks others to own a slot, if none is slow or a newcomer.
func ProbeRankedReplicas(t *ReplicaTier) []uint64 { return t.rankedReplicas() }

// A SlotProbe is a slot that a replica owns, or tries to.
type SlotProbe struct{ o *ownedSlot }

// Settled waits until it is known whether the replica owns the slot, and returns why it does not.
func (s SlotProbe) Settled() error {
	<-s.o.acquireDone
	return s.o.acquireErr
}

// Hold is the strict lock of the slot; nil if it was never granted.
func (s SlotProbe) Hold() *session.Hold { return s.o.ownership }

// Log is the log of the slot's table.
func (s SlotProbe) Log() *memlog.Log { return s.o.log }

// View calls f with the slot's table.
func (s SlotProbe) View(f func(lockfsm.View)) { s.o.table.Groups[0].Machine.View(f) }

// Pause pauses the slot until Resume. A handover waits for that before it sends the table.
func (s SlotProbe) Pause(ctx context.Context) bool { return s.o.pause(ctx) }

// Resume undoes Pause.
func (s SlotProbe) Resume() { s.o.resume() }

// HandOver gives the slot with its table to another replica.
func (s SlotProbe) HandOver(ctx context.Context, to uint64) error {
	return s.o.handOver(ctx, to, protocol.FrameHandover)
}

// SendTable is a step of HandOver: it sends the name of the table and its snapshot, but not the frame that ends them.
func (s SlotProbe) SendTable(to link.Stream) error {
	if err := to.Send([]byte(s.o.table.Cluster)); err != nil {
		return err
	}
	return s.o.table.Groups[0].Machine.Snapshot()(link.Writer{Stream: to}, nil)
}

// TransferLock is a step of HandOver: it hands the strict lock over without checking that the target is queued.
func (s SlotProbe) TransferLock(ctx context.Context, target sessions.ID) error {
	return s.o.ownership.HandOverUnchecked(ctx, target)
}

// DropSpareTokens lowers the ceiling of the slot's tokens to what the next entry needs.
func (s SlotProbe) DropSpareTokens() {
	fsm := s.o.table.Groups[0].Machine
	fsm.Update(func() { s.o.tokens.ceiling = s.o.tokens.requiredCeiling(fsm.ViewLocked()) })
}

// OpenServiceSession does what a call does when the slot does not know its lock-service session.
func (s SlotProbe) OpenServiceSession(ctx context.Context, q *protocol.ServiceQuery) error {
	return lockservice.ProbeOpenInSlot(ctx, s.o.service, q)
}

// ProbeSlotAt returns a slot of a replica, which must own it or try to.
func ProbeSlotAt(t *ReplicaTier, slot int) SlotProbe {
	t.mu.Lock()
	defer t.mu.Unlock()
	return SlotProbe{t.owned[slot]}
}
