package server

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A relay passes frames between a client and the owner of a slot (a shard of the in-memory fast tier). This replica
// enforces authorization and quotas, and the owner enforces its resource limits.
type relay struct {
	conn  *clientConn
	owner link.Stream
	ended func(error)

	onRelayed func() // called for each batch that goes to another replica; must not block

	filtered, hasQuotas bool
	client              sessions.ID   // the client's ID in the slot; known only with quotas
	snapshotCounted     chan struct{} // with quotas, closed once the client's usage in the slot has been counted

	usedOutbox bool // a frame from the owner may still be in the outbox of conn; used only by fromOwner

	mu          sync.Mutex               // serializes the blocking sends to owner, and guards authorizing
	authorizing map[uint64]*pendingQuery // the queries that await Authorize, by number
}

// startRelay connects cc to the owner that dial reaches, and calls ended once either side has closed. It returns
// earlier only if cc is multiplexed.
func startRelay(cc *clientConn, dial link.Dial, onRelayed func(), ended func(error)) {
	owner, err := dial(cc.ctx)
	if err != nil {
		ended(err)
		return
	}
	r := &relay{conn: cc, owner: owner, ended: ended, onRelayed: onRelayed, filtered: cc.filtersRequests(), hasQuotas: cc.usage.HasQuotas()}
	if cc.authorizer != nil {
		r.authorizing = make(map[uint64]*pendingQuery)
	}
	if r.hasQuotas {
		r.snapshotCounted = make(chan struct{})
	}
	context.AfterFunc(cc.ctx, owner.Close)
	cc.wg.Add(1) // until fromOwner.Ended
	if _, multiplexed := owner.(*mux.Stream); multiplexed {
		mux.Consume(owner, fromOwner{r})
	} else {
		go mux.Consume(owner, fromOwner{r})
	}
	mux.Consume(cc.stream, fromClient{r})
}

// sendToOwnerLocked sends a frame to the owner. An error ends the link. The caller must hold r.mu.
func (r *relay) sendToOwnerLocked(frame []byte) error {
	err := r.owner.Send(frame)
	if err != nil {
		r.linger()
	}
	return err
}

// linger waits until fromOwner has passed on the owner's last frames and closed the client's link. Those frames may say
// why the owner hung up. It gives up after an election timeout, since the client may have stopped reading.
//
// No lease depends on this wait. To the client, it is the same as a delay in the network.
func (r *relay) linger() { r.conn.srv.Sleep(r.conn.srv.ElectionTimeout, r.conn.ctx.Done()) }

// fromClient is the mux.Consumer of a relay's frames from the client.
type fromClient struct{ *relay }

// TryHandle passes an entry on. Other frames must pass the rate limit in Handle.
func (r fromClient) TryHandle(frame []byte) bool {
	owner, multiplexed := r.owner.(*mux.Stream)
	if !multiplexed || len(frame) < 2 || frame[0] != protocol.FrameEntry {
		return false
	}
	if client, ok := r.conn.stream.(*mux.Stream); ok && client.Deferrable() && (!r.filtered || isRenewal(frame[2:])) {
		return owner.TrySendWithin(frame, protocol.SlotRenewalDelay(r.conn.srv.ElectionTimeout))
	}
	if r.filtered || !owner.TrySend(frame) {
		return false
	}
	r.countBatch(frame)
	return true
}

// countBatch calls onRelayed if the frame of an entry has a batch, and the owner is another replica.
func (r *relay) countBatch(frame []byte) {
	if _, isOwnerRemote := r.owner.(*mux.Stream); isOwnerRemote && !isRenewal(frame[2:]) {
		r.onRelayed()
	}
}

// isRenewal reports whether an entry has no batch, and so nothing to filter.
func isRenewal(entry []byte) bool {
	var e wire.Entry
	return wire.DecodeEntry(entry, &e) == nil && e.Batch == 0 && len(e.Commands) == 0
}

