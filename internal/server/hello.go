package server

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// welcome runs the handshake that starts with frame. From then on the client gets the notices that concern it.
func (s *served) welcome(frame []byte) (w protocol.Welcome, err error) {
	full := s.enter()
	if len(frame) == 0 || frame[0] != protocol.FrameHello {
		return w, fmt.Errorf("%w: no hello", protocol.ErrMalformed)
	}
	if err := protocol.ReadJSON(frame, &s.hello); err != nil {
		return w, err
	}
	srv := s.srv
	w = protocol.Welcome{Cluster: srv.Cluster, Replica: srv.ReplicaID(), Groups: len(srv.groups), ElectionTimeout: srv.ElectionTimeout}
	if s.hello.ResumeNonce != 0 {
		s.readAhead()
	}
	if err = srv.role.screen(s, &w, full); err == nil {
		s.id, err = s.enrol()
	}
	if err == nil && s.hello.ResumeNonce != 0 {
		err = s.resume(&w)
	}
	if s.ctx.Err() != nil { // an error that the end of the link has caused is no rejection
		return w, context.Cause(s.ctx)
	}
	if err != nil {
		w.RejectReason, w.TakenOver = err.Error(), err == errs.ErrTakenOver
		return w, errors.Join(err, s.stream.Send(protocol.JSONFrame(protocol.FrameWelcome, w)))
	}
	w.Client = s.id
	srv.role.describe(s, &w)
	if err := s.stream.Send(protocol.JSONFrame(protocol.FrameWelcome, w)); err != nil {
		return w, err
	}
	return w, s.subscribe()
}

// authorize checks that there is capacity for the client, and that the application lets it connect. full is ErrFull or nil.
func (s *served) authorize(w *protocol.Welcome, full error) (allowed bool, err error) {
	if full != nil {
		return false, full
	}
	if err := s.may(s.ctx, link.VerbConnect, ""); err != nil {
		w.Rejection = protocol.RejectionFor(err)
		return false, err
	}
	if !s.srv.local.Manager.IsReady() { // a backup may have to be restored before anything is granted
		return true, errEarly
	}
	return true, nil
}

// subscribe replaces the client's previous link, and sends it the leaders and its snapshots.
func (s *served) subscribe() error {
	srv := s.srv
	srv.Mu.Lock()
	if before := srv.served[s.id.Replica]; before != nil {
		if before.follows(s) {
			srv.Mu.Unlock()
			return errAbandoned
		}
		before.end(errOtherLink)
		before.usage.Clear()
		before.usage.Tenant.RemoveClientLocked(before.id)
	}
	if srv.served == nil {
		srv.served = make(map[uint64]*served)
	}
	srv.served[s.id.Replica] = s
	s.usage.Tenant.AddClientLocked(s.id)
	for _, g := range srv.groups {
		s.putLocked(outgoing{frame: g.leaderFrameLocked()})
	}
	srv.Mu.Unlock()
	for _, g := range srv.groups {
		g.show(s)
	}
	return nil
}

// enrol returns who a client is, and makes it known if it is not. It tries for an election timeout.
func (s *served) enrol() (id sessions.ID, err error) {
	srv, h := s.srv, &s.hello
	if len(h.Secret) != sha256.Size || h.TTL < time.Millisecond || h.Level < protocol.ClientLevel {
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
	for id = g.Client(key); id.IsZero(); id = g.Client(key) {
		switch {
		case ctx.Err() != nil:
			return id, ctx.Err()
		case g.Level() < protocol.ClientLevel:
			return id, fmt.Errorf("%w: the cluster has feature level %d, and clients need %d: upgrade all replicas",
				errs.ErrFormat, g.Level(), protocol.ClientLevel)
		case srv.Age() > deadline:
			return id, srv.local.NoQuorum()
		}
		if err := s.usage.Tenant.Enrollments.Wait(ctx); err != nil {
			return id, err
		}
		number := first.Replica
		if first.IsZero() {
			if number, err = srv.role.clientNumber(g, max(h.Client, h.MaxPreviousNumber)); err != nil {
				return id, err
			}
		}
		g.ProposeCommands(wire.Command{
			Op: wire.Enroll, Replica: number, TTL: uint64(min(h.TTL, limits.MaxClientTTL) / time.Millisecond), Extras: &wire.Extras{Key: key}})
		if g.Client(key).IsZero() { // it was dropped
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
