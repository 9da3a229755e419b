package quorumlock

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
)

// Describe implements protocol.Reader and holder.Backend.
func (u *uplink) Describe(ctx context.Context, name string) (LockInfo, error) {
	return fetch[LockInfo](ctx, u, question{What: askLock, Name: name}, u.n.groupOf(name))
}

// Sessions implements protocol.Reader.
func (u *uplink) Sessions(ctx context.Context) ([]SessionInfo, error) {
	return fetchAll[[]SessionInfo](ctx, u, question{What: askSessions})
}

// Jobs implements protocol.Reader.
func (u *uplink) Jobs(ctx context.Context, prefix string) ([]JobInfo, error) {
	return fetchAll[[]JobInfo](ctx, u, question{What: askJobs, Prefix: prefix})
}

// Clients returns the clients that the cluster knows.
func (u *uplink) Clients(ctx context.Context) ([]ClientInfo, error) {
	return fetchAll[[]ClientInfo](ctx, u, question{What: askClients})
}

// Members returns the replicas of the cluster.
func (u *uplink) Members(ctx context.Context) ([]Member, error) {
	return fetch[[]Member](ctx, u, question{What: askMembers})
}

// fetchAll is fetch for a question about all groups.
func fetchAll[T any](ctx context.Context, u *uplink, q question) (T, error) {
	return fetch[T](ctx, u, q, u.n.allGroups()...)
}

// fetch has the replica behind the link of a client answer, once what calls of this process left to be done in some
// groups is done.
func fetch[T any](ctx context.Context, u *uplink, q question, groups ...*group) (v T, err error) {
	if err = checkCtx(ctx); err != nil {
		return v, err
	}
	if err = atOnce(groups, func(g *group) error { return g.settleDebts(ctx) }); err == nil {
		err = u.ask(ctx, q, &v)
	}
	return v, err
}

// ask has a replica answer a question, and another one if need be, and reads the answer into v.
func (u *uplink) ask(ctx context.Context, q question, v any) error {
	n, begun := u.n, u.n.age()
	for {
		linked := n.bell.hear()
		a, ok := u.try(ctx, q)
		switch {
		case ok && a.err() != nil:
			return a.err()
		case ok && !a.Failed:
			return json.Unmarshal(a.Body, v)
		}
		n.later(maxBackoff, ctx.Done(), linked)
		switch {
		case n.err() != nil:
			return n.err()
		case ctx.Err() != nil && n.age()-begun >= n.ElectionTimeout:
			return withCtx(u.NoQuorum(), ctx.Err())
		case ctx.Err() != nil:
			return n.noAnswer(ctx.Err())
		}
	}
}

// try asks once.
func (u *uplink) try(ctx context.Context, q question) (a answer, ok bool) {
	i := u.pose(q, 1)
	if i == nil {
		return a, false
	}
	defer i.drop()
	return i.nextAnswer(ctx)
}

// An inquiry is a question that was sent over one link.
type inquiry struct {
	u       *uplink
	stream  link.Stream
	number  uint64
	answers chan answer // closed when the link ends
}

// pose sends a question that has so many answers at once, at most. It returns nil if there is no link.
func (u *uplink) pose(q question, answers int) *inquiry {
	u.mu.Lock()
	i := &inquiry{u: u, stream: u.current(), answers: make(chan answer, answers)}
	if i.stream == nil {
		u.mu.Unlock()
		return nil
	}
	u.asked++
	i.number, q.Number = u.asked, u.asked
	u.questions[i.number] = i.answers
	u.mu.Unlock()
	i.followUp(q)
	return i
}

func (i *inquiry) followUp(q question) {
	q.Number = i.number
	i.u.sendOver(i.stream, jsonFrame(frameQuestion, q))
}

// nextAnswer returns the next answer, unless the link, ctx or the node ends.
func (i *inquiry) nextAnswer(ctx context.Context) (a answer, ok bool) {
	select {
	case a, ok = <-i.answers:
	case <-ctx.Done():
	case <-i.u.n.ctx.Done():
	}
	return a, ok
}

func (i *inquiry) drop() {
	i.u.mu.Lock()
	defer i.u.mu.Unlock()
	delete(i.u.questions, i.number)
}

// answered passes an answer on to whoever still waits for it.
func (u *uplink) answered(a answer) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	c := u.questions[a.Number]
	if c == nil {
		return nil
	}
	select {
	case c <- a:
		return nil
	default:
		return fmt.Errorf("%w: answer that was not asked for", errLink)
	}
}

// ListAfter implements protocol.Reader. When the link ends, another replica goes on after the last name.
func (u *uplink) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[LockInfo, error] {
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

// Watch implements protocol.Reader. When the link ends, another replica begins anew, after EventMissed: it has applied
// all that the former one has told.
func (u *uplink) Watch(ctx context.Context, prefix string, yield func(Event, error) bool) {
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
		if err = n.settleDebts(ctx); err != nil {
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
			err = n.noAnswer(ctx.Err())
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
