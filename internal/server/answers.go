package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/locktype"
)

// hearQuestion has a question answered beside. What else the client says, its renewals above all, never waits for that.
func (s *served) hearQuestion(q protocol.Query) error {
	switch q.Kind {
	case protocol.QueryWatch, protocol.QueryLocks, protocol.QueryService, protocol.QueryAck, protocol.QueryCancel:
		return s.hearOfStream(q)
	}
	select {
	case s.questions <- struct{}{}:
		s.work.Go(func() {
			defer func() { <-s.questions }()
			ctx, cancel := s.srv.Clock.WithTimeout(s.ctx, 4*s.srv.ElectionTimeout)
			defer cancel()
			s.reply(s.answerTo(ctx, q))
		})
	default:
		s.reply(protocol.Response{Number: q.Number, Failed: true})
	}
	return nil
}

func (s *served) reply(a protocol.Response) { s.put(protocol.JSONFrame(protocol.FrameResponse, a)) }

// replyLast sends the last answer of a stream and forgets the stream, so that the client need not end it. It writes in the
// calling goroutine unless another one is writing.
func (s *served) replyLast(a protocol.Response) {
	a.Last = true
	frame := protocol.JSONFrame(protocol.FrameResponse, a)
	s.srv.Mu.Lock()
	delete(s.streams, a.Number)
	writes := !s.writing
	s.writing = true
	s.putLocked(outgoing{frame: frame})
	s.srv.Mu.Unlock()
	if writes {
		s.write()
	}
}

// answerTo answers a question, if the client may ask it.
func (s *served) answerTo(ctx context.Context, q protocol.Query) protocol.Response {
	a := protocol.Response{Number: q.Number}
	var v any
	err := s.mayAsk(ctx, q, "")
	switch {
	case ctx.Err() != nil: // an empty answer would say that nobody has the lock
		err = ctx.Err()
	case err != nil:
		a.Rejection = protocol.RejectionFor(err)
		return a
	case q.Kind == protocol.QueryDetach:
		err = s.detach(ctx)
	default:
		v, err = s.read(ctx, q)
	}
	if a.Unknown = errors.Is(err, protocol.ErrMalformed); err != nil {
		a.Failed = !a.Unknown
		return a
	}
	a.Body, err = json.Marshal(v)
	a.Failed = err != nil
	return a
}

// mayAsk asks the application whether the client may ask something. whole is the prefix of all that is behind the link.
func (s *served) mayAsk(ctx context.Context, q protocol.Query, whole string) error {
	switch q.Kind {
	case protocol.QueryLock:
		return s.may(ctx, link.VerbDescribe, q.Name)
	case protocol.QueryTick:
		return s.may(ctx, link.VerbClaim, q.Name)
	case protocol.QueryQuorum, protocol.QueryDetach:
		return nil
	case protocol.QueryLocks:
		if q.Prefix == shard.SlotPrefix { // who owns the slots is no secret: a client has to know it for any list of the fast tier
			return nil
		}
	case protocol.QueryWatch, protocol.QueryJobs:
	default: // no prefix narrows the answer
		q.Prefix = whole
	}
	return s.may(ctx, link.VerbList, q.Prefix)
}

// read answers a query as this replica would answer its own process.
func (s *served) read(ctx context.Context, q protocol.Query) (any, error) {
	srv := s.srv
	switch q.Kind {
	case protocol.QueryLock:
		return srv.reader.Describe(ctx, q.Name)
	case protocol.QuerySessions:
		return srv.reader.Sessions(ctx)
	case protocol.QueryJobs:
		return srv.reader.Jobs(ctx, q.Prefix)
	case protocol.QueryTick:
		return srv.local.LastTick(ctx, q.Name), nil
	case protocol.QueryQuorum:
		if q.Group >= 0 && q.Group < len(srv.groups) {
			return nil, srv.groups[q.Group].Barrier(ctx)
		}
	}
	return srv.role.query(ctx, s, q)
}

