package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/locktype"
)

// allNames is the prefix that matches every lock name.
const allNames = ""

// handleQuery answers a client's query in another goroutine, so that later frames, especially lease renewals, never
// wait for it.
func (cc *clientConn) handleQuery(q protocol.Query) error {
	if cc.reads == nil {
		cc.reads = newReadState(cc)
	}
	switch {
	case q.Kind == protocol.QueryAck && q.Number == 0 && cc.reads.flow != nil:
		return cc.handleChunkAck()
	case isStreamQuery(q):
		return cc.handleStreamQuery(q)
	case !cc.reads.pending.TryAcquire(1):
		cc.reply(protocol.Response{Number: q.Number, ServerFailed: true})
		return nil
	}
	cc.wg.Go(func() {
		defer cc.reads.pending.Release(1)
		if !cc.answer(q) {
			cc.enqueueResponse(protocol.SingleResponses, protocol.Response{Number: q.Number, ServerFailed: true}) // the client asks again if it still waits
		}
	})
	return nil
}

// answer runs a query that has a single response, and reports whether it has queued that in time.
func (cc *clientConn) answer(q protocol.Query) bool {
	ctx, cancel := cc.withQueryTimeout()
	defer cancel()
	if hasFixedSize := q.Kind == protocol.QueryQuorum || q.Kind == protocol.QueryLock && q.Holder.Seq != 0; !hasFixedSize {
		if cc.reads.large.Acquire(ctx, 1) != nil {
			return false
		}
		defer cc.reads.large.Release(1)
	}
	resp := cc.runQuery(ctx, q)
	return cc.sendResponse(ctx, protocol.SingleResponses, func() protocol.Response { return resp })
}

// isStreamQuery reports whether q starts, acknowledges or cancels a response stream.
func isStreamQuery(q protocol.Query) bool {
	switch q.Kind {
	case protocol.QueryWatch, protocol.QueryLocks, protocol.QueryService, protocol.QueryAck, protocol.QueryCancel:
		return true
	}
	return false
}

// withQueryTimeout returns the context of a query with a single response. A client abandons such a query without
// canceling it.
func (cc *clientConn) withQueryTimeout() (context.Context, context.CancelFunc) {
	return cc.srv.Clock.WithTimeout(cc.ctx, 4*cc.srv.ElectionTimeout)
}

// reply sends a response without a body, which needs no flow control.
func (cc *clientConn) reply(resp protocol.Response) {
	cc.enqueueFrame(protocol.JSONFrame(protocol.FrameResponse, resp))
}

// replyLast sends the last response of a stream and removes the stream, so that the client need not cancel it. It
// writes in the calling goroutine unless another goroutine is writing.
func (cc *clientConn) replyLast(resp protocol.Response) {
	resp.Last = true
	frame := protocol.JSONFrame(protocol.FrameResponse, resp)
	cc.srv.Mu.Lock()
	delete(cc.streamingQueries, resp.Number)
	isWriter := !cc.writing
	cc.writing = true
	cc.enqueueLocked(outboxItem{frame: frame})
	cc.srv.Mu.Unlock()
	if isWriter {
		cc.drainOutbox()
	}
}

// runQuery authorizes and executes a query that has a single response.
func (cc *clientConn) runQuery(ctx context.Context, q protocol.Query) protocol.Response {
	resp := protocol.Response{Number: q.Number}
	var v any
	err := cc.authorizeQuery(ctx, q, allNames)
	switch {
	case ctx.Err() != nil: // report a failure, since the client would take an empty response to QueryLock for a free lock
		err = ctx.Err()
	case err != nil:
		resp.Rejection = protocol.RejectionFor(err)
		return resp
	case q.Kind == protocol.QueryDetach: // not a read: the client is exiting, and keeps its sessions open for a restarted process
		err = cc.detach(ctx)
	default:
		v, err = cc.read(ctx, q)
	}
	// cc.read and cc.detach return ErrMalformed for a query that they do not support.
	if resp.Unsupported = errors.Is(err, protocol.ErrMalformed); err != nil {
		resp.ServerFailed = !resp.Unsupported
		return resp
	}
	resp.Body, err = protocol.MarshalBody(v)
	resp.ServerFailed = err != nil
	return resp
}

