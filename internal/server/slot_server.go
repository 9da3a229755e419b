package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/memlog"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// slotGroup is the index of a slot's only group (a log and its state machine).
const slotGroup = 0

// A Slot serves the clients of one slot (shard) of the fast tier, whose locks are not replicated. It runs on the replica
// that owns the slot. The slot's log is in memory, so an entry is applied in the goroutine that receives it.
type Slot struct {
	*Server
	cfg SlotConfig
}

// A SlotConfig holds what a Slot needs from the slot's owner.
type SlotConfig struct {
	Slot int
	Log  *memlog.Log
	// Remaining returns how much longer this replica is guaranteed to own the slot.
	Remaining func() time.Duration
	// Renew asks for Remaining to be raised to about FullLease. It must not block.
	Renew     func()
	FullLease time.Duration
	// ServeForwarded serves a call of the lock service (the HTTP and gRPC API) that another replica has forwarded. It
	// returns false if that replica should retry at the next owner.
	ServeForwarded func(ctx context.Context, q *protocol.ServiceQuery) (protocol.ServiceResponse, bool)
}

// NewSlot returns the server of a slot, and subscribes it to changes of the slot's state machine.
func NewSlot(ls *local.State, tenants *tenant.Registry, cfg SlotConfig) *Slot {
	sl := &Slot{cfg: cfg}
	sl.Server = newServer(ls, tenants, ls /* reader */, sl /* backend */)
	ls.Observe(sl)
	return sl
}

// Serve serves a client until its link or the slot is closed, and then passes the reason to done. It returns earlier only
// if the link is multiplexed. If open is nil, the link begins with a handshake.
func (sl *Slot) Serve(caller *link.Caller, open *protocol.SlotOpen, stream link.Stream, done func(error)) {
	cc, err := sl.accept(context.Background(), caller, stream)
	if err != nil {
		done(err)
		return
	}
	if !caller.Replica { // there are few replicas, and their links carry the renewals of lock-service sessions
		err = sl.slotHandshakes.pass(cc.ctx)
	}
	switch {
	case err != nil:
	case open != nil:
		err = sl.open(cc, open)
	default:
		err = cc.awaitHandshake()
	}
	client := slotConsumer{cc, done}
	if err != nil {
		client.Ended(err)
		return
	}
	if caller.Replica {
		link.SetInlineHandler(stream, client.TryHandle, inProcessClient{sl, cc})
	}
	mux.Consume(cc.stream, client)
}

// A slotConsumer is the mux.Consumer of a client's frames to a slot.
type slotConsumer struct {
	conn *clientConn
	done func(error)
}

// TryHandle runs handleFrame in the goroutine that delivers the frame, which saves a goroutine switch. It declines an
// entry that would block. That happens while the log is paused, or while the slot waits for a new range of fencing
// tokens.
func (c slotConsumer) TryHandle(frame []byte) (handled bool) {
	cc := c.conn
	if len(frame) == 0 || !cc.mayHandleInline(frame[0]) {
		return false
	}
	err := cc.handleFrame(frame, false /* mayBlock */)
	if errors.Is(err, memlog.ErrWouldBlock) {
		return false
	}
	if err != nil {
		cc.cancel(err)
	}
	return true
}

func (c slotConsumer) Handle(frame []byte) error {
	if err := c.conn.handleFrame(frame, true /* mayBlock */); err != nil {
		return err
	}
	return c.conn.throttle()
}

func (c slotConsumer) Ended(err error) { c.done(c.conn.close(err)) }

// mayHandleInline reports whether a frame of the given kind is an entry, or a query from another replica. Queries from
// clients must pass the rate limit in Handle. Queries from this process go to Handle too. Otherwise the
// sender's goroutine would start their handlers, possibly after the link has closed and has already waited for its
// running handlers to finish.
func (cc *clientConn) mayHandleInline(kind byte) bool {
	fromOtherReplica := cc.caller.Replica && cc.isMuxStream // a link within this process is never multiplexed
	return kind == protocol.FrameEntry || kind == protocol.FrameQuery && fromOtherReplica
}

// handleEntry validates the entry, applies it to the slot, and sends the client notices of the results.
func (sl *Slot) handleEntry(cc *clientConn, g *serverGroup, entry []byte, mayBlock bool) (err error) {
	if !cc.caller.Replica { // a replica is trusted
		if entry, err = sl.checkEntry(cc, g, entry); err != nil {
			return err
		}
	}
	return cc.applyAndNotify(func() error {
		if mayBlock {
			return sl.cfg.Log.Propose(cc.ctx, entry)
		}
		return sl.cfg.Log.TryPropose(entry)
	})
}

// checkEntry returns the entry to apply for one that a client has sent.
func (sl *Slot) checkEntry(cc *clientConn, g *serverGroup, entry []byte) ([]byte, error) {
	var e wire.Entry
	if err := decodeEntry(entry, &e); err != nil {
		return nil, err
	}
	if (sessions.ID{Replica: e.Replica, Epoch: e.Epoch}) == protocol.ProvisionalID {
		e.Replica, e.Epoch = cc.id.Replica, cc.id.Epoch
		entry = wire.AppendEntryWithMinVersion(wire.VersionOf(entry), nil, &e)
	}
	if err := cc.checkEntry(g, entry, &e, sl.checkCommand); err != nil {
		return nil, err
	}
	if err := cc.checkLimits(g, &e); err != nil {
		return nil, err
	}
	if cc.tenantLimitErr != nil {
		entry = cc.filterEntry(g, entry, &e) // removes the lock requests, and rejects them with that error
	}
	return entry, nil
}

