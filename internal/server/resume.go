package server

import (
	"context"
	"errors"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// resume has the incarnation of a client that can be resumed begin in each group, or finds that it has. The first group
// decides which incarnation is the next and sets s.first. The others then only follow it, so they do that at once.
func (s *served) resume(w *protocol.Welcome) error {
	groups := s.srv.groups
	if s.hello.Client == s.id.Replica {
		s.first = s.hello.FirstBatch
	}
	processes := make([]sessions.Process, len(groups))
	resumeIn := func(g *serverGroup) (err error) {
		processes[g.Index], err = s.resumeIn(g)
		return err
	}
	if err := resumeIn(groups[0]); err != nil {
		return err
	}
	if err := proc.Parallel(groups[1:], resumeIn); err != nil {
		return err
	}
	for _, p := range processes {
		w.PreviousActive = w.PreviousActive || p.Renewal%sessions.Numbers != 0
		if w.TTL == 0 || p.TTL < w.TTL {
			w.TTL = p.TTL
		}
	}
	w.FirstBatch = s.first
	return nil
}

// resumeIn returns a group's record of the client, once the incarnation has begun there.
func (s *served) resumeIn(g *serverGroup) (sessions.Process, error) {
	srv, h := s.srv, &s.hello
	for begun, next, confirmed := srv.Age(), uint64(0), false; ; {
		p, err := g.processOf(s.id)
		turn := p.Batch / sessions.Numbers
		if s.first == 0 && turn > 0 && p.Batch%sessions.Numbers == h.ResumeNonce { // this attempt has begun it, or one whose welcome got lost
			s.first = p.Batch
		}
		if s.first != 0 {
			next = s.first
		} else if next == 0 {
			next = (turn+1)*sessions.Numbers + h.ResumeNonce
		}
		switch {
		case err != nil:
			return p, err
		case s.first == 0 && h.Client > s.id.Replica && turn > 0: // this replica has not heard yet that it was forgotten
			return p, errForgotten
		case s.first != 0 && turn > next/sessions.Numbers, s.first == 0 && h.FirstBatch != 0 && turn > 0:
			return p, errs.ErrTakenOver
		case s.first == 0 && p.Batch > next-h.ResumeNonce:
			return p, errRace
		case turn == next/sessions.Numbers && p.Batch >= next:
			return p, nil
		case s.ctx.Err() != nil:
			return p, s.ctx.Err()
		case srv.Age()-begun > srv.ElectionTimeout:
			return p, srv.local.NoQuorum()
		case s.first == 0 && !confirmed:
			if err := s.confirm(); err != nil {
				return p, err
			}
			begun, confirmed = srv.Age(), true
		default:
			g.beginFrom(s, next)
		}
	}
}

// errRace has a client try again, which begins after the other one then. Its replica does not do that for it: the process may be dead,
// and the other one its successor.
var errRace = errors.New("quorumlock: another process has resumed this client at the same time")

// detach notes in the log that the client relies on nothing any more.
func (s *served) detach(ctx context.Context) error {
	if s.first == 0 {
		return protocol.ErrMalformed
	}
	detachIn := func(g *serverGroup) error {
		for turn := s.first / sessions.Numbers; ; g.beginFrom(s, (turn+1)*sessions.Numbers) {
			if p, err := g.processOf(s.id); err != nil || ctx.Err() != nil || p.Batch/sessions.Numbers > turn {
				return errors.Join(err, ctx.Err())
			}
		}
	}
	if err := detachIn(s.srv.groups[0]); err != nil { // no group may be ahead of the first, which numbers the incarnations
		return err
	}
	return proc.Parallel(s.srv.groups[1:], detachIn)
}

// beginFrom proposes that another incarnation of a client begins, once.
func (g *serverGroup) beginFrom(s *served, first uint64) {
	g.ProposeCommands(wire.Command{
		Op: wire.Resume, Replica: s.id.Replica, Epoch: s.id.Epoch, Renewal: first, Extras: new(wire.Extras)})
	if p, err := g.processOf(s.id); err == nil && p.Batch < first { // it was dropped
		g.srv.Sleep(backoff.DefaultMin, s.ctx.Done())
	}
}

// processOf returns what the state has of a client.
func (g *serverGroup) processOf(id sessions.ID) (p sessions.Process, err error) {
	g.Machine.View(func(state lockfsm.View) {
		if own := state.Registry().Process(id.Replica, id.Epoch); own != nil {
			p = *own
		} else {
			err = errForgotten
		}
	})
	return p, err
}
