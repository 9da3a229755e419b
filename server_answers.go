package quorumlock

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
)

// hearQuestion has a question answered beside. What else the client says, its renewals above all, never waits for that.
func (s *served) hearQuestion(q question) error {
	switch q.What {
	case askWatch, askLocks, askHosted, askMore, askEnd:
		return s.hearOfStream(q)
	}
	select {
	case s.questions <- struct{}{}:
		s.work.Go(func() {
			defer func() { <-s.questions }()
			ctx, cancel := s.n.clk.WithTimeout(s.ctx, 4*s.n.ElectionTimeout)
			defer cancel()
			s.reply(s.answerTo(ctx, q))
		})
	default:
		s.reply(answer{Number: q.Number, Failed: true})
	}
	return nil
}

func (s *served) reply(a answer) { s.put(jsonFrame(frameAnswer, a)) }

// answerTo answers a question, if the client may ask it.
func (s *served) answerTo(ctx context.Context, q question) answer {
	a := answer{Number: q.Number}
	var v any
	err := s.mayAsk(ctx, q, "")
	switch {
	case ctx.Err() != nil: // an empty answer would say that nobody has the lock
		err = ctx.Err()
	case err != nil:
		a.refusal = refusalFor(err)
		return a
	case q.What == askDetach:
		err = s.detach(ctx)
	default:
		v, err = s.n.readFor(ctx, q)
	}
	if a.Unknown = errors.Is(err, errLink); err != nil {
		a.Failed = !a.Unknown
		return a
	}
	a.Body, err = json.Marshal(v)
	a.Failed = err != nil
	return a
}

// mayAsk asks the application whether the client may ask something. whole is the prefix of all that is behind the link.
func (s *served) mayAsk(ctx context.Context, q question, whole string) error {
	switch q.What {
	case askLock:
		return s.may(ctx, link.VerbDescribe, q.Name)
	case askTick:
		return s.may(ctx, link.VerbClaim, q.Name)
	case askQuorum, askDetach:
		return nil
	case askLocks:
		if q.Prefix == slotPrefix { // who owns the slots is no secret: a client has to know it for any list of the fast tier
			return nil
		}
	case askWatch, askJobs:
	default: // no prefix narrows the answer
		q.Prefix = whole
	}
	return s.may(ctx, link.VerbList, q.Prefix)
}

// readFor answers a question, as this replica would answer its own process.
func (n *server) readFor(ctx context.Context, q question) (any, error) {
	switch q.What {
	case askLock:
		return n.cfg.reader.Describe(ctx, q.Name)
	case askSessions:
		return n.cfg.reader.Sessions(ctx)
	case askClients:
		return n.Clients(ctx)
	case askMembers:
		return n.cfg.members(ctx)
	case askJobs:
		return n.cfg.reader.Jobs(ctx, q.Prefix)
	case askTick:
		return n.local.LastTick(ctx, q.Name), nil
	case askSlot:
		if n.cfg.slot != nil {
			return n.countSlot(), nil
		}
	case askQuorum:
		if q.Group >= 0 && q.Group < len(n.groups) {
			return nil, n.groups[q.Group].barrier(ctx)
		}
	}
	return nil, errLink
}

// hearOfStream begins a stream of answers, ends it, or goes on with it. What has ended already is of no interest.
func (s *served) hearOfStream(q question) error {
	w := s.streams[q.Number]
	switch q.What {
	case askWatch, askLocks, askHosted:
		switch {
		case w != nil:
			return fmt.Errorf("%w: a question twice", errLink)
		case q.What == askHosted && q.Hosted == nil, q.Hosted != nil && !s.caller.Replica:
			return fmt.Errorf("%w: no replica asks", errLink)
		case len(s.streams) >= maxStreams && !s.caller.Replica:
			s.reply(answer{Number: q.Number, refusal: refusal{Busy: "too many watches and lists at once"}})
			return nil
		}
		w = &answering{s: s, question: q, room: make(chan struct{}, streamAhead)}
		for range streamAhead {
			w.room <- struct{}{}
		}
		w.ctx, w.end = context.WithCancel(s.ctx)
		s.streams[q.Number] = w
		s.work.Go(w.run)
	case askEnd:
		if w != nil {
			w.end()
			delete(s.streams, q.Number)
		}
	case askMore:
		if w == nil {
			return nil
		}
		select {
		case w.room <- struct{}{}:
		default:
			return fmt.Errorf("%w: more answers read than sent", errLink)
		}
	}
	return nil
}

// An answering is a question of a client that has many answers.
type answering struct {
	s        *served
	question question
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
		w.s.reply(answer{Number: w.question.Number, refusal: refusalFor(err)})
	case w.question.What == askWatch:
		w.tellEvents()
	case w.question.What == askHosted:
		w.s.reply(w.s.n.answerHosted(w.ctx, w.question))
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
	w.s.reply(answer{Number: w.question.Number, Failed: err != nil, Body: body})
	return err == nil
}

func (w *answering) tellLocks() {
	// A client's lists are read in turn, since each costs much, but none waits for the client to read another.
	turn := &w.s.listing
	tell := func(some []LockInfo) bool {
		turn.Unlock()
		defer turn.Lock()
		return w.tellSome(some)
	}
	turn.Lock()
	defer turn.Unlock()
	tellParts := func(some []LockInfo) bool {
		for part := range inParts(some) {
			if !tell(part) {
				return false
			}
		}
		return true
	}
	// The answers start small and grow with the list: what is sent ahead is wasted on a client that wants one page.
	var some []LockInfo
	sent := 0
	for l, err := range w.s.n.local.ListAfter(w.ctx, w.question.Prefix, w.question.After) {
		if err != nil {
			return // the link ends, or the client has gone
		}
		if some = append(some, l); len(some) == min(max(sent/8, streamAtFirst), streamAtOnce) {
			if !tellParts(some) {
				return
			}
			some, sent = some[:0], sent+len(some)
		}
	}
	if tellParts(some) {
		tell([]LockInfo{})
	}
}

// tellEvents sends what a watch tells. While the client reads nothing, the watch falls behind like any other.
func (w *answering) tellEvents() {
	var some []sentEvent
	size, length := 0, 0
	flush := func() bool {
		if size == 0 {
			return true
		}
		defer func() { some, size, length = some[:0], 0, 0 }()
		return w.tellSome(some)
	}
	w.s.n.local.watchHere(w.ctx, w.question.Prefix, func(e Event, err error) bool {
		if err != nil {
			return false
		}
		x := sentEvent{Event: e}
		x.Cause, x.Note = causeOf(e.Cause)
		some = append(some, x)
		size, length = size+1+len(e.Locks), length+eventSize(&e)
		return size < streamAtOnce && length < partSize || flush()
	}, flush)
}

// countSlot is what the owner of a slot says of it.
func (n *server) countSlot() (s SlotInfo) {
	n.groups[0].fsm.view(func(state lockfsm.View) {
		s.Names = state.Locks()
		for p := range state.Registry().Processes() {
			for own := range p.Sessions() {
				holds, waits := state.Counts(own.ID)
				s.Holds, s.Waits = s.Holds+holds, s.Waits+waits
			}
		}
	})
	return s
}
