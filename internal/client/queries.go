package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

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

// Describe implements protocol.Reader and session.Backend. It returns the holders and waiters of a lock.
func (c *Conn) Describe(ctx context.Context, name string) (locktype.LockInfo, error) {
	return fetch[locktype.LockInfo](ctx, c, protocol.Query{Kind: protocol.QueryLock, Name: name}, c.manager.GroupOf(name))
}

// Sessions implements protocol.Reader. It returns the open sessions.
func (c *Conn) Sessions(ctx context.Context) ([]locktype.SessionInfo, error) {
	return Query[[]locktype.SessionInfo](ctx, c, protocol.Query{Kind: protocol.QuerySessions})
}

// Jobs implements protocol.Reader. It returns the jobs whose names start with prefix.
func (c *Conn) Jobs(ctx context.Context, prefix string) ([]locktype.JobInfo, error) {
	return Query[[]locktype.JobInfo](ctx, c, protocol.Query{Kind: protocol.QueryJobs, Prefix: prefix, OneJob: protocol.OneJobPreferred(ctx)})
}

// Clients returns the clients that the cluster knows.
func (c *Conn) Clients(ctx context.Context) ([]locktype.ClientInfo, error) {
	return Query[[]locktype.ClientInfo](ctx, c, protocol.Query{Kind: protocol.QueryClients})
}

// Members returns the replicas of the cluster.
func (c *Conn) Members(ctx context.Context) ([]locktype.Member, error) {
	return fetch[[]locktype.Member](ctx, c, protocol.Query{Kind: protocol.QueryMembers})
}

// Query returns the server's decoded response to q. It first waits for this process's pending commands in all groups.
func Query[T any](ctx context.Context, c *Conn, q protocol.Query) (T, error) {
	return fetch[T](ctx, c, q, c.manager.Groups()...)
}

// fetch sends q to the server and returns the decoded response. It first flushes the given groups, so that the read
// reflects the commands that earlier calls in this process left pending.
func fetch[T any](ctx context.Context, c *Conn, q protocol.Query, groups ...*session.Group) (v T, err error) {
	if err = check.Context(ctx); err != nil {
		return v, err
	}
	if err = proc.Parallel(groups, func(g *session.Group) error { return g.Flush(ctx) }); err == nil {
		err = c.query(ctx, q, &v)
	}
	return v, err
}

// query sends q and decodes the response into v. It retries, on a new link if necessary, until a server responds or ctx
// is done.
func (c *Conn) query(ctx context.Context, q protocol.Query, v any) error {
	m, start := c.manager, c.manager.Uptime()
	for {
		linkChanged := m.Changed.Wait() // a channel, closed on the next change
		resp, ok := c.queryOnce(ctx, q)
		switch {
		case ok && resp.Err() != nil:
			return resp.Err()
		case ok && !resp.ServerFailed:
			return protocol.UnmarshalResponse(resp.Body, v)
		}
		m.Sleep(backoff.DefaultMax, ctx.Done(), linkChanged)
		switch {
		case m.Err() != nil:
			return m.Err()
		case ctx.Err() != nil && m.Uptime()-max(start, time.Duration(c.lastResponseAt.Load())) >= m.ResponseTimeout():
			return errs.WithContext(c.NoQuorum(), ctx.Err())
		case ctx.Err() != nil:
			return m.NoResponseError(ctx.Err())
		}
	}
}

// queryOnce sends q and waits for the response, without retrying. ok is false if no response arrived.
func (c *Conn) queryOnce(ctx context.Context, q protocol.Query) (resp protocol.Response, ok bool) {
	// A burst waits here, where it delays no renewal and the server need not refuse it.
	if c.querySem.Acquire(ctx, 1) != nil {
		return resp, false
	}
	defer c.querySem.Release(1)
	pq := c.startQuery(ctx, q, 1 /* window */)
	if pq == nil {
		return resp, false
	}
	defer pq.unregister()
	return pq.receive(ctx)
}

// A pendingQuery is a query that was sent over one link (connection to a server) and awaits its responses.
type pendingQuery struct {
	conn      *Conn
	stream    link.Stream
	number    uint64
	offset    uint64                 // bytes sent through the link's outbox (send queue) before the query
	responses chan protocol.Response // closed when the link ends

	finished bool // the server has sent its last response
}

