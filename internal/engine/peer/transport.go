package peer

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

const (
	// maxHandshaking bounds the inbound connections that have not finished the handshake, and maxInbound the
	// established ones per replica. At either limit, the oldest connection is closed.
	maxHandshaking = 64
	maxInbound     = 80 // a burst of streams must fit, each of which counts until its first frame

	minAcceptBackoff = 5 * time.Millisecond
	maxAcceptBackoff = time.Second

	readBuffer = 64 << 10
)

// errUnauthorized is the reason for closing a connection whose messages Config.Authorized does not allow.
var errUnauthorized = errors.New("peer: a data directory is not yet recorded in the Raft log as the owner of its replica ID")

// ErrClosed is returned once the Transport or the Conn is closed.
var ErrClosed = errors.New("peer: closed")

// Config configures a Transport.
type Config struct {
	Self     Identity     // with an empty data directory, set only Cluster, Address and ElectionTimeout
	Store    *Store       // durable record of the peers; nil with an empty data directory, in which case every hello (handshake message) is rejected
	Listener net.Listener // nil if the Transport only dials, and Share is not called
	Network  Network

	// Receive handles a message. Calls are sequential for each connection, and an error closes that connection. It must
	// not retain payload.
	Receive func(from uint64, kind Kind, payload []byte) error
	// PayloadLimits has the size limits of the kinds of message that need less than MaxPayload.
	PayloadLimits map[Kind]int
	// Stream, if set, serves each Stream that a peer opens. The stream is closed when it returns.
	Stream func(from uint64, s *Stream)
	// InstanceStream, if set, serves each Stream that a process opens with DialInstance. The stream is closed when it
	// returns.
	InstanceStream func(s *Stream)
	// InstanceRevision is the revision of the messages that this process sends over such streams.
	InstanceRevision int
	// Authorized, if set, reports whether messages may be exchanged with a replica that has the given disk ID (the ID
	// of its data directory). It is called for every message. An unauthorized message is dropped, and an inbound one
	// also closes its connection.
	Authorized func(replica uint64, diskID DiskID) bool
	// OnRejected, if set, is called whenever a peer rejects this replica. It is also called when this replica rejects a
	// peer for having different initial members or groups, since the peer would reject this replica for the same reason.
	// It must not block.
	OnRejected func(*Rejection)
	// OnDisconnect, if set, is called when all connections with a replica are closed on purpose. Messages from that
	// replica may still be awaiting delivery. It must not block.
	OnDisconnect func(replica uint64)
	// OnHangUp, if set, is called when the last connection for messages with a replica has ended. It must not block.
	OnHangUp func(replica uint64)
	// OnHandshake, if set, is called with the identity of each peer whose hello is accepted. It must not block.
	OnHandshake func(Identity)
	// HandleQuery, if set, responds to a discovery request from a process that is looking for a cluster. It may block
	// for a second or two.
	HandleQuery func(Query) QueryResponse
	// OnMemberExpected, if set, is called on a process with an empty data directory when a replica of a running cluster
	// expects a member at its address. It must not block.
	OnMemberExpected func()
	// BeforeHello, if set, is called before each hello is sent. A hello tells a peer about the current boot (process
	// start). BeforeHello is thus the last chance to record on disk that peers may know this boot. If BeforeHello
	// returns an error, the hello is not sent. ctx ends with the handshake.
	BeforeHello func(ctx context.Context) error
	// Auth has the credentials for mutual TLS, if any.
	Auth Auth
	// ConfiguredAddresses returns the addresses of a replica according to local configuration, as opposed to those that
	// the replica advertises. It is required only with Auth.Certificates.
	ConfiguredAddresses func(replica uint64) []string

	// CPUStarvationSlack, if set, returns the time to add to a timeout while this process is starved of CPU. wakeups is
	// the number of times that the operation waits for a CPU.
	CPUStarvationSlack func(wakeups int) time.Duration

	// Schedule times the keepalives. If it is nil, the Transport has its own.
	Schedule *raft.Schedule

	Logger *slog.Logger
	Faults FaultInjector // nil in production
}

