package server

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// welcome makes a client known, and has it told what concerns it from now on.
func (s *served) welcome(late *clock.Timer) error {
	frame, err := s.stream.Receive()
	if err != nil {
		return err
	}
	if s.srv.cfg.Slots != nil && (s.carried || len(frame) > 0 && (frame[0] == protocol.FrameSlot || frame[0] == protocol.FrameCarrier)) {
		late.Stop()
		return s.serveFastTier(frame)
	}
	full := s.enter()
	if len(frame) == 0 || frame[0] != protocol.FrameHello {
		return fmt.Errorf("%w: no hello", protocol.ErrMalformed)
	}
	if err := protocol.ReadJSON(frame, &s.hello); err != nil {
		return err
	}
	srv := s.srv
	w := protocol.Welcome{Cluster: srv.Cluster, Replica: srv.ReplicaID(), Groups: len(srv.groups), ElectionTimeout: srv.ElectionTimeout}
	if s.hello.Mark != 0 {
		s.readAhead()
	}
	if err = s.screen(&w, full); err == nil {
		s.id, err = s.enrol()
	}
	if err == nil && s.hello.Mark != 0 {
		err = s.resume(&w)
	}
	if s.ctx.Err() != nil { // nobody has denied anything
		return err
	}
	if err != nil {
		w.Refused, w.TakenOver = err.Error(), err == errs.ErrTakenOver
		return errors.Join(err, s.stream.Send(protocol.JSONFrame(protocol.FrameWelcome, w)))
	}
	w.Client, w.Dormancy = s.id, srv.cfg.Slot != nil && s.hello.Dormancy
	if slots := srv.cfg.Slots; slots != nil {
		w.Streams, w.Owners = true, slots.LikelyOwners()
	}
	if err := s.stream.Send(protocol.JSONFrame(protocol.FrameWelcome, w)); err != nil {
		return err
	}
	srv.Mu.Lock()
	if before := srv.served[s.id.Replica]; before != nil {
		if before.follows(s) {
			srv.Mu.Unlock()
			return errAbandoned
		}
		before.end(errOtherLink)
		before.tally.clear()
	}
	if srv.served == nil {
		srv.served = make(map[uint64]*served)
	}
	srv.served[s.id.Replica] = s
	for _, g := range srv.groups {
		s.putLocked(outgoing{frame: g.leaderFrameLocked()})
	}
	srv.Mu.Unlock()
	if now := srv.clusterRef(); now.ID != w.ID { // IdentityLoop may have missed this link
		s.put(protocol.JSONFrame(protocol.FrameCluster, now))
	}
	for _, g := range srv.groups {
		g.show(s)
	}
	srv.groups[0].passOn(s, 0) // which tells all replicas of the link
	return nil
}

// enrol returns who a client is, and makes it known if it is not. It tries for an election timeout.
func (s *served) enrol() (id sessions.ID, err error) {
	srv, h := s.srv, &s.hello
	if len(h.Secret) != sha256.Size || h.TTL < time.Millisecond || h.Level < ClientLevel {
		return id, fmt.Errorf("%w: secret of %d bytes, TTL %v, level %d", protocol.ErrMalformed, len(h.Secret), h.TTL, h.Level)
	}
	deadline := srv.Age() + srv.ElectionTimeout
	if id, err = s.enrolIn(srv.groups[0], sessions.ID{}, deadline); err != nil {
		return id, err
	}
	// One after the other, many groups would take more round trips than a handshake has time for.
	return id, proc.Parallel(srv.groups[1:], func(g *serverGroup) error {
		own, err := s.enrolIn(g, id, deadline)
		if err == nil && own != id { // another group has forgotten it, and this one is about to
			return errForgotten
		}
		return err
	})
}

// enrolIn returns the client's id in one group. If the group does not know it, it gets the id first, or a new one if that is zero.
func (s *served) enrolIn(g *serverGroup, first sessions.ID, deadline time.Duration) (id sessions.ID, err error) {
	srv, ctx, h := s.srv, s.ctx, &s.hello
	key := keyOf(s.caller.Name, h.Secret)
	for id = g.client(key); id.IsZero(); id = g.client(key) {
		switch {
		case ctx.Err() != nil:
			return id, ctx.Err()
		case g.Level() < ClientLevel:
			return id, fmt.Errorf("%w: the cluster has feature level %d, and clients need %d: upgrade all replicas",
				errs.ErrFormat, g.Level(), ClientLevel)
		case srv.Age() > deadline:
			return id, srv.local.NoQuorum()
		}
		if err := s.guest.enrolments.Wait(ctx); err != nil {
			return id, err
		}
		number := first.Replica
		if first.IsZero() {
			if number, err = g.numberAbove(max(h.Client, h.Former)); err != nil {
				return id, err
			}
		}
		g.ProposeCommands(wire.Command{
			Op: wire.Enrol, Replica: number, TTL: uint64(min(h.TTL, limits.MaxClientTTL) / time.Millisecond), More: &wire.More{Storage: key}})
		if g.client(key).IsZero() { // it was dropped
			srv.Sleep(backoff.DefaultMin, ctx.Done())
		}
	}
	return id, nil
}

// keyOf returns by what the cluster knows a client again. If the client has a certificate, its secret counts only with
// the name in that. The two kinds of keys never meet, since all secrets have the length of a sum.
func keyOf(name string, secret []byte) [16]byte {
	sum := sha256.Sum256(secret)
	if name != "" {
		sum = sha256.Sum256(append([]byte(name+"\x00"), sum[:]...))
	}
	return [16]byte(sum[:16])
}

func (g *serverGroup) client(key [16]byte) (id sessions.ID) {
	g.Machine.View(func(state lockfsm.View) { id = state.Client(key) })
	return id
}

func (g *serverGroup) nextClient() (next, request uint64) {
	g.Machine.View(func(state lockfsm.View) { next, request = state.NextClient() })
	return next, request
}