// startQuery sends q and buffers up to window responses to it. It returns nil if there is no link, or if ctx is done
// while the link's outbox is full.
func (c *Conn) startQuery(ctx context.Context, q protocol.Query, window int) *pendingQuery {
	if !outboxOf(c.Current()).awaitCapacity(ctx) {
		return nil
	}
	pq := c.registerQuery(window)
	if pq == nil {
		return nil
	}
	c.hooks.beforeQuery() // an idle client may have paused its lease renewals, and must resume them
	pq.offset = outboxOf(pq.stream).offset()
	pq.send(q.TruncateStrings()) // the server would close the link on an overlong frame
	return pq
}

// registerQuery returns a query on the current link that is yet to be sent, or nil if there is no link.
func (c *Conn) registerQuery(window int) *pendingQuery {
	c.mu.Lock()
	defer c.mu.Unlock()
	stream := c.Current()
	if stream == nil {
		return nil
	}
	c.lastQuery++
	pq := &pendingQuery{conn: c, stream: stream, number: c.lastQuery, responses: make(chan protocol.Response, window)}
	c.pending[pq.number] = pq.responses
	return pq
}

// send sends q under the number of this query: first the query itself, then any QueryAck or QueryCancel.
func (pq *pendingQuery) send(q protocol.Query) {
	q.Number = pq.number
	sendOrClose(pq.stream, protocol.JSONFrame(protocol.FrameQuery, q))
}

// receive returns the next response. ok is false if the link ends, ctx is done or the session manager closes first.
func (pq *pendingQuery) receive(ctx context.Context) (resp protocol.Response, ok bool) {
	select {
	case resp, ok = <-pq.responses:
		if ok {
			outboxOf(pq.stream).ack(pq.offset) // a response proves that the server has read all bytes before the query
		}
	case <-ctx.Done():
	case <-pq.conn.manager.Ctx.Done():
	}
	return resp, ok
}

// hasQueries reports whether a query is pending.
func (c *Conn) hasQueries() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.pending) > 0
}

// unregister stops the delivery of responses to this query.
func (pq *pendingQuery) unregister() {
	pq.conn.mu.Lock()
	defer pq.conn.mu.Unlock()
	delete(pq.conn.pending, pq.number)
}

// deliverResponse passes a response to its pending query, or drops it if the query was abandoned.
func (c *Conn) deliverResponse(encoded []byte) error {
	var resp protocol.Response
	if err := protocol.UnmarshalResponse(encoded, &resp); err != nil {
		return fmt.Errorf("%w: %.256v", protocol.ErrMalformed, err)
	}
	if !resp.ServerFailed {
		c.lastResponseAt.Store(int64(c.manager.Uptime()))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	responses := c.pending[resp.Number]
	if responses == nil {
		return nil
	}
	select {
	case responses <- resp:
		return nil
	default:
		return fmt.Errorf("%w: unexpected response", protocol.ErrMalformed)
	}
}

// ListAfter implements protocol.Reader. It lists the locks with a prefix, starting after the given name. If the link
// breaks, the listing resumes on the next link after the last name received.
func (c *Conn) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	return c.listAfter(ctx, prefix, after, nil /* hosted */)
}

func (c *Conn) listAfter(ctx context.Context, prefix, after string, hosted HostedState) iter.Seq2[locktype.LockInfo, error] {
	return func(yield func(locktype.LockInfo, error) bool) {
		last := after
		take := func(l locktype.LockInfo) bool {
			last = l.Name
			return yield(l, nil)
		}
		err := c.retryStream(ctx, func() error {
			if r := c.startHostedRead(ctx, hosted); r != nil {
				return readHosted(r, r.state.ListAfter(r.ctx, prefix, last), take)
			}
			q := protocol.Query{Kind: protocol.QueryLocks, Prefix: prefix, After: last, Packing: protocol.Packing}
			return streamOnce(ctx, c, q, func(locks protocol.PackedLocks) bool {
				for _, l := range locks {
					if !take(l) {
						return false
					}
				}
				return len(locks) > 0 // an empty page marks the end of the list
			})
		})
		if err != nil {
			yield(locktype.LockInfo{}, err)
		}
	}
}