// An inProcessClient is the connection of a client that runs in the owner's process. Its entries need no encoding.
type inProcessClient struct {
	server *Slot
	conn   *clientConn
}

// SubmitEntry implements protocol.InProcessServer. It applies a decoded entry and sends the resulting notices.
func (c inProcessClient) SubmitEntry(group int, e wire.Entry) bool {
	sl, cc := c.server, c.conn
	err := cc.applyAndNotify(func() error {
		return sl.cfg.Log.TryApply(func(index uint64) { sl.groups[group].Machine.ApplyDecoded(index, &e) })
	})
	if err == memlog.ErrWouldBlock {
		return false
	}
	if err != nil {
		cc.cancel(err)
	}
	return true
}

// maxInlineDrainRounds is how many times applyAndNotify empties the outbox itself. The limit keeps a steady flow of notices
// from delaying its caller indefinitely.
const maxInlineDrainRounds = 4

// applyAndNotify calls apply, and then sends the client's notices in the same goroutine, unless another goroutine is
// already writing.
func (cc *clientConn) applyAndNotify(apply func() error) error {
	cc.srv.Mu.Lock()
	isWriter := !cc.writing
	cc.writing = true
	cc.srv.Mu.Unlock()
	err := apply()
	if isWriter {
		cc.drainOutboxRounds(maxInlineDrainRounds)
	}
	return err
}

// checkCommand rejects a command that does not belong in this slot. It would only take up memory and appear in lists.
func (sl *Slot) checkCommand(_ *serverGroup, c *wire.Command) error {
	name, ok := c.Name, true
	switch c.Op {
	case wire.ClaimTick, wire.ForgetJob: // jobs are in the strict (Raft) tier
		ok = false
	case wire.AcquireWithOptions, wire.AcquireCached: // acquires that may have several names
		name, ok = c.Extras.Names[0], len(c.Extras.Names) == 1
	case wire.Acquire:
	default:
		return nil
	}
	if !ok || !shard.IsFast(name) || shard.SlotOf(name) != sl.cfg.Slot {
		return fmt.Errorf("%w: %s of a name that does not belong in slot %d", protocol.ErrMalformed, c.Op, sl.cfg.Slot)
	}
	return nil
}

// checkHello checks that the server has capacity, that the client may connect, and that the node is ready. It does not
// check the client's cluster, because the replica that relays the link has done so.
func (sl *Slot) checkHello(cc *clientConn, w *protocol.Welcome, capacityErr error) error {
	if cc.hello.ResumeNonce != 0 {
		return fmt.Errorf("%w: a client of a slot cannot be resumed", protocol.ErrMalformed)
	}
	return cc.checkAdmission(w, capacityErr)
}

// chooseClientNumber returns the client number (the client's ID) to put in the command that registers the client. It
// ignores the client's previous number, because each new owner of a slot starts a lock table with its own client
// numbers. Each new owner gets a higher range of fencing tokens, and derives the start of its counter of client numbers
// from that range. So no owner repeats a number of an earlier owner.
func (sl *Slot) chooseClientNumber(g *serverGroup, _ uint64) (toPropose uint64, err error) {
	g.Machine.View(func(state lockfsm.View) { _, toPropose = state.NextClient() })
	return toPropose, nil
}

// fillWelcome grants a client's request to stay connected without renewals while idle (dormancy).
func (sl *Slot) fillWelcome(cc *clientConn, w *protocol.Welcome) {
	w.DormancyAllowed = cc.hello.WantsDormancy
}

// busySlotClients is the number of clients from which a slot's owner renews its own lease as often as theirs need it.
// That lets them outlast a longer stall, and costs at most four entries per election timeout.
const busySlotClients = 16

// maxLease caps every lease. No client may use a lock for longer than this replica owns the slot.
func (sl *Slot) maxLease() (lease time.Duration, capped bool) {
	lease = max(sl.cfg.Remaining(), 0)
	if len(sl.conns) >= busySlotClients && lease < sl.cfg.FullLease-sl.ElectionTimeout/4 {
		sl.cfg.Renew()
	}
	return lease, true
}

// handleBackendQuery returns the slot's statistics, or serves a forwarded lock-service call.
func (sl *Slot) handleBackendQuery(ctx context.Context, cc *clientConn, q protocol.Query) (any, error) {
	switch q.Kind {
	case protocol.QuerySlot:
		return sl.info(), nil
	case protocol.QueryService:
		if a, ok := sl.cfg.ServeForwarded(ctx, q.Service); ok {
			return a, nil
		}
		return nil, errRetryNextOwner
	}
	return nil, protocol.ErrMalformed
}

var errRetryNextOwner = errors.New("quorumlock: the slot's owner could not serve the call: retry at the next owner")

// info counts the locks in use, holds and waits in the slot.
func (sl *Slot) info() (s locktype.SlotInfo) {
	sl.groups[slotGroup].Machine.View(func(state lockfsm.View) {
		s.Names = state.Locks()
		for p := range state.Registry().Processes() {
			for session := range p.Sessions() {
				holds, waits := state.Counts(session.ID)
				s.Holds, s.Waits = s.Holds+holds, s.Waits+waits
			}
		}
	})
	return s
}
