package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A served is a client that has its link to this replica.
type served struct {
	srv       *Server
	caller    *link.Caller
	gate      *link.Gate // nil if it may do everything
	id        sessions.ID
	hello     protocol.Hello
	first     uint64 // from where its incarnation counts, if it can be resumed
	stream    link.Stream
	ahead     chan []byte // gets the frame after the hello; nil unless that is being read
	ctx       context.Context
	end       context.CancelCauseFunc
	under     chan struct{}       // has a token for each proposal under way
	questions chan struct{}       // and for each question
	late      chan struct{}       // and for each request that waits for a decision
	passed    time.Duration       // when a renewal was passed on last; of who reads alone
	listing   *semaphore.Weighted // held while a list is read for it, which may wait for a quorum
	entries   proc.Broadcast      // signals each entry that it sends to a slot
	work      sync.WaitGroup
	body      []byte     // of whoever sends: room for notices
	near      bool       // it is in this process
	carried   bool       // it is a stream of another connection
	impatient bool       // hearInline runs
	streamsOf streams    // of who reads alone
	sending   sync.Mutex // see transmit

	// guarded by Env.Mu
	out      []outgoing
	sent     []outgoing      // room for the next ones
	spare    outgoing        // room for the next notices
	writing  bool            // somebody sends them
	size     int             // about how many bytes wait in out
	shown    []bool          // by group: it was shown the state, and is told what follows
	batch    []uint64        // by group: the last one that was applied, as it was told
	renewals []passedRenewal // by group
	active   []int64         // by group: see pacer.count
	idle     int             // how many of its batches had no effect since the last one that had
	reprieve reprieve
	streams  map[uint64]*answering // questions with many answers, by number
	tally
}

// Serve serves a client until its link or this node ends.
func (srv *Server) Serve(ctx context.Context, caller *link.Caller, stream link.Stream) error {
	if !srv.Enter() {
		return srv.Err()
	}
	defer srv.Goroutines.Done()

	s := srv.newServed(ctx, caller, stream)
	defer s.work.Wait()
	defer s.closeStreams()
	defer s.leave()
	defer s.end(nil)
	defer context.AfterFunc(srv.Ctx, func() { s.end(srv.Err()) })()
	closed := make(chan struct{})
	context.AfterFunc(s.ctx, func() {
		defer close(closed)
		stream.Close()
	})
	defer func() {
		s.end(nil)
		<-closed
	}()

	late := srv.Clock.AfterFunc(protocol.HandshakeTimeout(srv.ElectionTimeout), func() { s.end(errHandshake) })
	err := s.welcome(late)
	late.Stop()
	if err == nil {
		defer s.endWithQuorum()()
	}
	if caller.Replica {
		link.Direct(stream, s.hearEntry, s)
	}
	if inner, ok := stream.(*mux.Stream); ok && err == nil {
		inner.Inline(s.hearInline)
	}
	for pace := rate.NewLimiter(maxFrames, maxFrames); err == nil; {
		var frame []byte
		if frame, err = s.receive(); err == nil && protocol.IsStreams(frame) && srv.cfg.Slots != nil {
			err = s.hearStreams(frame)
			continue
		}
		if err == nil {
			err = s.hear(frame)
		}
		if err == nil && !caller.Replica {
			err = pace.Wait(s.ctx)
		}
	}
	s.end(err)
	if err = context.Cause(s.ctx); errors.Is(err, protocol.ErrMalformed) || errors.Is(err, errSlow) || errors.Is(err, errHandshake) {
		srv.complaints.Do(func() {
			srv.Log.Warn("link of a client closed", "client", s.id.Replica, "name", caller.Name, "host", caller.Host, "err", err)
		})
	}
	return err
}

func (srv *Server) newServed(ctx context.Context, caller *link.Caller, stream link.Stream) *served {
	_, carried := stream.(*mux.Stream)
	if !carried { // else its connection is counted
		stream = srv.metered.Stream(stream)
	}
	s := &served{
		srv: srv, caller: caller, stream: stream, carried: carried,
		shown: make([]bool, len(srv.groups)), renewals: make([]passedRenewal, len(srv.groups)),
		under: make(chan struct{}, 2*limits.Window*len(srv.groups)), questions: make(chan struct{}, maxQuestions),
		late: make(chan struct{}, maxLate), listing: semaphore.NewWeighted(1), near: caller.Replica && link.IsDirect(stream),
		streams: make(map[uint64]*answering), batch: make([]uint64, len(srv.groups)), active: make([]int64, len(srv.groups)),
	}
	s.ctx, s.end = context.WithCancelCause(ctx)
	if caller.Authorize != nil {
		s.gate = link.NewGate(s.ctx, caller)
	}
	return s
}

// hear acts on a frame of the client.
func (s *served) hear(frame []byte) error {
	if len(frame) > 0 {
		switch frame[0] {
		case protocol.FrameEntry:
			group, entry, err := protocol.SplitGroup(frame, len(s.srv.groups))
			if err != nil {
				return err
			}
			return s.propose(s.srv.groups[group], entry)
		case protocol.FrameQuestion:
			var q protocol.Question
			if err := protocol.ReadJSON(frame, &q); err != nil {
				return err
			}
			return s.hearQuestion(q.Clipped())
		}
	}
	return fmt.Errorf("%w: unknown", protocol.ErrMalformed)
}

// hearEntry is hear in the goroutine of who sends the frame, if that is in this process. It leaves questions to the link's own.
func (s *served) hearEntry(frame []byte) bool {
	if len(frame) == 0 || frame[0] != protocol.FrameEntry {
		return false
	}
	if err := s.hear(frame); err != nil {
		s.end(err)
	}
	return true
}

// ApplyEntry is hearEntry for an entry that was not made a frame.
func (s *served) ApplyEntry(group int, e wire.Entry) {
	err := s.here(func() error {
		return s.srv.cfg.Slot.Log.Apply(s.ctx, func(index uint64) { s.srv.groups[group].Machine.ApplyDecoded(index, &e) })
	})
	if err != nil {
		s.end(err)
	}
}

// endWithQuorum has a link end when this replica loses its quorum, after a notice that says who is missing.
func (s *served) endWithQuorum() (stop func() bool) {
	quorum := s.srv.cfg.Quorum()
	return context.AfterFunc(quorum, func() {
		why := context.Cause(quorum)
		outage, _ := errors.AsType[*locktype.NoQuorumError](why)
		s.srv.Mu.Lock()
		defer s.srv.Mu.Unlock()
		_, term := s.srv.groups[0].LeaderLocked()
		notice := protocol.LeaderNotice{Term: term, Missing: outage.Health.Summary}
		s.putLocked(outgoing{frame: protocol.JSONFrame(protocol.FrameLeader, notice), last: why})
	})
}