func (r fromClient) Handle(frame []byte) (err error) {
	cc := r.conn
	isEntry := len(frame) >= 2 && frame[0] == protocol.FrameEntry
	if isEntry {
		r.countBatch(frame)
	}
	if r.hasQuotas && isEntry {
		// Hold the entry until the existing usage is counted. Otherwise each new link would get a fresh quota.
		select {
		case <-r.snapshotCounted:
		case <-cc.ctx.Done():
			return context.Cause(cc.ctx)
		}
	}
	if cc.authorizer != nil && len(frame) > 0 && frame[0] == protocol.FrameQuery {
		err = r.relayQuery(frame)
	} else if frame, err = cc.filterFrame(frame); err == nil {
		r.mu.Lock()
		err = r.sendToOwnerLocked(frame)
		r.mu.Unlock()
	}
	if err != nil {
		return err
	}
	return cc.throttle()
}

// relayQuery authorizes a query in another goroutine, so that later frames, especially lease renewals, never wait for
// the application.
func (r *relay) relayQuery(frame []byte) error {
	var q protocol.Query
	if err := protocol.ReadJSON(frame, &q); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch pending := r.authorizing[q.Number]; {
	case q.Kind == protocol.QueryCancel && pending != nil: // the owner would ignore a cancellation that precedes its query
		pending.cancel()
		delete(r.authorizing, q.Number)
	case q.Kind == protocol.QueryCancel, q.Kind == protocol.QueryAck:
		return r.sendToOwnerLocked(frame)
	case pending != nil:
		return fmt.Errorf("%w: duplicate query number", protocol.ErrMalformed)
	case q.Service != nil:
		return fmt.Errorf("%w: lock-service query not from a replica", protocol.ErrMalformed)
	case len(r.authorizing) >= maxQueries+maxResponseStreams:
		r.conn.reply(protocol.Response{Number: q.Number, ServerFailed: true})
	default:
		pending = &pendingQuery{Query: q.TruncateStrings()}
		if isStreamQuery(q) {
			pending.ctx, pending.cancel = context.WithCancel(r.conn.ctx)
		} else {
			pending.ctx, pending.cancel = r.conn.withQueryTimeout()
		}
		r.authorizing[q.Number] = pending
		r.conn.wg.Go(func() { r.sendIfAuthorized(pending) })
	}
	return nil
}

// A pendingQuery is a query that a relay holds back until the application has authorized it.
type pendingQuery struct {
	protocol.Query
	ctx    context.Context
	cancel context.CancelFunc
}

// sendIfAuthorized waits for the application's decision, and then sends q to the owner or rejects it.
func (r *relay) sendIfAuthorized(q *pendingQuery) {
	defer q.cancel()
	denial := r.conn.authorizeQuery(q.ctx, q.Query, shard.FastPrefix)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.authorizing[q.Number] != q { // the client has canceled it
		return
	}
	delete(r.authorizing, q.Number)
	switch {
	case q.ctx.Err() != nil:
		r.conn.reply(protocol.Response{Number: q.Number, ServerFailed: true})
	case denial != nil:
		r.conn.reply(protocol.Response{Number: q.Number, Rejection: protocol.RejectionFor(denial)})
	default:
		if err := r.sendToOwnerLocked(protocol.JSONFrame(protocol.FrameQuery, q.Query)); err != nil {
			r.conn.cancel(err)
		}
	}
}

func (r fromClient) Ended(err error) { r.ended(err) }

// fromOwner is the mux.Consumer of a relay's frames from the slot's owner.
type fromOwner struct{ *relay }

// TryHandle passes a frame on, unless a quota needs it to be decoded, which may take long.
func (r fromOwner) TryHandle(frame []byte) bool {
	if r.hasQuotas && !protocol.IsRenewalAck(frame) {
		return false
	}
	r.forward(frame)
	return true
}

// minRelayDelay is the queueing delay below which a relay saves the work of reporting it.
const minRelayDelay = time.Millisecond

