package quorumlock

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// relayWithQuorum is relay for as long as this replica has a quorum. Without one it may not reach the owner either.
func (s *served) relayWithQuorum(h slotHello) error {
	if err := s.n.checkQuorum(); err != nil {
		return errors.Join(err, s.stream.Send(jsonFrame(frameWelcome, welcome{Refused: err.Error()})))
	}
	quorum := s.n.cfg.quorum()
	defer context.AfterFunc(quorum, func() { s.end(context.Cause(quorum)) })()
	return s.relay(h)
}

// relay links a client of this replica to the owner of a slot. This replica decides what the client may do, and the owner
// bounds what it can use up.
func (s *served) relay(h slotHello) error {
	defer s.leaveSlot()
	err := s.vouch(&h)
	if err != nil {
		return errors.Join(err, s.stream.Send(jsonFrame(frameWelcome, welcome{Refused: err.Error()})))
	}
	err = s.enterSlot()
	if err == nil {
		err = s.may(s.ctx, link.VerbConnect, "")
	}
	if err != nil {
		w := welcome{Refused: err.Error(), refusal: refusalFor(err)}
		return errors.Join(err, s.stream.Send(jsonFrame(frameWelcome, w)))
	}
	h.Name, h.Host = s.caller.Name, cmp.Or(s.caller.Host, "client")
	to, err := s.n.cfg.slots.dial(h)(s.ctx)
	if err != nil {
		return err
	}
	defer to.Close()
	defer context.AfterFunc(s.ctx, to.Close)()
	counts := s.tally.quotas != nil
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
			if counts && frame[0] == frameState && !isClosed(shown) {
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
		if err == nil && counts && len(frame) > 0 && frame[0] == frameEntry { // or each new link would bring a new quota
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
		return nil, errLink
	case frame[0] == frameEntry && (s.gate != nil || s.tally.quotas != nil):
		var e wire.Entry
		if err := wire.DecodeEntry(frame[2:], &e); err != nil {
			return nil, fmt.Errorf("%w: %w", errLink, err)
		}
		return groupFrame(frameEntry, 0, s.admit(s.n.groups[0], frame[2:], &e)), nil
	case frame[0] == frameHello && s.tally.quotas != nil: // what it has is counted from what it is shown
		var h map[string]json.RawMessage
		err := readJSON(frame, &h)
		delete(h, "Known")
		return jsonFrame(frameHello, h), err
	case frame[0] == frameQuestion && s.gate != nil:
		var q question
		if err := readJSON(frame, &q); err != nil {
			return nil, err
		}
		if q.What == askMore || q.What == askEnd {
			break
		}
		if err := s.mayAsk(s.ctx, q.clipped(), fastPrefix); err != nil {
			s.reply(answer{Number: q.Number, refusal: refusalFor(err)})
			return nil, nil
		}
	}
	return frame, nil
}

// enterSlot finds room for a link to a slot. There is room for one to each slot beside the link of each client, and half of it for one
// guest at most, unless it has more clients here.
func (s *served) enterSlot() error {
	n, all := s.n, fastSlots*s.caller.MaxClients
	n.mu.Lock()
	defer n.mu.Unlock()
	g := n.guestLocked(s.caller)
	if n.relayed >= all || g.relayed >= max(all/2, fastSlots*g.links) {
		return errFull
	}
	n.relayed++
	g.relayed++
	s.tally = g.newTally()
	return nil
}

func (s *served) leaveSlot() {
	n := s.n
	n.mu.Lock()
	defer n.mu.Unlock()
	if g := s.guest; g != nil {
		s.clear()
		s.tally = tally{}
		n.relayed--
		g.relayed--
		n.forgetGuestLocked(g)
	}
}

// countTold keeps count of what a client has in a slot, from what the owner tells it.
func (s *served) countTold(client *sessions.ID, frame []byte) error {
	if len(frame) < 2 {
		return errLink
	}
	switch frame[0] {
	case frameWelcome:
		var w welcome
		err := readJSON(frame, &w)
		*client = w.Client
		return err
	case frameState:
		state, err := lockfsm.RestoreExcerpt(bytes.NewReader(frame[2:]), wire.Version)
		if err != nil {
			return err
		}
		s.n.mu.Lock()
		defer s.n.mu.Unlock()
		if p := state.View().Registry().Process(client.Replica, client.Epoch); p != nil {
			s.tally.recount(0, state.View(), p)
		}
	case frameNotices:
		notices, err := wire.DecodeNotices(frame[1:])
		if err != nil {
			return err
		}
		s.n.mu.Lock()
		defer s.n.mu.Unlock()
		for i := range notices {
			e := effectOf(&notices[i])
			s.tally.follow(0, &e)
		}
	}
	return nil
}
