package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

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

// A clientConn is the server's end of a link: the connection over which a Go client sends log entries and queries, and
// receives responses and notices of the effects (results) of applied entries. The server is either a replica or the
// owner of a slot (a shard of the fast tier, whose locks are in memory and bypass Raft).
//
// A client is resumable if its sessions can pass from one process to the next. Each of these processes numbers its
// command batches from its own range.
type clientConn struct {
	srv             *Server
	caller          *link.Caller // caller.Replica is true if the client is itself a replica
	authorizer      *link.Gate   // asks the application to authorize requests; nil if everything is allowed
	id              sessions.ID  // id.Replica holds the client number: clients and replicas share one ID space
	hello           protocol.Hello
	firstBatch      uint64 // start of this process's batch numbers; 0 unless the client is resumable (see above)
	stream          link.Stream
	nextFrame       chan []byte // receives the frame after the hello; nil unless watchForHangUp is in progress
	ctx             context.Context
	cancel          context.CancelCauseFunc
	stopWatching    []func() bool  // undo the calls of cancelWith
	frameLimiter    *rate.Limiter  // limits the frames that are handled in a goroutine that may block; nil until the first
	proposalSem     chan struct{}  // bounds in-flight proposals; only a main link has it
	pendingAuthSem  chan struct{}  // bounds requests that await the authorizer
	renewalQueuedAt time.Duration  // the uptime when a renewal was last queued; used only by the receive goroutine
	reads           *readState     // nil until the first query; set by the goroutine that handles frames
	outboxTaken     proc.Broadcast // notified when the writer empties the outbox
	wg              sync.WaitGroup
	noticeBuf       []byte       // reusable encoding buffer; used only by the current writer
	inProcess       bool         // the client runs in the server's process
	isMuxStream     bool         // the link is a stream within another connection
	mux             muxConn      // the streams within this connection; used only by the receive goroutine
	slotLinks       atomic.Int32 // the number of those streams
	relayed         relayCount   // of those streams
	sendMu          sync.Mutex   // serializes sendFrame

	// srv.Mu guards the fields below.
	outbox           []outboxItem
	spareOutbox      []outboxItem               // reusable backing array for outbox
	spareNotices     outboxItem                 // reusable buffers for notices
	isAskedToMove    bool                       // the client was told that this replica is slow
	writing          bool                       // a goroutine is draining the outbox
	outboxBytes      int                        // approximate size of outbox
	skippedAt        time.Duration              // the uptime at which a full bundle first left its pending entry behind, or 0
	backlogDelay     time.Duration              // how long the client's last entry waited for space in a bundle
	snapshotSent     []bool                     // by group: the snapshot was queued, so later effects are forwarded
	appliedBatch     []uint64                   // by group: the last batch reported to the client as applied
	renewalProgress  []renewalProgress          // by group
	noopBatches      int                        // consecutive batches that had no effect
	dormancy         dormancy                   // since when the client has been dormant (idle, and not renewing its lease); only a slot allows dormancy
	streamingQueries map[uint64]*responseStream // watches, lists and forwarded calls in progress, by query number
	usage            tenant.Usage               // the client's share of the quotas of its tenant (set of clients)

	tenantLimitErr error // set if the current entry exceeds the tenant's overall limit; used only by the entry handler
}

// accept sets up a connection. Unless it fails, the caller must call close once.
func (s *Server) accept(ctx context.Context, caller *link.Caller, stream link.Stream) (*clientConn, error) {
	if !s.TrackGoroutine() {
		return nil, s.Err()
	}
	cc := s.newClientConn(ctx, caller, stream)
	cc.cancelWith(s.Ctx, s.Err)
	cc.wg.Add(1)
	context.AfterFunc(cc.ctx, func() {
		defer cc.wg.Done()
		stream.Close()
	})
	return cc, nil
}

// cancelWith cancels the connection with the given cause if ctx ends first.
func (cc *clientConn) cancelWith(ctx context.Context, cause func() error) {
	cc.stopWatching = append(cc.stopWatching, context.AfterFunc(ctx, func() { cc.cancel(cause()) }))
}

// limitHandshake cancels the connection unless stop is called within the handshake's limit.
func (cc *clientConn) limitHandshake() (stop func()) {
	timer := cc.srv.Clock.AfterFunc(protocol.HandshakeLimit(cc.srv.ElectionTimeout), func() { cc.cancel(errHandshakeTimeout) })
	return func() { timer.Stop() }
}