// A Transport manages all of one replica's connections with its peers. It accepts handshakes as soon as it is created,
// but holds messages back until Open is called.
type Transport struct {
	cfg                Config
	opened             chan struct{}   // closed by Open
	ctx                context.Context // canceled by Close
	cancel             context.CancelFunc
	workers            sync.WaitGroup
	handshakeSem       chan struct{} // one permit per inbound handshake, including those that were closed but have not returned
	failures           *failureTracker
	hangUps            hangUpWatch
	shared             atomic.Pointer[sharedListener] // receives the connections of replicas; see Share
	refusedDialer      atomic.Pointer[refusedDialer]  // the latest, or nil
	otherCredentialsAt atomic.Pointer[time.Time]      // see MetOtherCredentials

	mu                  sync.Mutex
	raftMessagesAllowed bool // set by Open
	closed              bool
	handshaking         []net.Conn // inbound connections in the handshake, oldest first
	inbound             map[uint64][]net.Conn
	outbound            map[*Conn]struct{}
	peers               map[uint64]peerInfo      // peers whose hello was accepted, in either direction
	acceptedBy          map[uint64]bool          // peers that accepted a dial, and so have recorded this boot
	lastContact         map[uint64]*atomic.Int64 // last direct or gossiped contact, in nanoseconds since timeOrigin
	timeOrigin          time.Time                // an hour before New, since gossiped contacts may predate this process
	levels              map[uint64]byte          // feature level (log format version) of each replica with an inbound connection

	endpoints    map[string]*endpoint     // by address
	idleTimeouts map[uint64]*raft.Timeout // how long a connection with each replica may receive nothing
	latencies    map[uint64]latency
	restarts     map[uint64]restartSignal
}

// New returns a Transport that accepts connections on cfg.Listener. It takes ownership of the listener.
func New(cfg Config) *Transport {
	cfg.Schedule = cmp.Or(cfg.Schedule, new(raft.Schedule))
	t := &Transport{
		cfg:          cfg,
		opened:       make(chan struct{}),
		handshakeSem: make(chan struct{}, 2*maxHandshaking),
		inbound:      make(map[uint64][]net.Conn),
		outbound:     make(map[*Conn]struct{}),
		peers:        make(map[uint64]peerInfo),
		acceptedBy:   make(map[uint64]bool),
		lastContact:  make(map[uint64]*atomic.Int64),
		timeOrigin:   time.Now().Add(-time.Hour),
		levels:       make(map[uint64]byte),
		failures:     newFailureTracker(),
		hangUps:      hangUpWatch{onHangUp: cfg.OnHangUp, open: make(map[uint64]int)},

		endpoints:    make(map[string]*endpoint),
		idleTimeouts: make(map[uint64]*raft.Timeout),
		latencies:    make(map[uint64]latency),
		restarts:     make(map[uint64]restartSignal),
	}
	t.cfg.Network = cfg.Network.OrDefault()
	if cfg.OnRejected == nil {
		t.cfg.OnRejected = func(*Rejection) {}
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	if t.cfg.Listener != nil {
		t.workers.Go(t.acceptLoop)
	}
	_, isShared := cfg.Listener.(*sharedListener) // the owner of a shared listener reloads the files
	if files := cfg.Auth.Certificates; files != nil && !isShared {
		t.workers.Go(func() { files.watch(t.ctx.Done(), cfg.Logger) })
	}
	return t
}

// Open allows messages to be sent and received.
func (t *Transport) Open() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.raftMessagesAllowed {
		t.raftMessagesAllowed = true
		close(t.opened)
	}
}

// Close closes every connection and waits for all calls of Config.Receive to return. It is idempotent.
func (t *Transport) Close() error {
	t.mu.Lock()
	outbound := slices.Collect(maps.Keys(t.outbound))
	if !t.closed {
		t.closed = true
		t.cancel()
		if t.cfg.Listener != nil {
			_ = t.cfg.Listener.Close()
		}
		for _, c := range t.handshaking {
			_ = c.Close()
		}
		for _, conns := range t.inbound {
			for _, c := range conns {
				_ = c.Close()
			}
		}
	}
	t.mu.Unlock()
	for _, c := range outbound {
		c.Close()
	}
	t.workers.Wait()
	return nil
}

