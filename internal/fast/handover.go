package fast

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// declineFrame is how a replica that is shutting down rejects a handover offer. Earlier releases parse it as a
// malformed session ID, and so also move on to the next target.
var declineFrame = []byte("shutting down")

// confirmFrame is the frame by which the owner confirms a handover. It reuses an offer's type byte.
var confirmFrame = []byte{protocol.FrameHandover}

var (
	errTargetShuttingDown = errors.New("the replica is shutting down too")
	errUnconfirmed        = errors.New("the slot was given up, but its new owner got no confirmation")
	errUnreachable        = errors.New("the replica cannot be reached")
)

// handOver transfers the slot and its lock table to another replica, the target. Owning a slot means holding its lock
// in the strict (Raft-replicated) tier.
//
//   - The owner sends an offer, and the target queues for the slot's strict lock.
//   - The owner waits until its callers have leases that outlast a pause.
//   - The owner pauses the slot and sends the table.
//   - The owner hands the strict lock over to the target, and then sends a confirmation.
//
// If the handover fails before the target could have the lock, this replica resumes serving the slot. offerType is
// protocol.FrameHandover or protocol.FrameConsolidate.
func (o *ownedSlot) handOver(ctx context.Context, to uint64, offerType byte) error {
	replica := o.tier.replica
	start := replica.Uptime()
	stopRenewing := o.keepLeaseFull()
	defer stopRenewing()
	// A short timeout leaves time to try another target. Slack(n) is 0 unless the process is starved of CPU. It is then
	// the time that n goroutine wakeups take.
	connectCtx, cancelConnect := replica.Clock.WithTimeout(ctx, replica.ElectionTimeout/2+replica.Scheduling.Slack(connectWakeups))
	s, err := replica.Connect(connectCtx, to)
	cancelConnect()
	if err != nil {
		return fmt.Errorf("%w: %w", errUnreachable, err)
	}
	defer s.Close()
	target, err := o.offer(ctx, s, offerType)
	if err != nil {
		return err
	}
	o.awaitRenewals(ctx, start)
	if err := o.checkQuorum(ctx); err != nil { // without a quorum, the lock cannot be handed over
		return err
	}
	quorumSeenAt := replica.Uptime()
	stopRenewing()
	if !o.pause(ctx) {
		return cmp.Or(o.ownership.Err(), ctx.Err())
	}
	defer o.resume()
	if err := o.sendTable(ctx, s, quorumSeenAt); err != nil {
		return err
	}
	if !o.isWaiter(target) {
		return errs.ErrNoWaiter
	}
	// This is the point of no return. If the target gets no confirmation, all locks in the slot are lost, so the
	// timeout lasts as long as any client can depend on the slot.
	transferCtx, cancel := replica.Clock.WithTimeout(replica.Ctx, o.ownership.Remaining()+replica.Scheduling.Slack(proposalWakeups))
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		if context.Cause(ctx) == session.ErrQuorumLost { // the locks are lost with the quorum anyway
			cancel()
		}
	})()
	defer context.AfterFunc(transferCtx, s.Close)()
	if err = o.ownership.HandOverUnchecked(transferCtx, target); err == nil { // isWaiter has checked that the target is queued
		err = s.Send(confirmFrame)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errUnconfirmed, err)
	}
	_, _ = s.Receive() // keep the stream open until the target has read the confirmation
	return nil
}

// offer offers the slot to the target, and returns the target's session once that is queued for the slot's lock. This
// takes up to ten round trips, during which the slot is still served.
func (o *ownedSlot) offer(ctx context.Context, s link.Stream, offerType byte) (target sessions.ID, err error) {
	replica := o.tier.replica
	ctx, cancel := replica.Clock.WithTimeout(ctx, 2*replica.ElectionTimeout+replica.Scheduling.Slack(handoverWakeups))
	defer cancel()
	defer context.AfterFunc(ctx, s.Close)()
	if err := s.Send(binary.AppendUvarint([]byte{offerType, byte(o.slot)}, uint64(o.lockDelay))); err != nil {
		return target, err
	}
	frame, err := s.Receive()
	switch {
	case err != nil:
		return target, err
	case bytes.Equal(frame, declineFrame):
		return target, errTargetShuttingDown
	}
	for err = json.Unmarshal(frame, &target); err == nil && !o.isWaiter(target); err = cmp.Or(ctx.Err(), replica.Ctx.Err()) {
		replica.Sleep(time.Millisecond, ctx.Done())
	}
	return target, err
}

