package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/locktype"
)

// Describe implements protocol.Reader and session.Backend.
func (u *Conn) Describe(ctx context.Context, name string) (locktype.LockInfo, error) {
	return fetch[locktype.LockInfo](ctx, u, protocol.Query{Kind: protocol.QueryLock, Name: name}, u.manager.GroupOf(name))
}

// Sessions implements protocol.Reader.
func (u *Conn) Sessions(ctx context.Context) ([]locktype.SessionInfo, error) {
	return Ask[[]locktype.SessionInfo](ctx, u, protocol.Query{Kind: protocol.QuerySessions})
}

// Jobs implements protocol.Reader.
func (u *Conn) Jobs(ctx context.Context, prefix string) ([]locktype.JobInfo, error) {
	return Ask[[]locktype.JobInfo](ctx, u, protocol.Query{Kind: protocol.QueryJobs, Prefix: prefix})
}

// Clients returns the clients that the cluster knows.
func (u *Conn) Clients(ctx context.Context) ([]locktype.ClientInfo, error) {
	return Ask[[]locktype.ClientInfo](ctx, u, protocol.Query{Kind: protocol.QueryClients})
}

// Members returns the replicas of the cluster.
func (u *Conn) Members(ctx context.Context) ([]locktype.Member, error) {
	return fetch[[]locktype.Member](ctx, u, protocol.Query{Kind: protocol.QueryMembers})
}

// Ask is fetch for a question about all groups.
func Ask[T any](ctx context.Context, u *Conn, q protocol.Query) (T, error) {
	return fetch[T](ctx, u, q, u.manager.Groups()...)
}

// fetch has the replica behind the link of a client answer, once what calls of this process left to be done in some
// groups is done.
func fetch[T any](ctx context.Context, u *Conn, q protocol.Query, groups ...*session.Group) (v T, err error) {
	if err = check.Context(ctx); err != nil {
		return v, err
	}
	if err = proc.Parallel(groups, func(g *session.Group) error { return g.Flush(ctx) }); err == nil {
		err = u.ask(ctx, q, &v)
	}
	return v, err
}

// ask has a replica answer a question, and another one if need be, and reads the answer into v.
func (u *Conn) ask(ctx context.Context, q protocol.Query, v any) error {
	hr, begun := u.manager, u.manager.Age()
	for {
		linked := hr.Changed.Wait()
		a, ok := u.try(ctx, q)
		switch {
		case ok && a.Err() != nil:
			return a.Err()
		case ok && !a.Failed:
			return json.Unmarshal(a.Body, v)
		}
		hr.Sleep(backoff.DefaultMax, ctx.Done(), linked)
		switch {
		case hr.Err() != nil:
			return hr.Err()
		case ctx.Err() != nil && hr.Age()-begun >= hr.ElectionTimeout:
			return errs.WithContext(u.NoQuorum(), ctx.Err())
		case ctx.Err() != nil:
			return hr.NoAnswer(ctx.Err())
		}
	}
}

// try asks once.
func (u *Conn) try(ctx context.Context, q protocol.Query) (a protocol.Response, ok bool) {
	i := u.pose(ctx, q, 1)
	if i == nil {
		return a, false
	}
	defer i.drop()
	return i.nextAnswer(ctx)
}

// An inquiry is a question that was sent over one link.
type inquiry struct {
	u       *Conn
	stream  link.Stream
	number  uint64
	offset  uint64                 // of the link's outbox, before the question
	answers chan protocol.Response // closed when the link ends

	ended bool // the replica has sent its last answer
}

// pose sends a question that has so many answers at once, at most. It returns nil if there is no link, or if ctx ends while the
// link is full.
func (u *Conn) pose(ctx context.Context, q protocol.Query, answers int) *inquiry {
	if !outboxOf(u.Current()).awaitRoom(ctx) {
		return nil
	}
	u.mu.Lock()
	i := &inquiry{u: u, stream: u.Current(), answers: make(chan protocol.Response, answers)}
	if i.stream == nil {
		u.mu.Unlock()
		return nil
	}
	u.asked++
	i.number, q.Number = u.asked, u.asked
	u.questions[i.number] = i.answers
	u.mu.Unlock()
	u.role.beforeQuery()
	i.offset = outboxOf(i.stream).offset()
	i.followUp(q)
	return i
}