// spawn runs f in a goroutine that Close waits for. If the Transport is closed, it returns false without running f.
func (t *Transport) spawn(f func()) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.closed {
		t.workers.Go(f)
	}
	return !t.closed
}

// waitMessagesAllowed blocks until Open or Close is called, and returns true for Open.
func (t *Transport) waitMessagesAllowed() bool {
	select {
	case <-t.opened:
		return true
	case <-t.ctx.Done():
		return false
	}
}

// acceptLoop accepts connections until the listener is closed. It retries after any other error, so that a brief
// shortage of file descriptors does not take down the port or the process.
func (t *Transport) acceptLoop() {
	delays := backoff.Exponential{Min: minAcceptBackoff, Max: maxAcceptBackoff}
	for {
		conn, err := t.cfg.Listener.Accept()
		if err == nil {
			delays.Reset()
			// This blocks only briefly. The semaphore has 2*maxHandshaking permits, so when it is full, at least half of
			// them belong to connections that are already closed.
			t.handshakeSem <- struct{}{}
			t.startServing(conn)
			continue
		}
		delay := delays.Next()
		select {
		case <-t.ctx.Done():
			return
		case <-time.After(delay):
		}
		if errors.Is(err, net.ErrClosed) {
			return
		}
		t.cfg.Logger.Warn("cannot accept a connection", "err", err, "pause", delay)
	}
}

// startServing serves conn in a new goroutine. If too many handshakes are pending, it closes the oldest.
func (t *Transport) startServing(conn net.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		_ = conn.Close()
		<-t.handshakeSem
		return
	}
	if len(t.handshaking) >= maxHandshaking {
		_ = t.handshaking[0].Close()
		t.handshaking = t.handshaking[1:]
	}
	t.handshaking = append(t.handshaking, conn)
	t.workers.Go(func() { t.serve(conn) })
}

// serve reads the first frame of an inbound connection, and passes the connection on accordingly.
func (t *Transport) serve(raw net.Conn) {
	first, err := t.readFirstFrame(raw)
	switch {
	case err != nil:
		t.endHandshake(raw, err)
	case t.cfg.InstanceStream == nil:
		t.serveReplica(raw, first)
	case first.kind == kindInstanceHello:
		t.serveInstance(raw, first)
	default:
		if t.endHandshake(raw, nil); t.shared.Load().offer(raw, first) {
			return
		}
	}
	_ = raw.Close()
}

// endHandshake frees the capacity that an inbound handshake took, and logs its error, if any.
func (t *Transport) endHandshake(raw net.Conn, err error) {
	if err != nil {
		t.logFailedHandshake(raw.RemoteAddr(), err)
		drainBeforeClose(raw)
	}
	t.mu.Lock()
	t.handshaking = slices.DeleteFunc(t.handshaking, func(c net.Conn) bool { return c == raw })
	t.mu.Unlock()
	<-t.handshakeSem
}

// serveReplica completes the handshake with a replica and then delivers its messages.
func (t *Transport) serveReplica(raw net.Conn, first firstFrame) {
	h, err := t.handleFirstFrame(first)
	from := h.Replica
	if t.endHandshake(raw, err); err != nil {
		return
	}
	_ = raw.SetDeadline(time.Time{})
	if !t.addInbound(&h, raw) {
		return
	}
	defer t.removeInbound(from, raw)
	if t.cfg.Store.checkSender(t.cfg.Self.Replica, &h) != nil {
		return // the peer was disqualified during the handshake, for example by its removal; see disconnectLocked
	}
	c := t.newConn(raw, from)
	defer c.Close()
	c.conn = first.conn
	c.applyHello(&h)
	c.startWatchdog()
	if err := t.receiveLoop(c); err != nil {
		t.cfg.Logger.Debug("connection ended", "replica", from, "err", err)
	}
}

// ShouldLog rate-limits warnings about peers. It allows each message once a minute, and a bounded number of distinct
// messages.
func (t *Transport) ShouldLog(message string) bool { return t.failures.shouldLog(message) }