// close ends the connection after its last frame was handled, and waits for its goroutines. It returns the first reason
// for the end, which is err unless the connection was canceled before.
func (cc *clientConn) close(err error) error {
	s := cc.srv
	defer s.Goroutines.Done()
	cc.cancel(err)
	err = context.Cause(cc.ctx)
	if errors.Is(err, protocol.ErrMalformed) || errors.Is(err, errSlowClient) || errors.Is(err, errHandshakeTimeout) || errors.Is(err, errOlderClient) {
		s.warnLimiter.Do(func() {
			s.Log.Warn("link of a client closed", "client", cc.id.Replica, "name", cc.caller.Name, "host", cc.caller.Host, "err", err)
		})
	}
	for _, stop := range cc.stopWatching {
		stop()
	}
	cc.unregister()
	if cc.mux.Conn != nil {
		cc.mux.Close()
	}
	cc.wg.Wait()
	return err
}

func (s *Server) newClientConn(ctx context.Context, caller *link.Caller, stream link.Stream) *clientConn {
	_, multiplexed := stream.(*mux.Stream)
	if !multiplexed { // a multiplexed stream is metered by its connection
		stream = s.meter.Stream(stream)
	}
	cc := &clientConn{
		srv: s, caller: caller, stream: stream, isMuxStream: multiplexed,
		snapshotSent: make([]bool, len(s.groups)), renewalProgress: make([]renewalProgress, len(s.groups)),
		inProcess:    caller.Replica && link.IsPipe(stream),
		appliedBatch: make([]uint64, len(s.groups)),
	}
	cc.ctx, cc.cancel = context.WithCancelCause(ctx)
	if caller.Authorize != nil {
		cc.authorizer, cc.pendingAuthSem = link.NewGate(cc.ctx, caller), make(chan struct{}, maxPendingAuth)
	}
	return cc
}

// throttle waits until the client may send another frame.
func (cc *clientConn) throttle() error {
	if cc.caller.Replica || cc.caller.Instance {
		return nil
	}
	if cc.frameLimiter == nil {
		cc.frameLimiter = rate.NewLimiter(maxFramesPerSecond, maxFramesPerSecond)
	}
	return cc.frameLimiter.Wait(cc.ctx)
}

// handleFrame handles an entry or a query from the client.
func (cc *clientConn) handleFrame(frame []byte, mayBlock bool) error {
	if len(frame) > 0 {
		switch frame[0] {
		case protocol.FrameEntry:
			group, entry, err := protocol.SplitGroup(frame, len(cc.srv.groups))
			if err != nil {
				return err
			}
			return cc.srv.backend.handleEntry(cc, cc.srv.groups[group], entry, mayBlock)
		case protocol.FrameQuery:
			var q protocol.Query
			if err := protocol.ReadJSON(frame, &q); err != nil {
				return err
			}
			return cc.handleQuery(q.TruncateStrings())
		}
	}
	return fmt.Errorf("%w: unknown frame type", protocol.ErrMalformed)
}

func decodeEntry(entry []byte, e *wire.Entry) error {
	if err := wire.DecodeEntry(entry, e); err != nil {
		return fmt.Errorf("%w: %w", protocol.ErrMalformed, err)
	}
	return nil
}

// checkEntry checks that the client may propose an entry, which is decoded in e. checkCommand rejects commands that belong
// in another Raft group or slot.
func (cc *clientConn) checkEntry(g *serverGroup, entry []byte, e *wire.Entry, checkCommand func(*serverGroup, *wire.Command) error) error {
	switch {
	case e.Replica != cc.id.Replica || e.Epoch != cc.id.Epoch:
		return fmt.Errorf("%w: entry has the ID of another client, %d.%d", protocol.ErrMalformed, e.Replica, e.Epoch)
	case !g.acceptsVersion(wire.VersionOf(entry)):
		return fmt.Errorf("%w: unsupported entry version %d", protocol.ErrMalformed, wire.VersionOf(entry))
	case e.At < -1<<45 || e.At >= 1<<47:
		// At is in Unix milliseconds, and must be in the years 855 to 6429. Responses to queries encode it as a JSON
		// time, which fails after the year 9999.
		return fmt.Errorf("%w: entry time %d is out of range", protocol.ErrMalformed, e.At)
	case e.Batch == 0 && len(e.Commands) > 0, len(e.Commands) > limits.MaxBatchCommands, len(entry) > limits.MaxClientEntry:
		return fmt.Errorf("%w: batch %d of %d commands, %d bytes", protocol.ErrMalformed, e.Batch, len(e.Commands), len(entry))
	}
	for i := range e.Commands {
		c := &e.Commands[i]
		if !protocol.ClientMayPropose(cc.id.Replica, c) {
			return fmt.Errorf("%w: a client may not propose the command %s", protocol.ErrMalformed, c.Op)
		}
		if err := checkCommand(g, c); err != nil {
			return err
		}
	}
	return nil
}