// authorizeQuery asks the application whether the client may run q. A query that takes neither a name nor a prefix
// needs permission to list defaultPrefix, which covers all names that this connection can reach.
func (cc *clientConn) authorizeQuery(ctx context.Context, q protocol.Query, defaultPrefix string) error {
	switch q.Kind {
	case protocol.QueryLock:
		return cc.authorize(ctx, link.VerbDescribe, q.Name)
	case protocol.QueryTick: // reading a job's last tick (scheduled run) takes the same permission as claiming a tick
		return cc.authorize(ctx, link.VerbClaim, q.Name)
	case protocol.QueryQuorum, protocol.QueryDetach:
		return nil
	case protocol.QueryLocks:
		// The locks under OwnershipLockPrefix show who owns each slot (shard) of the in-memory fast tier. Every client
		// may list them, because it needs the owners in order to list that tier.
		if q.Prefix == shard.OwnershipLockPrefix {
			return nil
		}
	case protocol.QueryWatch, protocol.QueryJobs:
	default:
		q.Prefix = defaultPrefix
	}
	return cc.authorize(ctx, link.VerbList, q.Prefix)
}

// read returns the result of a query, using the same code as a read in this replica's own process.
func (cc *clientConn) read(ctx context.Context, q protocol.Query) (any, error) {
	srv := cc.srv
	switch q.Kind {
	case protocol.QueryLock:
		if q.Holder.Seq != 0 {
			return srv.describeHold(ctx, q.Name, q.Holder)
		}
		return srv.reader.Describe(ctx, q.Name)
	case protocol.QuerySessions:
		return srv.reader.Sessions(ctx)
	case protocol.QueryJobs:
		if q.OneJob {
			ctx = protocol.PreferOneJob(ctx)
		}
		return srv.reader.Jobs(ctx, q.Prefix)
	case protocol.QueryTick:
		return srv.local.LastTick(ctx, q.Name), nil
	case protocol.QueryQuorum:
		if q.Group >= 0 && q.Group < len(srv.groups) {
			return nil, srv.groups[q.Group].Barrier(ctx)
		}
	}
	return srv.backend.handleBackendQuery(ctx, cc, q)
}

// describeHold returns the response to a QueryLock for one hold.
func (s *Server) describeHold(ctx context.Context, name string, hold protocol.HoldRef) (found protocol.Holders, err error) {
	held, err := s.local.IsHeldBy(ctx, name, hold.Session, hold.Seq)
	if held {
		found.Holders = []protocol.HoldRef{hold}
	}
	return found, err
}

// handleStreamQuery starts, cancels or acknowledges a response stream. It ignores a cancellation or acknowledgment for
// a stream that has already ended.
func (cc *clientConn) handleStreamQuery(q protocol.Query) error {
	cc.srv.Mu.Lock()
	defer cc.srv.Mu.Unlock()
	rs := cc.streamingQueries[q.Number]
	switch q.Kind {
	case protocol.QueryWatch, protocol.QueryLocks, protocol.QueryService:
		switch {
		case rs != nil:
			return fmt.Errorf("%w: duplicate query number", protocol.ErrMalformed)
		case q.Kind == protocol.QueryService && q.Service == nil, q.Service != nil && !cc.caller.Replica:
			return fmt.Errorf("%w: lock-service query without a body or not from a replica", protocol.ErrMalformed)
		case len(cc.streamingQueries) >= maxResponseStreams && !cc.caller.Replica && !cc.caller.Instance:
			busy := protocol.Response{Number: q.Number, Rejection: protocol.Rejection{Busy: "too many watches and lists at once"}}
			cc.enqueueLocked(outboxItem{frame: protocol.JSONFrame(protocol.FrameResponse, busy)})
			return nil
		}
		rs = &responseStream{conn: cc, query: q, window: make(chan struct{}, protocol.StreamWindow)}
		rs.ctx, rs.cancel = context.WithCancel(cc.ctx)
		if cc.streamingQueries == nil {
			cc.streamingQueries = make(map[uint64]*responseStream)
		}
		cc.streamingQueries[q.Number] = rs
		cc.wg.Go(rs.run)
	case protocol.QueryCancel:
		if rs != nil {
			rs.cancel()
			delete(cc.streamingQueries, q.Number)
		}
	case protocol.QueryAck:
		if rs == nil {
			return nil
		}
		select {
		case <-rs.window:
		default:
			return fmt.Errorf("%w: more responses acknowledged than sent", protocol.ErrMalformed)
		}
	}
	return nil
}