// logFailedHandshake logs a failed inbound handshake: as a warning if an operator must act, and otherwise at debug
// level.
func (t *Transport) logFailedHandshake(remote net.Addr, err error) {
	host := hostOf(remote.String()) // each attempt uses a different port
	if (isIdentityError(err) || isClusterMismatch(err)) && t.failures.shouldLog(host+err.Error()) {
		t.cfg.Logger.Warn("inbound handshake failed", "remote", remote.String(), "err", err)
		return
	}
	t.cfg.Logger.Debug("inbound handshake failed", "remote", remote.String(), "err", err)
}

// recordContactLocked records a contact with replica at the given time. It returns the replica's entry in
// t.lastContact, which the caller may update without the lock. The caller must hold t.mu.
func (t *Transport) recordContactLocked(replica uint64, when time.Time) *atomic.Int64 {
	last := t.lastContact[replica]
	if last == nil {
		last = new(atomic.Int64)
		t.lastContact[replica] = last
	}
	if at := int64(when.Sub(t.timeOrigin)); at > last.Load() {
		last.Store(at)
	}
	return last
}

// SinceContact returns the time since the last contact with replica, either direct or reported by a peer that this
// replica dialed. It is negative if there has been none.
func (t *Transport) SinceContact(replica uint64) time.Duration {
	at, ok := t.lastContactTime(replica)
	if !ok {
		return -1
	}
	return time.Since(at)
}

func (t *Transport) lastContactTime(replica uint64) (at time.Time, ok bool) {
	t.mu.Lock()
	last := t.lastContact[replica]
	t.mu.Unlock()
	if last == nil {
		return at, false
	}
	return t.timeOrigin.Add(time.Duration(last.Load())), true
}

// receiveLoop passes incoming messages to Config.Receive until the connection ends.
func (t *Transport) receiveLoop(c *Conn) error {
	t.mu.Lock()
	lastContact := t.recordContactLocked(c.replica, time.Now())
	t.mu.Unlock()
	in := bufio.NewReaderSize(c.reader(), readBuffer)
	var buf []byte
	carriesMessages := false // only the first frame tells a Stream or a mere handshake apart
	defer func() {
		if carriesMessages {
			t.hangUps.ended(c.replica)
		}
	}()
	for {
		kind, payload, err := c.receive(in, t.payloadLimit, &buf)
		if err != nil {
			return err
		}
		// receive consumes keepalives, so they do not count as contact. A replica with a stuck Raft engine sends them
		// too.
		lastContact.Store(int64(time.Since(t.timeOrigin)))
		if kind < FirstApplicationKind && (kind != kindStream || t.cfg.Stream == nil) {
			return errBadProtocol
		}
		if !t.waitMessagesAllowed() {
			return ErrClosed
		}
		if !t.authorized(c.replica, c.diskID) {
			return errUnauthorized // the peer redials, and its next hello may show that its ID is bound to its disk
		}
		if kind == kindStream {
			return t.serveStream(c, in)
		}
		if !carriesMessages {
			carriesMessages = true
			t.hangUps.opened(c.replica)
		}
		if err := t.cfg.Receive(c.replica, kind, payload); err != nil {
			return err
		}
	}
}

// payloadLimit returns the size limit of a frame on a connection that carries messages.
func (t *Transport) payloadLimit(kind Kind) int {
	if kind < FirstApplicationKind {
		return maxHandshakeFrame
	}
	return cmp.Or(t.cfg.PayloadLimits[kind], MaxPayload)
}

// addInbound registers conn as an inbound connection from the sender of h. It returns false if the Transport is closed.
func (t *Transport) addInbound(h *hello, conn net.Conn) bool {
	from := h.Replica
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	conns := t.inbound[from]
	if len(conns) >= maxInbound {
		_ = conns[0].Close()
		conns = conns[1:]
	}
	t.inbound[from] = append(conns, conn)
	t.levels[from] = h.Level
	return true
}

func (t *Transport) removeInbound(from uint64, conn net.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.inbound[from] = slices.DeleteFunc(t.inbound[from], func(c net.Conn) bool { return c == conn })
	if len(t.inbound[from]) == 0 {
		delete(t.levels, from)
	}
}
