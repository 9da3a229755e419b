package simlog

import (
	"context"
	"errors"
	"slices"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

var errNoWay = errors.New("simlog: no way to the replica")

// Connect makes a stream to another replica. What is sent while either is cut off arrives when it is no more, as over TCP.
func (h host) Connect(ctx context.Context, replica uint64) (raft.Stream, error) {
	from := h[0]
	s := from.sim
	s.Mu.Lock()
	defer s.Mu.Unlock()
	if replica == s.Dark {
		s.Mu.Unlock()
		<-ctx.Done()
		s.Mu.Lock()
		return nil, ctx.Err()
	}
	to := s.Replicas[replica]
	if to == nil || !from.passes() || !to.passes() || to.ev.OnStream == nil {
		return nil, errNoWay
	}
	up, down := &pipe{from: from, to: to}, &pipe{from: to, to: from}
	to.applier.Add(1)
	go func() {
		defer to.applier.Done()
		theirs := &stream{in: up, out: down}
		defer theirs.Close()
		to.ev.OnStream(from.Id, theirs)
	}()
	return &stream{in: down, out: up}, nil
}

// passes reports whether anything comes to the replica and from it. sim.Mu is held.
func (r *Replica) passes() bool { return !r.down && !r.Cut && !r.Mute && !r.Apart }

// A pipe is one direction of a stream. The sim's Mu guards it.
type pipe struct {
	from, to *Replica
	frames   [][]byte
	closed   bool
	changed  event
}

type stream struct{ in, out *pipe }

func (s *stream) Send(frame []byte) error {
	sim := s.out.from.sim
	sim.Mu.Lock()
	defer sim.Mu.Unlock()
	if s.out.closed || s.out.from.down {
		return errNoWay
	}
	s.out.frames = append(s.out.frames, slices.Clone(frame))
	s.out.changed.broadcast()
	return nil
}

func (s *stream) Receive() ([]byte, error) {
	p, sim := s.in, s.in.to.sim
	for {
		sim.Mu.Lock()
		switch {
		case p.closed || p.to.down || p.from.down:
			sim.Mu.Unlock()
			return nil, errNoWay
		case len(p.frames) > 0 && p.to.passes() && p.from.passes():
			frame := p.frames[0]
			p.frames = p.frames[1:]
			sim.Mu.Unlock()
			return frame, nil
		}
		changed, rewired := p.changed.next(), sim.rewired.next()
		sim.Mu.Unlock()
		select {
		case <-changed:
		case <-rewired:
		}
	}
}

func (s *stream) Close() {
	sim := s.in.to.sim
	sim.Mu.Lock()
	defer sim.Mu.Unlock()
	s.in.closed, s.out.closed = true, true
	s.in.changed.broadcast()
	s.out.changed.broadcast()
}