// sendTable sends the table of the paused slot. It then checks again that the strict tier has a quorum, unless the uptime
// quorumSeenAt was only a moment ago: the check prolongs the pause by two round trips. It gives up after an election
// timeout without progress, so that the slot resumes before its clients' leases run out. If it returns nil, the stream
// is still open.
func (o *ownedSlot) sendTable(ctx context.Context, s link.Stream, quorumSeenAt time.Duration) error {
	replica := o.tier.replica
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := replica.ElectionTimeout + replica.Scheduling.Slack(handoverWakeups)
	stream := watchdogStream{Stream: s, timeout: timeout, stallTimer: replica.Clock.AfterFunc(timeout, cancel)}
	defer stream.stallTimer.Stop()
	cancelClose := context.AfterFunc(ctx, s.Close)
	// A lock table runs as a one-group cluster of its own. Its cluster name identifies the table to the slot's clients.
	tableName := o.table.Cluster
	if err := stream.Send([]byte(tableName)); err != nil {
		return err
	}
	writeSnapshot := o.table.Groups[0].Machine.Snapshot()
	if err := writeSnapshot(link.Writer{Stream: stream}, ctx.Done()); err != nil {
		return err
	}
	if err := stream.Send(nil); err != nil { // an empty frame ends the table
		return err
	}
	if replica.Uptime()-quorumSeenAt > replica.ElectionTimeout/100 {
		if err := o.checkQuorum(ctx); err != nil {
			return err
		}
	}
	if !cancelClose() {
		return ctx.Err()
	}
	return nil
}

// A watchdogStream resets a stall timer after each frame that it sends.
type watchdogStream struct {
	link.Stream
	stallTimer *clock.Timer
	timeout    time.Duration
}

func (s watchdogStream) Send(frame []byte) error {
	defer s.stallTimer.Reset(s.timeout)
	return s.Stream.Send(frame)
}

// isWaiter reports whether a session is queued for the slot's lock.
func (o *ownedSlot) isWaiter(target sessions.ID) (found bool) {
	o.strictGroup().Machine.View(func(state lockfsm.View) {
		if l := state.Queue(shard.SlotName(o.slot)); l != nil {
			for c := range l.Waiters() {
				found = found || c.Session == target
			}
		}
	})
	return found
}

// acceptHandover is the target's side of handOver: it takes over the slot and its table. lockDelay is the current
// owner's lock delay: how long the slot's lock stays unavailable if its holder is lost. The new owner's delay is at
// least as long.
func (o *ownedSlot) acceptHandover(s link.Stream, lockDelay time.Duration) error {
	replica := o.tier.replica
	ctx, cancel := replica.Clock.WithTimeout(replica.Ctx, limits.MinTTLElectionTimeouts*replica.ElectionTimeout) // the shortest session TTL
	defer cancel()
	defer context.AfterFunc(ctx, s.Close)()
	// The slot's names may have been strict locks before the cluster had a fast tier. New tokens must exceed theirs.
	if err := o.tier.legacyStrictLocks.prepareHandover(ctx, o.slot); err != nil {
		return err
	}
	o.lockDelay = lockDelay
	request, err := o.prepareAcquire(ctx)
	if err != nil {
		return err
	}
	// Abort the wait only by ending the session, never by canceling the acquire. A cancellation that raced with the
	// handover would free the slot with no lock delay, and another replica would start an empty table.
	defer context.AfterFunc(ctx, func() { o.session.End(errs.ErrSessionClosed) })()
	granted := make(chan error, 1)
	go func() {
		var err error
		o.ownership, _, err = o.session.AcquireInGroup(context.Background(), request, true /* wait */)
		granted <- err
	}()
	unconfirmed, stopWatching := context.WithCancel(ctx)
	o.tier.cancelWhen(unconfirmed, cancel, func() bool { return o.waitsBehindLostOwner(lockDelay) })
	target, _ := json.Marshal(o.session.ID())
	tableName, snapshot, err := receiveTable(s, target)
	stopWatching()  // a confirmation is more recent than this replica's copy of the log
	if err != nil { // leave the queue now: a grant without the table would have to be abandoned, at the cost of a lock delay
		cancel()
		<-granted
		return err
	}
	if err := <-granted; err != nil {
		return err
	}
	return o.open(ctx, tableName, snapshot)
}

// waitsBehindLostOwner reports whether the target still waits for the slot although the owner's local lease has ended.
// That is before the end of the lock delay, at which the target would be granted the slot without a confirmation.
func (o *ownedSlot) waitsBehindLostOwner(lockDelay time.Duration) bool {
	// A copy of the log that shows the target waiting also shows the owner's grant.
	return o.isWaiter(o.session.ID()) && o.strictGroup().SlotOwnerIsGone(o.slot, session.DiscountDrift(lockDelay))
}

// receiveTable sends the target's session ID and receives the table. It succeeds only after the previous owner has
// confirmed the handover, because only that replica knows that there was no other owner in between.
func receiveTable(s link.Stream, target []byte) (tableName string, snapshot *bytes.Buffer, err error) {
	if err := s.Send(target); err != nil {
		return "", nil, err
	}
	name, err := s.Receive()
	snapshot = new(bytes.Buffer)
	for err == nil {
		var frame []byte
		if frame, err = s.Receive(); len(frame) == 0 {
			break
		}
		snapshot.Write(frame)
	}
	if err == nil {
		var frame []byte
		if frame, err = s.Receive(); err == nil && !bytes.Equal(frame, confirmFrame) {
			err = errNotOwner
		}
	}
	return string(name), snapshot, err
}