// hearOfStream begins a stream of answers, ends it, or goes on with it. What has ended already is of no interest.
func (s *served) hearOfStream(q protocol.Query) error {
	s.srv.Mu.Lock()
	defer s.srv.Mu.Unlock()
	w := s.streams[q.Number]
	switch q.Kind {
	case protocol.QueryWatch, protocol.QueryLocks, protocol.QueryService:
		switch {
		case w != nil:
			return fmt.Errorf("%w: a question twice", protocol.ErrMalformed)
		case q.Kind == protocol.QueryService && q.Service == nil, q.Service != nil && !s.caller.Replica:
			return fmt.Errorf("%w: no replica asks", protocol.ErrMalformed)
		case len(s.streams) >= maxStreams && !s.caller.Replica:
			busy := protocol.Response{Number: q.Number, Rejection: protocol.Rejection{Busy: "too many watches and lists at once"}}
			s.putLocked(outgoing{frame: protocol.JSONFrame(protocol.FrameResponse, busy)})
			return nil
		}
		w = &answering{s: s, question: q, room: make(chan struct{}, protocol.StreamWindow)}
		for range protocol.StreamWindow {
			w.room <- struct{}{}
		}
		w.ctx, w.end = context.WithCancel(s.ctx)
		s.streams[q.Number] = w
		s.work.Go(w.run)
	case protocol.QueryCancel:
		if w != nil {
			w.end()
			delete(s.streams, q.Number)
		}
	case protocol.QueryAck:
		if w == nil {
			return nil
		}
		select {
		case w.room <- struct{}{}:
		default:
			return fmt.Errorf("%w: more answers read than sent", protocol.ErrMalformed)
		}
	}
	return nil
}

// An answering is a question of a client that has many answers.
type answering struct {
	s        *served
	question protocol.Query
	ctx      context.Context
	end      context.CancelFunc
	room     chan struct{} // has a token for each answer that may be sent
}

func (w *answering) run() {
	defer w.end()
	err := w.s.mayAsk(w.ctx, w.question, "")
	switch {
	case w.ctx.Err() != nil:
	case err != nil:
		w.s.reply(protocol.Response{Number: w.question.Number, Rejection: protocol.RejectionFor(err)})
	case w.question.Kind == protocol.QueryWatch:
		w.tellEvents()
	case w.question.Kind == protocol.QueryService:
		w.s.replyLast(w.s.answerTo(w.ctx, w.question))
	default:
		w.tellLocks()
	}
}

// tellSome sends an answer once the client has read enough of those before.
func (w *answering) tellSome(v any) bool {
	select {
	case <-w.room:
	case <-w.ctx.Done():
		return false
	}
	body, err := json.Marshal(v)
	w.s.reply(protocol.Response{Number: w.question.Number, Failed: err != nil, Body: body})
	return err == nil
}

func (w *answering) tellLocks() {
	// A client's lists are read in turn, since each costs much, but none waits for the client to read another.
	held := false
	take := func() bool {
		held = w.s.listing.Acquire(w.ctx, 1) == nil
		return held
	}
	give := func() {
		if held {
			held = false
			w.s.listing.Release(1)
		}
	}
	tell := func(some []locktype.LockInfo) bool {
		give()
		return w.tellSome(some) && take()
	}
	if !take() {
		return
	}
	defer give()
	tellParts := func(some []locktype.LockInfo) bool {
		for part := range protocol.Chunks(some) {
			if !tell(part) {
				return false
			}
		}
		return true
	}
	// The answers start small and grow with the list: what is sent ahead is wasted on a client that wants one page.
	var some []locktype.LockInfo
	sent := 0
	for l, err := range w.s.srv.local.ListAfter(w.ctx, w.question.Prefix, w.question.After) {
		if err != nil {
			return // the link ends, or the client has gone
		}
		if some = append(some, l); len(some) == min(max(sent/8, protocol.FirstStreamBatch), protocol.StreamBatch) {
			if !tellParts(some) {
				return
			}
			some, sent = some[:0], sent+len(some)
		}
	}
	if tellParts(some) {
		tell([]locktype.LockInfo{})
	}
}

// tellEvents sends what a watch tells. While the client reads nothing, the watch falls behind like any other.
func (w *answering) tellEvents() {
	var some []protocol.SentEvent
	size, length := 0, 0
	flush := func() bool {
		if size == 0 {
			return true
		}
		defer func() { some, size, length = some[:0], 0, 0 }()
		return w.tellSome(some)
	}
	w.s.srv.local.WatchBuffered(w.ctx, w.question.Prefix, func(e locktype.Event, err error) bool {
		if err != nil {
			return false
		}
		x := protocol.SentEvent{Event: e}
		x.Cause, x.Note = machine.CauseOf(e.Cause)
		some = append(some, x)
		size, length = size+1+len(e.Locks), length+protocol.EventSize(&e)
		return size < protocol.StreamBatch && length < protocol.ChunkSize || flush()
	}, flush)
}