// Watch implements protocol.Reader. It yields the events of the locks with a prefix. If the link breaks, Watch yields
// EventMissed and restarts on the next replica. That replica starts the watch only after it has applied everything that
// the previous one reported, so events never go back in time.
func (c *Conn) Watch(ctx context.Context, prefix string, yield func(locktype.Event, error) bool) {
	c.watch(ctx, prefix, yield, nil /* hosted */)
}

func (c *Conn) watch(ctx context.Context, prefix string, yield func(locktype.Event, error) bool, hosted HostedState) {
	started := false
	take := func(e locktype.Event) bool {
		started = true
		return yield(e, nil)
	}
	err := c.retryStream(ctx, func() error {
		if started && !yield(locktype.Event{Kind: locktype.EventMissed}, nil) {
			return errStopped
		}
		started = false
		if r := c.startHostedRead(ctx, hosted); r != nil {
			return readHosted(r, func(yield func(locktype.Event, error) bool) { r.state.Watch(r.ctx, prefix, yield) }, take)
		}
		q := protocol.Query{
			Kind: protocol.QueryWatch, Prefix: prefix, Packing: protocol.Packing,
			Notable: protocol.NotablePreferred(ctx), OneLock: protocol.OneLockPreferred(ctx),
		}
		return streamOnce(ctx, c, q, func(events []protocol.SentEvent) bool {
			for _, e := range events {
				if e.Cause != 0 { // an error travels as a numeric code and a note, so rebuild it
					e.Event.Cause = machine.EffectError(&lockfsm.Effect{Cause: e.Cause, Note: e.Note})
				}
				if e.Packed != nil {
					e.Locks = e.Packed
				}
				if !take(e.Event) {
					return false
				}
			}
			return true
		})
	})
	if err == nil { // only the consumer ends a watch without an error
		return
	}
	if started && errors.Is(err, ctx.Err()) {
		err = ctx.Err()
	}
	yield(locktype.Event{}, err)
}

// StreamQuery runs a query that has a stream of responses, and calls handle for every response until handle returns
// false. It calls next for the query to send, at the start and after every interruption, and stops if next returns nil.
func StreamQuery[T any](ctx context.Context, c *Conn, next func() *protocol.Query, handle func(T) bool) error {
	return c.retryStream(ctx, func() error {
		q := next()
		if q == nil {
			return errStopped
		}
		return streamOnce(ctx, c, *q, handle)
	})
}

// retryStream repeats an attempt at a streaming read until it returns an error. It returns nil for errStopped. Each
// attempt first waits for this process's pending commands.
func (c *Conn) retryStream(ctx context.Context, attempt func() error) error {
	m, err := c.manager, check.Context(ctx)
	for err == nil {
		if err = m.Flush(ctx); err != nil {
			break
		}
		linkChanged := m.Changed.Wait()
		switch err = attempt(); {
		case err == errStopped:
			return nil
		case m.Err() != nil:
			err = m.Err()
		case ctx.Err() != nil:
			err = m.NoResponseError(ctx.Err())
		default:
			m.Sleep(backoff.DefaultMax, ctx.Done(), linkChanged)
		}
	}
	return err
}

// streamOnce sends q over the current link, and returns the result of readResponses. It returns nil if there is no link.
func streamOnce[T any](ctx context.Context, c *Conn, q protocol.Query, handle func(T) bool) error {
	pq := c.startQuery(ctx, q, protocol.StreamWindow)
	if pq == nil {
		return nil
	}
	defer pq.unregister()
	err := readResponses(ctx, pq, handle)
	if !pq.finished {
		pq.send(protocol.Query{Kind: protocol.QueryCancel})
	}
	return err
}

// errStopped signals that a streaming read is complete, or that its consumer wants no more.
var errStopped = errors.New("stopped")

// readResponses passes each response to handle and acknowledges it, until the stream ends or handle returns false. It
// returns nil if the link broke or this server could not answer (ServerFailed), and the caller then retries. An error
// in the response is the result of the query, and is returned.
func readResponses[T any](ctx context.Context, pq *pendingQuery, handle func(T) bool) error {
	for {
		resp, ok := pq.receive(ctx)
		pq.finished = resp.Last
		if err := resp.Err(); !ok || resp.ServerFailed || err != nil {
			return err
		}
		var v T
		if err := protocol.UnmarshalResponse(resp.Body, &v); err != nil {
			return err
		}
		if !handle(v) {
			return errStopped
		}
		pq.send(protocol.Query{Kind: protocol.QueryAck})
	}
}