// A responseStream sends the flow-controlled responses to a watch or a list, or the response to a QueryService: a call
// of the HTTP and gRPC API that another replica has forwarded to this one.
type responseStream struct {
	conn   *clientConn
	query  protocol.Query
	ctx    context.Context
	cancel context.CancelFunc
	window chan struct{} // holds one element for each unacknowledged response
}

func (rs *responseStream) run() {
	defer rs.cancel()
	err := rs.conn.authorizeQuery(rs.ctx, rs.query, allNames)
	switch {
	case rs.ctx.Err() != nil:
	case err != nil:
		rs.conn.reply(protocol.Response{Number: rs.query.Number, Rejection: protocol.RejectionFor(err)})
	case rs.query.Kind == protocol.QueryWatch:
		rs.streamEvents()
	case rs.query.Kind == protocol.QueryService:
		rs.conn.replyLast(rs.conn.runQuery(rs.ctx, rs.query))
	default:
		rs.streamLocks()
	}
}

// send sends v as a response, once the flow-control window allows it. It reports whether it succeeded.
func (rs *responseStream) send(v any) (ok bool) {
	select {
	case rs.window <- struct{}{}:
	case <-rs.ctx.Done():
		return false
	}
	rs.conn.sendResponse(rs.ctx, protocol.StreamedResponses, func() protocol.Response {
		body, err := protocol.MarshalBody(v)
		ok = err == nil
		return protocol.Response{Number: rs.query.Number, ServerFailed: !ok, Body: body}
	})
	return ok
}

// streamLocks sends the locks that match a list query in batches, followed by an empty batch that marks the end.
func (rs *responseStream) streamLocks() {
	// Lists are expensive, so only one list per client is read at a time. The semaphore is released while sending, so
	// that a list that the client does not consume blocks no other list.
	lists := rs.conn.reads.lists
	if lists.Acquire(rs.ctx, 1) != nil {
		return
	}
	held := true
	defer func() {
		if held {
			lists.Release(1)
		}
	}()
	sendWithoutSem := func(locks []locktype.LockInfo) bool {
		lists.Release(1)
		var body any = locks
		if rs.query.Packing == protocol.Packing {
			body = protocol.PackedLocks(locks)
		}
		held = rs.send(body) && lists.Acquire(rs.ctx, 1) == nil
		return held
	}
	sendChunks := func(locks []locktype.LockInfo) bool {
		for part := range protocol.Chunks(locks) {
			if !sendWithoutSem(part) {
				return false
			}
		}
		return true
	}
	// Batches start small and grow with the list, since reading ahead is wasted on a client that wants only one page.
	var locks []locktype.LockInfo
	sent := 0
	for l, err := range rs.conn.srv.local.ListAfter(rs.ctx, rs.query.Prefix, rs.query.After) {
		if err != nil {
			return // the connection is closing, or the client has canceled the list
		}
		if locks = append(locks, l); len(locks) == min(max(sent/8, protocol.FirstStreamBatch), protocol.StreamBatch) {
			if !sendChunks(locks) {
				return
			}
			locks, sent = locks[:0], sent+len(locks)
		}
	}
	if sendChunks(locks) {
		sendWithoutSem([]locktype.LockInfo{})
	}
}

// streamEvents sends the events of a watch. If the client stops reading, the watch falls behind like any slow watcher.
func (rs *responseStream) streamEvents() {
	var events []protocol.SentEvent
	count, bytes := 0, 0
	flush := func() bool {
		if count == 0 {
			return true
		}
		defer func() { events, count, bytes = events[:0], 0, 0 }()
		return rs.send(events)
	}
	ctx := rs.ctx
	if rs.query.Notable {
		ctx = protocol.PreferNotable(ctx)
	}
	if rs.query.OneLock {
		ctx = protocol.PreferOneLock(ctx)
	}
	rs.conn.srv.local.WatchBuffered(ctx, rs.query.Prefix, func(e locktype.Event, err error) bool {
		if err != nil {
			return false
		}
		wireEvent := protocol.SentEvent{Event: e}
		wireEvent.Cause, wireEvent.Note = machine.CauseForError(e.Cause) // e.Cause is an error, which is sent as a code and a text
		if rs.query.Packing == protocol.Packing {
			wireEvent.Locks, wireEvent.Packed = nil, e.Locks
		}
		events = append(events, wireEvent)
		count, bytes = count+1+len(e.Locks), bytes+protocol.EventSize(&e)
		return count < protocol.StreamBatch && bytes < protocol.ChunkSize || flush()
	}, flush)
}