// forward sends a frame to the client without blocking.
func (r fromOwner) forward(frame []byte) {
	cc := r.conn
	isAck := protocol.IsRenewalAck(frame)
	if !isAck { // renewals must not keep an idle relay measuring
		if delay := cc.srv.Scheduling.QueueingDelay(); delay >= minRelayDelay {
			frame = protocol.AddQueueingDelay(frame, delay)
		}
	}
	if r.usedOutbox || r.filtered && !isAck { // a rejection must precede the notices of its batch
		cc.srv.Mu.Lock()
		r.usedOutbox = cc.writing || cc.ctx.Err() != nil // a canceled outbox drops frames, and none may follow those
		cc.srv.Mu.Unlock()
	}
	if client, multiplexed := cc.stream.(*mux.Stream); !multiplexed || r.usedOutbox || !client.TrySend(frame) {
		r.usedOutbox = true
		cc.enqueueFrame(bytes.Clone(frame))
	}
}

func (r fromOwner) Handle(frame []byte) error {
	if r.hasQuotas {
		if err := r.conn.trackSlotUsage(&r.client, frame); err != nil {
			return err
		}
		if (frame[0] == protocol.FrameSnapshot || frame[0] == protocol.FrameOpened) && !proc.IsClosed(r.snapshotCounted) {
			close(r.snapshotCounted)
		}
	}
	r.forward(frame)
	return nil
}

func (r fromOwner) Ended(err error) {
	if r.usedOutbox {
		r.conn.closeAfterOutbox(err)
		r.linger()
	}
	r.conn.cancel(err)
	r.conn.wg.Done()
}

// filterFrame returns the part of a client's frame that may be relayed to the owner.
func (cc *clientConn) filterFrame(frame []byte) ([]byte, error) {
	switch {
	case len(frame) < 2:
		return nil, protocol.ErrMalformed
	case frame[0] == protocol.FrameEntry && cc.filtersRequests():
		var e wire.Entry
		if err := decodeEntry(frame[2:], &e); err != nil {
			return nil, err
		}
		// A slot has a single group, whose number is slotGroup. filterEntry takes a Raft group but reads only the
		// group's number, so pass this replica's Raft group with that number as a stand-in.
		return protocol.GroupFrame(protocol.FrameEntry, slotGroup, cc.filterEntry(cc.srv.groups[slotGroup], frame[2:], &e)), nil
	case frame[0] == protocol.FrameHello && cc.usage.HasQuotas():
		// Drop the state digests, so that the owner sends the full snapshot from which usage is counted.
		var h map[string]json.RawMessage
		err := protocol.ReadJSON(frame, &h)
		delete(h, "Known") // the JSON key of Hello.Digests
		return protocol.JSONFrame(protocol.FrameHello, h), err
	}
	return frame, nil
}

// trackSlotUsage updates the client's quota usage from a frame that the slot's owner sends to the client.
func (cc *clientConn) trackSlotUsage(client *sessions.ID, frame []byte) error {
	if len(frame) < 2 {
		return protocol.ErrMalformed
	}
	switch frame[0] {
	case protocol.FrameWelcome:
		var w protocol.Welcome
		err := protocol.ReadJSON(frame, &w)
		*client = w.Client
		return err
	case protocol.FrameOpened:
		opened, err := protocol.ReadSlotOpened(frame)
		*client = opened.Client
		return err
	case protocol.FrameSnapshot:
		state, err := lockfsm.RestoreClientSnapshot(bytes.NewReader(frame[2:]), wire.Version)
		if err != nil {
			return err
		}
		cc.srv.Mu.Lock()
		defer cc.srv.Mu.Unlock()
		clientNumber := client.Replica // clients and replicas share one ID space
		if record := state.View().Registry().Process(clientNumber, client.Epoch); record != nil {
			cc.usage.Recount(slotGroup, state.View(), record)
		}
	case protocol.FrameNotices:
		notices, err := wire.DecodeNotices(frame[1:])
		if err != nil {
			return err
		}
		cc.srv.Mu.Lock()
		defer cc.srv.Mu.Unlock()
		for i := range notices {
			e := protocol.EffectOf(&notices[i])
			cc.usage.ApplyEffect(slotGroup, &e)
		}
	}
	return nil
}
