package fast

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// declined answers an offer to a replica that shuts down. Earlier releases take it for a malformed session id, and also move on.
var declined = []byte("shutting down")

var (
	errDeclined    = errors.New("the replica is shutting down too")
	errUnconfirmed = errors.New("the slot was given up, but its heir was not told")
	errUnreachable = errors.New("the replica cannot be reached")
)

// rebalance hands the slot to a replica that comes before this one in the order of the slot, if that ran at the last look already. One
// that was just started may be about to be stopped again. Slots are moved one at a time.
func (o *ownedSlot) rebalance() {
	t, ls, before := o.t, o.t.local, o.better
	ctx, cancel := ls.Clock.WithTimeout(ls.Ctx, ls.ElectionTimeout)
	defer cancel()
	if o.better = o.first(ctx); o.better.IsZero() || o.better != before || !t.moving.CompareAndSwap(false, true) {
		return
	}
	defer t.moving.Store(false)
	if err := o.handOver(ctx, o.better.Replica); err != nil {
		ls.Log.Info("slot of the fast tier not handed back", "slot", o.slot, "to", o.better.Replica, "err", err)
	}
}

// first returns the present incarnation of the first replica in the order of the slot that is alive and not slow, if that comes before
// this one.
func (o *ownedSlot) first(ctx context.Context) (p sessions.ID) {
	ls := o.t.local
	before := slices.DeleteFunc(o.t.order(o.slot), func(id uint64) bool {
		return CompareOwners(o.slot, id, ls.ReplicaID()) >= 0 || o.t.monitor.Delays.ShouldAvoid(id)
	})
	if len(before) == 0 { // as a rule
		return p
	}
	alive := ls.Host().Alive(ctx, before)
	if i := slices.IndexFunc(before, func(id uint64) bool { return alive[id] }); i >= 0 {
		ls.Groups[0].Machine.View(func(state lockfsm.View) { p = state.Registry().Present(before[i]) })
	}
	return p
}

// handOver gives the slot with its table to another replica. If that does not get so far that it could have the slot, this one goes on.
func (o *ownedSlot) handOver(ctx context.Context, to uint64) error {
	ls := o.t.local
	// If it does not answer, there is time for another one.
	some, done := ls.Clock.WithTimeout(ctx, ls.ElectionTimeout/2+ls.Scheduling.Slack(connectWaits))
	s, err := ls.Host().Connect(some, to)
	done()
	if err != nil {
		return fmt.Errorf("%w: %w", errUnreachable, err)
	}
	defer s.Close()
	heir, err := o.offer(ctx, s)
	if err != nil {
		return err
	}
	if !o.stop(ctx) {
		return cmp.Or(o.hold.Err(), ctx.Err())
	}
	defer o.goOn()
	if err := o.sendTable(ctx, s); err != nil {
		return err
	}
	if !o.awaits(heir) {
		return errs.ErrNoWaiter
	}
	// From here on there is no way back. If the next owner is not told, all is lost: so there is time for as long as anybody relies on
	// the slot.
	ctx, cancel := ls.Clock.WithTimeout(ls.Ctx, o.hold.Remaining()+ls.Scheduling.Slack(proposalWaits))
	defer cancel()
	defer context.AfterFunc(ctx, s.Close)()
	if err = o.hold.HandOverTo(ctx, heir); err == nil {
		err = s.Send([]byte{protocol.FrameOffer})
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errUnconfirmed, err)
	}
	_, _ = s.Receive() // until the heir has heard it
	return nil
}

// offer returns the session with which the other replica waits for the slot. That takes up to ten round trips, during which the
// slot is served.
func (o *ownedSlot) offer(ctx context.Context, s link.Stream) (heir sessions.ID, err error) {
	ls := o.t.local
	ctx, cancel := ls.Clock.WithTimeout(ctx, 2*ls.ElectionTimeout+ls.Scheduling.Slack(handOverWaits))
	defer cancel()
	defer context.AfterFunc(ctx, s.Close)()
	if err := s.Send(binary.AppendUvarint([]byte{protocol.FrameOffer, byte(o.slot)}, uint64(o.delay))); err != nil {
		return heir, err
	}
	frame, err := s.Receive()
	switch {
	case err != nil:
		return heir, err
	case bytes.Equal(frame, declined):
		return heir, errDeclined
	}
	for err = json.Unmarshal(frame, &heir); err == nil && !o.awaits(heir); err = cmp.Or(ctx.Err(), ls.Ctx.Err()) {
		ls.Sleep(time.Millisecond, ctx.Done())
	}
	return heir, err
}

