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

// serveFastTier serves a link to a slot, or a carrier of such links, for as long as this replica has a quorum. Without one
// it may not reach the owner either. hello is the first frame.
func (srv *Replica) serveFastTier(s *served, hello []byte) error {
	if len(hello) == 0 || hello[0] != protocol.FrameSlot && s.carried {
		return fmt.Errorf("%w: a stream that leads to no slot", protocol.ErrMalformed)
	}
	h, err := protocol.ReadSlotHello(hello)
	if err != nil {
		return err
	}
	refuse := func(err error, r protocol.Rejection) error {
		return errors.Join(err, s.stream.Send(protocol.JSONFrame(protocol.FrameWelcome, protocol.Welcome{RejectReason: err.Error(), Rejection: r})))
	}
	if err := srv.checkQuorum(); err != nil {
		return refuse(err, protocol.Rejection{})
	}
	quorum := srv.cfg.Quorum()
	defer context.AfterFunc(quorum, func() { s.end(context.Cause(quorum)) })()
	defer srv.leaveSlot(s)
	vouch := func() error {
		if err := srv.vouch(s, &h); err != nil {
			return refuse(err, protocol.Rejection{})
		}
		return nil
	}
	admit := func() (err error) {
		if err = srv.enterSlot(s); err == nil {
			err = s.may(s.ctx, link.VerbConnect, "")
		}
		if err != nil {
			return refuse(err, protocol.RejectionFor(err))
		}
		return nil
	}
	first, second := vouch, admit      // the client of a link believes a refusal only from its own cluster
	if hello[0] == protocol.FrameMux { // that of a carrier takes the vouch for its acceptance
		first, second = admit, vouch
	}
	if err := first(); err != nil {
		return err
	}
	if err := second(); err != nil {
		return err
	}
	h.Name, h.Host = s.caller.Name, cmp.Or(s.caller.Host, "client")
	switch slots := srv.cfg.Slots; {
	case hello[0] == protocol.FrameMux:
		return srv.carry(s)
	case s.gate == nil && !s.usage.HasQuotas() && slots.OwnerOf(h.Slot) == srv.ReplicaID(): // there is nothing to decide
		slots.Serve(h, s.stream)
		return errSlotEnded
	}
	return srv.relay(s, h)
}

var errSlotEnded = errors.New("quorumlock: the link to the slot has ended")

// relay links a client of this replica to the owner of a slot. This replica decides what the client may do, and the owner
// bounds what it can use up.
func (srv *Replica) relay(s *served, h protocol.SlotHello) error {
	to, err := srv.cfg.Slots.Dial(h)(s.ctx)
	if err != nil {
		return err
	}
	defer to.Close()
	defer context.AfterFunc(s.ctx, to.Close)()
	counts := s.usage.HasQuotas()
	shown := make(chan struct{}) // closed once what the client has in the slot is counted
	s.work.Go(func() {
		var client sessions.ID
		for {
			frame, err := to.Receive()
			if err == nil && counts {
				err = s.countTold(&client, frame)
			}
			if err != nil {
				s.end(err)
				return
			}
			if counts && frame[0] == protocol.FrameSnapshot && !proc.IsClosed(shown) {
				close(shown)
			}
			s.put(frame)
		}
	})
	for pace := rate.NewLimiter(maxFrames, maxFrames); ; err = pace.Wait(s.ctx) {
		if err != nil {
			return err
		}
		frame, err := s.stream.Receive()
		if err == nil && counts && len(frame) > 0 && frame[0] == protocol.FrameEntry { // or each new link would bring a new quota
			select {
			case <-shown:
			case <-s.ctx.Done():
				err = context.Cause(s.ctx)
			}
		}
		if err == nil {
			frame, err = s.allowed(frame)
		}
		if err == nil && frame != nil {
			err = to.Send(frame)
		}
		if err != nil {
			return err
		}
	}
}

// allowed returns what of a frame of the client is passed on, or nil for nothing.
func (s *served) allowed(frame []byte) ([]byte, error) {
	switch {
	case len(frame) < 2:
		return nil, protocol.ErrMalformed
	case frame[0] == protocol.FrameEntry && (s.gate != nil || s.usage.HasQuotas()):
		var e wire.Entry
		if err := wire.DecodeEntry(frame[2:], &e); err != nil {
			return nil, fmt.Errorf("%w: %w", protocol.ErrMalformed, err)
		}
		return protocol.GroupFrame(protocol.FrameEntry, 0, s.admit(s.srv.groups[0], frame[2:], &e)), nil
	case frame[0] == protocol.FrameHello && s.usage.HasQuotas(): // what it has is counted from what it is shown
		var h map[string]json.RawMessage
		err := protocol.ReadJSON(frame, &h)
		delete(h, "Known")
		return protocol.JSONFrame(protocol.FrameHello, h), err
	case frame[0] == protocol.FrameQuery && s.gate != nil:
		var q protocol.Query
		if err := protocol.ReadJSON(frame, &q); err != nil {
			return nil, err
		}
		if q.Kind == protocol.QueryAck || q.Kind == protocol.QueryCancel {
			break
		}
		if err := s.mayAsk(s.ctx, q.Clipped(), shard.FastPrefix); err != nil {
			s.reply(protocol.Response{Number: q.Number, Rejection: protocol.RejectionFor(err)})
			return nil, nil
		}
	}
	return frame, nil
}

// enterSlot finds room for a link to a slot. There is room for one to each slot beside the link of each client, and half of it for one
// guest at most, unless it has more clients here.
func (srv *Replica) enterSlot(s *served) error {
	all := shard.Slots * s.caller.MaxClients
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	g := srv.tenants.GetLocked(s.caller)
	if srv.relayed >= all || g.Relayed >= max(all/2, shard.Slots*g.Links) {
		return ErrFull
	}
	srv.relayed++
	g.Relayed++
	s.usage = g.NewUsage()
	return nil
}

func (srv *Replica) leaveSlot(s *served) {
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	if g := s.usage.Tenant; g != nil {
		s.usage.Clear()
		s.usage = tenant.Usage{}
		srv.relayed--
		g.Relayed--
		srv.tenants.RemoveIfIdleLocked(g)
	}
}

// countTold keeps count of what a client has in a slot, from what the owner tells it.
func (s *served) countTold(client *sessions.ID, frame []byte) error {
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
		s.srv.Mu.Lock()
		defer s.srv.Mu.Unlock()
		if p := state.View().Registry().Process(client.Replica, client.Epoch); p != nil {
			s.usage.Recount(0, state.View(), p)
		}
	case protocol.FrameNotices:
		notices, err := wire.DecodeNotices(frame[1:])
		if err != nil {
			return err
		}
		s.srv.Mu.Lock()
		defer s.srv.Mu.Unlock()
		for i := range notices {
			e := protocol.EffectOf(&notices[i])
			s.usage.Follow(0, &e)
		}
	}
	return nil
}
