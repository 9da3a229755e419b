package quorumlock

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// This file has the reads of clients: the replica behind the link answers as it would answer its own process.

const (
	// streamAhead is how many answers to one question may be on their way to a client, and streamAtOnce how many locks
	// and events are in one. The first answers of a list have streamAtFirst.
	streamAhead   = 4
	streamAtOnce  = 256
	streamAtFirst = 16
)

// A sentEvent is an event on its way to a client. JSON takes its Cause for that of the Event.
type sentEvent struct {
	Event
	Cause lockfsm.Cause `json:",omitempty"`
	Note  string        `json:",omitempty"`
}

// list is Node.List over the link. When the link ends, another replica goes on after the last name.
func (u *uplink) list(ctx context.Context, prefix, after string) iter.Seq2[LockInfo, error] {
	return func(yield func(LockInfo, error) bool) {
		q, over := question{What: askLocks, Prefix: prefix, After: after}, false
		err := eachAnswer(ctx, u, func() *question {
			if over {
				return nil
			}
			return &q
		}, func(locks []LockInfo) bool {
			over = len(locks) == 0 // so the last answer says that there are no more
			for _, l := range locks {
				if over = !yield(l, nil); over {
					break
				}
				q.After = l.Name
			}
			return !over
		})
		if err != nil {
			yield(LockInfo{}, err)
		}
	}
}

// watchOver is Watch on a client. When the link ends, another replica begins anew, after EventMissed: it has applied
// all that the former one has told.
func (u *uplink) watchOver(ctx context.Context, prefix string, yield func(Event, error) bool) {
	begun, over := false, false
	err := eachAnswer(ctx, u, func() *question {
		if over || begun && !yield(Event{Kind: EventMissed}, nil) {
			over = true
			return nil
		}
		begun = false
		return &question{What: askWatch, Prefix: prefix}
	}, func(events []sentEvent) bool {
		for _, e := range events {
			if e.Cause != 0 {
				e.Event.Cause = endOf(&lockfsm.Effect{Cause: e.Cause, Note: e.Note})
			}
			if begun, over = true, !yield(e.Event, nil); over {
				break
			}
		}
		return !over
	})
	if begun && errors.Is(err, ctx.Err()) {
		err = ctx.Err()
	}
	if !over {
		yield(Event{}, err)
	}
}

// eachAnswer asks a question that has many answers, over one link after the other, until there is none to ask.
func eachAnswer[T any](ctx context.Context, u *uplink, next func() *question, each func(T) bool) error {
	n, err := u.n, checkCtx(ctx)
	for err == nil {
		if err = atOnce(n.groups, func(g *group) error { return g.settleDebts(ctx) }); err != nil {
			break
		}
		q, linked := next(), n.bell.hear()
		if q == nil {
			return nil
		}
		if i := u.pose(*q, streamAhead); i != nil {
			err = followAnswers(ctx, i, each)
			i.followUp(question{What: askEnd})
			i.drop()
		}
		switch {
		case err == errOver:
			return nil
		case n.err() != nil:
			err = n.err()
		case ctx.Err() != nil:
			err = noAnswer(ctx.Err(), n.groups)
		default:
			n.later(maxBackoff, ctx.Done(), linked)
		}
	}
	return err
}

// errOver says that nobody wants further answers.
var errOver = errors.New("over")

// followAnswers reads answers for as long as they come.
func followAnswers[T any](ctx context.Context, i *inquiry, each func(T) bool) error {
	for {
		a, ok := i.nextAnswer(ctx)
		if err := a.err(); !ok || a.Failed || err != nil {
			return err
		}
		var v T
		if err := json.Unmarshal(a.Body, &v); err != nil {
			return err
		}
		if !each(v) {
			return errOver
		}
		i.followUp(question{What: askMore})
	}
}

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
			ctx, cancel := s.n.clk.WithTimeout(s.ctx, 4*s.n.opts.ElectionTimeout)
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
func (n *Node) readFor(ctx context.Context, q question) (any, error) {
	switch q.What {
	case askLock:
		return n.Describe(ctx, q.Name)
	case askSessions:
		return n.Sessions(ctx)
	case askClients:
		return n.Clients(ctx)
	case askMembers:
		return n.Admin().Members(ctx)
	case askJobs:
		return n.Jobs(ctx, q.Prefix)
	case askTick:
		return n.lastTick(ctx, q.Name), nil
	case askSlot:
		if n.opts.slot != nil {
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
	for l, err := range w.s.n.listHere(w.ctx, w.question.Prefix, w.question.After) {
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
	w.s.n.watchHere(w.ctx, w.question.Prefix, func(e Event, err error) bool {
		if err != nil {
			return false
		}
		x := sentEvent{Event: e}
		x.Cause, x.Note = causeOf(e.Cause)
		some = append(some, x)
		size, length = size+1+len(e.Locks), length+e.size()
		return size < streamAtOnce && length < partSize || flush()
	}, flush)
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
	to, err := s.n.fast.dial(h)(s.ctx)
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
		if err := s.mayAsk(s.ctx, q.clipped(), FastPrefix); err != nil {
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