func (i *inquiry) followUp(q protocol.Query) {
	q.Number = i.number
	sendOver(i.stream, protocol.JSONFrame(protocol.FrameQuery, q))
}

// nextAnswer returns the next answer, unless the link, ctx or the node ends.
func (i *inquiry) nextAnswer(ctx context.Context) (a protocol.Response, ok bool) {
	select {
	case a, ok = <-i.answers:
		if ok {
			outboxOf(i.stream).ack(i.offset)
		}
	case <-ctx.Done():
	case <-i.u.manager.Ctx.Done():
	}
	return a, ok
}

func (i *inquiry) drop() {
	i.u.mu.Lock()
	defer i.u.mu.Unlock()
	delete(i.u.questions, i.number)
}

// answered passes an answer on to whoever still waits for it.
func (u *Conn) answered(a protocol.Response) error {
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
		return fmt.Errorf("%w: answer that was not asked for", protocol.ErrMalformed)
	}
}

// ListAfter implements protocol.Reader. When the link ends, another replica goes on after the last name.
func (u *Conn) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	return func(yield func(locktype.LockInfo, error) bool) {
		q, over := protocol.Query{Kind: protocol.QueryLocks, Prefix: prefix, After: after}, false
		err := Stream(ctx, u, func() *protocol.Query {
			if over {
				return nil
			}
			return &q
		}, func(locks []locktype.LockInfo) bool {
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
			yield(locktype.LockInfo{}, err)
		}
	}
}

// Watch implements protocol.Reader. When the link ends, another replica begins anew, after EventMissed: it has applied
// all that the former one has told.
func (u *Conn) Watch(ctx context.Context, prefix string, yield func(locktype.Event, error) bool) {
	begun, over := false, false
	err := Stream(ctx, u, func() *protocol.Query {
		if over || begun && !yield(locktype.Event{Kind: locktype.EventMissed}, nil) {
			over = true
			return nil
		}
		begun = false
		return &protocol.Query{Kind: protocol.QueryWatch, Prefix: prefix}
	}, func(events []protocol.SentEvent) bool {
		for _, e := range events {
			if e.Cause != 0 {
				e.Event.Cause = machine.EffectError(&lockfsm.Effect{Cause: e.Cause, Note: e.Note})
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
		yield(locktype.Event{}, err)
	}
}

// Stream asks a question that has many answers, over one link after the other, until there is none to ask.
func Stream[T any](ctx context.Context, u *Conn, next func() *protocol.Query, each func(T) bool) error {
	hr, err := u.manager, check.Context(ctx)
	for err == nil {
		if err = hr.Flush(ctx); err != nil {
			break
		}
		q, linked := next(), hr.Changed.Wait()
		if q == nil {
			return nil
		}
		if i := u.pose(ctx, *q, protocol.StreamWindow); i != nil {
			err = followAnswers(ctx, i, each)
			if !i.ended {
				i.followUp(protocol.Query{Kind: protocol.QueryCancel})
			}
			i.drop()
		}
		switch {
		case err == errOver:
			return nil
		case hr.Err() != nil:
			err = hr.Err()
		case ctx.Err() != nil:
			err = hr.NoAnswer(ctx.Err())
		default:
			hr.Sleep(backoff.DefaultMax, ctx.Done(), linked)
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
		i.ended = a.Last
		if err := a.Err(); !ok || a.Failed || err != nil {
			return err
		}
		var v T
		if err := json.Unmarshal(a.Body, &v); err != nil {
			return err
		}
		if !each(v) {
			return errOver
		}
		i.followUp(protocol.Query{Kind: protocol.QueryAck})
	}
}