// sendTable sends the table of the paused slot, and checks that the log answers. It gives up after an election timeout without
// progress, which the trust of the holders outlasts. The stream is still open if it returns nil.
func (o *ownedSlot) sendTable(ctx context.Context, s link.Stream) error {
	ls := o.t.local
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := ls.ElectionTimeout + ls.Scheduling.Slack(handOverWaits)
	watched := watchedStream{Stream: s, timeout: timeout, stalled: ls.Clock.AfterFunc(timeout, cancel)}
	defer watched.stalled.Stop()
	inTime := context.AfterFunc(ctx, s.Close)
	if err := watched.Send([]byte(o.table.Cluster)); err != nil {
		return err
	}
	if err := o.table.Groups[0].Machine.Snapshot()(link.Writer{Stream: watched}, ctx.Done()); err != nil {
		return err
	}
	if err := watched.Send(nil); err != nil {
		return err
	}
	if err := o.checkQuorum(ctx); err != nil { // nobody could hand the lock over
		return err
	}
	if !inTime() {
		return ctx.Err()
	}
	return nil
}

// A watchedStream postpones a timer whenever it has sent a frame.
type watchedStream struct {
	link.Stream
	stalled *clock.Timer
	timeout time.Duration
}

func (s watchedStream) Send(frame []byte) error {
	defer s.stalled.Reset(s.timeout)
	return s.Stream.Send(frame)
}

// awaits reports whether a session waits for the slot.
func (o *ownedSlot) awaits(heir sessions.ID) (yes bool) {
	o.group().Machine.View(func(state lockfsm.View) {
		if l := state.Queue(o.hold.Name()); l != nil {
			for c := range l.Waiters() {
				yes = yes || c.Session == heir
			}
		}
	})
	return yes
}

// inherit becomes the owner in the place of the present one, with its table. The lock delay is at least that of the present one.
func (o *ownedSlot) inherit(s link.Stream, delay time.Duration) error {
	ls := o.t.local
	ctx, cancel := ls.Clock.WithTimeout(ls.Ctx, limits.MinTTLElections*ls.ElectionTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, s.Close)()
	if err := o.t.legacy.prepareHandOver(ctx, o.slot); err != nil {
		return err
	}
	o.delay = delay
	r, err := o.enter(ctx)
	if err != nil {
		return err
	}
	// The wait ends with the session, and not by itself. Were it given up at the moment at which the slot is handed over, the
	// slot would be free at once, and others would begin an empty table.
	defer context.AfterFunc(ctx, func() { o.session.End(errs.ErrSessionClosed) })()
	granted := make(chan error, 1)
	go func() {
		var err error
		o.hold, _, err = o.session.AcquireIn(context.Background(), r, true)
		granted <- err
	}()
	heir, _ := json.Marshal(o.session.ID())
	cluster, table, err := receiveTable(s, heir)
	if err != nil { // at once: granted the slot later, like anybody who waits, it would have to lose it, with another lock delay
		cancel()
		<-granted
		return err
	}
	if err := <-granted; err != nil {
		return err
	}
	return o.open(ctx, cluster, table)
}

// receiveTable returns the table once the former owner has handed the slot over. Only that one knows that nobody came between.
func receiveTable(s link.Stream, heir []byte) (cluster string, table *bytes.Buffer, err error) {
	if err := s.Send(heir); err != nil {
		return "", nil, err
	}
	name, err := s.Receive()
	table = new(bytes.Buffer)
	for err == nil {
		var frame []byte
		if frame, err = s.Receive(); len(frame) == 0 {
			break
		}
		table.Write(frame)
	}
	if err == nil {
		var frame []byte
		if frame, err = s.Receive(); err == nil && !bytes.Equal(frame, []byte{protocol.FrameOffer}) {
			err = errNotOwner
		}
	}
	return string(name), table, err
}
