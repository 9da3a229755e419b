package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/benbjohnson/clock"
	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/state/wire"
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
	usage    tenant.Usage

	full error // why the last entry gets none of its locks, or nil; only the goroutine that handles entries uses it
}

// serve sets a link up, calls run with its first frame, and cleans up after it. run must stop the handshake's timer.
func (srv *Server) serve(
	ctx context.Context, caller *link.Caller, stream link.Stream, run func(s *served, first []byte, handshakeTimer *clock.Timer) error,
) error {
	if !srv.TrackGoroutine() {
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

	timer := srv.Clock.AfterFunc(protocol.HandshakeTimeout(srv.ElectionTimeout), func() { s.end(errHandshake) })
	defer timer.Stop()
	first, err := s.stream.Receive()
	if err == nil {
		err = run(s, first, timer)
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
		under: make(chan struct{}, 2*limits.MaxInflightBatches*len(srv.groups)), questions: make(chan struct{}, maxQuestions),
		late: make(chan struct{}, maxLate), listing: semaphore.NewWeighted(1), near: caller.Replica && link.IsDirect(stream),
		streams: make(map[uint64]*answering), batch: make([]uint64, len(srv.groups)), active: make([]int64, len(srv.groups)),
	}
	s.ctx, s.end = context.WithCancelCause(ctx)
	if caller.Authorize != nil {
		s.gate = link.NewGate(s.ctx, caller)
	}
	return s
}

// receiveLoop handles the frames of a client until its link fails. handleStreams takes those of multiplexed streams, which
// have their own rate limit. It is nil if the link may have none.
func (s *served) receiveLoop(handleStreams func(s *served, frame []byte) error) (err error) {
	for pace := rate.NewLimiter(maxFrames, maxFrames); err == nil; {
		var frame []byte
		switch frame, err = s.receive(); {
		case err != nil:
		case handleStreams != nil && protocol.IsStreams(frame):
			err = handleStreams(s, frame)
		default:
			if err = s.handleFrame(frame, true); err == nil && !s.caller.Replica {
				err = pace.Wait(s.ctx)
			}
		}
	}
	return err
}

// handleFrame handles an entry or a query of the client.
func (s *served) handleFrame(frame []byte, mayBlock bool) error {
	if len(frame) > 0 {
		switch frame[0] {
		case protocol.FrameEntry:
			group, entry, err := protocol.SplitGroup(frame, len(s.srv.groups))
			if err != nil {
				return err
			}
			return s.srv.role.handleEntry(s, s.srv.groups[group], entry, mayBlock)
		case protocol.FrameQuery:
			var q protocol.Query
			if err := protocol.ReadJSON(frame, &q); err != nil {
				return err
			}
			return s.hearQuestion(q.Clipped())
		}
	}
	return fmt.Errorf("%w: unknown", protocol.ErrMalformed)
}

// decode decodes an entry of the client into e, and checks that the client may propose it. checkCommand rejects commands
// that belong in another log.
func (s *served) decode(g *serverGroup, entry []byte, e *wire.Entry, checkCommand func(*serverGroup, *wire.Command) error) error {
	switch err := wire.DecodeEntry(entry, e); {
	case err != nil:
		return fmt.Errorf("%w: %w", protocol.ErrMalformed, err)
	case e.Replica != s.id.Replica || e.Epoch != s.id.Epoch:
		return fmt.Errorf("%w: it speaks as %d.%d", protocol.ErrMalformed, e.Replica, e.Epoch)
	case wire.VersionOf(entry) > g.Level():
		return fmt.Errorf("%w: entry of version %d", protocol.ErrMalformed, wire.VersionOf(entry))
	case e.At < -1<<45 || e.At >= 1<<47: // the years 855 to 6429: readers get the time in JSON, which has none beyond 9999
		return fmt.Errorf("%w: entry with the time %d", protocol.ErrMalformed, e.At)
	case e.Batch == 0 && len(e.Commands) > 0, len(e.Commands) > limits.MaxBatchCommands, len(entry) > limits.MaxClientEntry:
		return fmt.Errorf("%w: batch %d of %d commands, %d bytes", protocol.ErrMalformed, e.Batch, len(e.Commands), len(entry))
	}
	for i := range e.Commands {
		c := &e.Commands[i]
		if !protocol.ClientMayPropose(s.id.Replica, c) {
			return fmt.Errorf("%w: no client may %s", protocol.ErrMalformed, c.Op)
		}
		if err := checkCommand(g, c); err != nil {
			return err
		}
	}
	return nil
}
