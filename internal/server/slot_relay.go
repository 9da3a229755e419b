package server

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// The fast tier keeps its locks in memory, without replication. It is divided into slots (shards), each of which one
// replica owns. A client has a separate link to each slot that it uses. A link is either a connection of its own, or a
// stream within a multiplexed connection.

// serveFastTier serves a link to a slot, or a multiplexed connection that carries such links. hello is the first frame.
// It stops when this replica loses its quorum, since the slot's owner may then be unreachable too.
func (r *Replica) serveFastTier(cc *clientConn, hello []byte) error {
	if len(hello) == 0 || hello[0] != protocol.FrameSlot && cc.isMuxStream {
		return fmt.Errorf("%w: the first frame is not a hello for a slot", protocol.ErrMalformed)
	}
	h, err := protocol.ReadSlotHello(hello)
	if err != nil {
		return err
	}
	reject := func(err error, r protocol.Rejection) error {
		return errors.Join(err, cc.stream.Send(protocol.JSONFrame(protocol.FrameWelcome, protocol.Welcome{RejectReason: err.Error(), Rejection: r})))
	}
	if err := r.checkQuorum(); err != nil {
		return reject(err, protocol.Rejection{})
	}
	quorumCtx := r.cfg.Quorum() // canceled when the quorum is lost
	defer context.AfterFunc(quorumCtx, func() { cc.cancel(context.Cause(quorumCtx)) })()
	defer r.unregisterSlotLink(cc)
	confirm := func() error {
		if err := r.confirmCluster(cc, &h); err != nil {
			return reject(err, protocol.Rejection{})
		}
		return nil
	}
	admit := func() (err error) {
		if err = r.registerSlotLink(cc); err == nil {
			err = cc.authorize(cc.ctx, link.VerbConnect, "")
		}
		if err != nil {
			return reject(err, protocol.RejectionFor(err))
		}
		return nil
	}
	// confirm tells the client that this is the cluster that it expects. The order of the two steps depends on the
	// hello. If the hello opens a link to one slot, confirm runs first, because the client believes a rejection only
	// from the expected cluster. If the hello opens the multiplexed connection itself, confirm runs last, because the
	// client takes the confirmation to mean that it was admitted.
	first, second := confirm, admit
	if hello[0] == protocol.FrameMux {
		first, second = admit, confirm
	}
	if err := first(); err != nil {
		return err
	}
	if err := second(); err != nil {
		return err
	}
	h.Name, h.Host = cc.caller.Name, cmp.Or(cc.caller.Host, "client")
	switch slots := r.cfg.Slots; {
	case hello[0] == protocol.FrameMux:
		return r.serveMux(cc)
	case cc.authorizer == nil && !cc.usage.HasQuotas() && slots.OwnerOf(h.Slot) == r.ReplicaID(): // nothing to filter or relay
		slots.Serve(h, cc.stream)
		return errSlotEnded
	}
	return r.relayToOwner(cc, h)
}

var errSlotEnded = errors.New("quorumlock: the link to the slot has ended")

// relayToOwner relays frames between a client and the owner of a slot. This replica enforces authorization and quotas,
// and the owner enforces its resource limits.
func (r *Replica) relayToOwner(cc *clientConn, h protocol.SlotHello) error {
	owner, err := r.cfg.Slots.Dial(h)(cc.ctx)
	if err != nil {
		return err
	}
	defer owner.Close()
	defer context.AfterFunc(cc.ctx, owner.Close)()
	hasQuotas := cc.usage.HasQuotas()
	snapshotCounted := make(chan struct{}) // closed once the client's usage in the slot has been counted
	cc.wg.Go(func() {
		var client sessions.ID
		for {
			frame, err := owner.Receive()
			if err == nil && hasQuotas {
				err = cc.trackSlotUsage(&client, frame)
			}
			if err != nil {
				cc.cancel(err)
				return
			}
			if hasQuotas && frame[0] == protocol.FrameSnapshot && !proc.IsClosed(snapshotCounted) {
				close(snapshotCounted)
			}
			cc.enqueueFrame(frame)
		}
	})
	for limiter := rate.NewLimiter(maxFramesPerSecond, maxFramesPerSecond); ; err = limiter.Wait(cc.ctx) {
		if err != nil {
			return err
		}
		frame, err := cc.stream.Receive()
		if err == nil && hasQuotas && len(frame) > 0 && frame[0] == protocol.FrameEntry {
			// Hold the entry until the existing usage is counted. Otherwise each new link would get a fresh quota.
			select {
			case <-snapshotCounted:
			case <-cc.ctx.Done():
				err = context.Cause(cc.ctx)
			}
		}
		if err == nil {
			frame, err = cc.filterFrame(frame)
		}
		if err == nil && frame != nil {
			err = owner.Send(frame)
		}
		if err != nil {
			return err
		}
	}
}

// filterFrame returns the part of a client's frame that may be relayed to the owner, or nil to drop the frame.
func (cc *clientConn) filterFrame(frame []byte) ([]byte, error) {
	switch {
	case len(frame) < 2:
		return nil, protocol.ErrMalformed
	case frame[0] == protocol.FrameEntry && (cc.authorizer != nil || cc.usage.HasQuotas()):
		var e wire.Entry
		if err := wire.DecodeEntry(frame[2:], &e); err != nil {
			return nil, fmt.Errorf("%w: %w", protocol.ErrMalformed, err)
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
	case frame[0] == protocol.FrameQuery && cc.authorizer != nil:
		var q protocol.Query
		if err := protocol.ReadJSON(frame, &q); err != nil {
			return nil, err
		}
		if q.Kind == protocol.QueryAck || q.Kind == protocol.QueryCancel {
			break
		}
		if err := cc.authorizeQuery(cc.ctx, q.TruncateStrings(), shard.FastPrefix); err != nil {
			cc.reply(protocol.Response{Number: q.Number, Rejection: protocol.RejectionFor(err)})
			return nil, nil
		}
	}
	return frame, nil
}

// registerSlotLink counts a link to a slot against this replica's capacity, which is one link per slot for each of
// MaxClients clients. A tenant (a set of clients that share limits) may use the larger of two amounts: half of the
// capacity, or one link per slot for each of its clients here.
func (r *Replica) registerSlotLink(cc *clientConn) error {
	capacity := shard.Slots * cc.caller.MaxClients
	r.Mu.Lock()
	defer r.Mu.Unlock()
	t := r.tenants.GetLocked(cc.caller)
	if r.numSlotLinks >= capacity || t.SlotLinks >= max(capacity/2, shard.Slots*t.ConnectedClients) {
		return ErrFull
	}
	r.numSlotLinks++
	t.SlotLinks++
	cc.usage = t.NewUsage()
	return nil
}

func (r *Replica) unregisterSlotLink(cc *clientConn) {
	r.Mu.Lock()
	defer r.Mu.Unlock()
	if t := cc.usage.Tenant; t != nil {
		cc.usage.Clear()
		cc.usage = tenant.Usage{}
		r.numSlotLinks--
		t.SlotLinks--
		r.tenants.RemoveIfIdleLocked(t)
	}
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
