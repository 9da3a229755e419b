package peer

import (
	"bufio"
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
	// maxStrangers bounds the connections that have not said who they are, and
	// maxInbound those of one replica. The oldest makes way.
	maxStrangers = 64
	maxInbound   = 16 + 64 // releases up to 0652077 send that many snapshots at once

	minAcceptPause = 5 * time.Millisecond
	maxAcceptPause = time.Second

	readBuffer = 64 << 10
)

// errSilenced is why a connection ends whose messages do not pass.
var errSilenced = errors.New("peer: the log does not name the replica's storage yet")

// ErrClosed is returned once the Transport or the Conn is closed.
var ErrClosed = errors.New("peer: closed")

// Config is what a Transport needs.
type Config struct {
	Self     Identity // of an empty directory, only Cluster, Address and Election: it needs no Book, and refuses all greetings
	Book     *Book
	Listener net.Listener
	Network  Network

	// Receive takes a message. It runs once at a time for each connection, and
	// an error closes that connection. It does not keep payload.
	Receive func(from uint64, kind Kind, payload []byte) error
	// Stream, when set, is given the other end of each Stream that another replica makes. The stream
	// ends when it returns.
	Stream func(from uint64, s *Stream)
	// Talks, when set, tells whether messages pass between this replica and a storage of
	// another. It is asked for each message: what does not pass is lost, and ends the
	// connection if it came from the other.
	Talks func(replica uint64, storage Storage) bool
	// Refused is told of each refusal of this replica by another, also of one that the
	// other need not say: who was bootstrapped in another way than this one refuses it as
	// this one refuses them. It must not block.
	Refused func(*Refusal)
	// Ended, when set, is told of each replica with which all talk is ended, whatever of it
	// is still to be handed on. It must not block.
	Ended func(replica uint64)
	// Met, when set, is told of each replica that this one and another have no quarrel
	// about: what it said of itself. It must not block.
	Met func(Identity)
	// Standing, when set, answers a Query. It may block for a second or two.
	Standing func(Query) Standing
	// Sought, when set, tells an empty directory that a replica of a running cluster expects a member here. It must not block.
	Sought func()
	// Show is called before a greeting of this replica leaves, again and again: from
	// then on others may know of this start. With an error it does not leave.
	Show func() error
	// TLS, when set, has every connection encrypted and both sides proven.
	TLS *Certificates
	// Told returns at which addresses this replica was told that another is
	// dialled, by its configuration and not by the other. Needed with TLS only.
	Told func(replica uint64) []string

	// Allowance, when set, returns what a timeout needs in addition if what it bounds waits so many times for a processor.
	Allowance func(waits int) time.Duration

	Logger *slog.Logger
	Faults FaultInjector // nil in production
}

// A Transport is one replica's end of all its connections. It answers greetings
// from the start; messages wait until Open.
type Transport struct {
	cfg     Config
	gate    chan struct{} // closed by Open
	stop    chan struct{} // closed by Close
	ctx     context.Context
	cancel  context.CancelFunc
	workers sync.WaitGroup
	seats   chan struct{} // one for each stranger; who had to make way keeps it until it has noticed
	trouble *troubles

	mu        sync.Mutex
	open      bool
	closed    bool
	strangers []net.Conn
	inbound   map[uint64][]net.Conn
	outbound  map[*Conn]struct{}
	met       map[uint64]met           // who was greeted, or has greeted
	welcomed  map[uint64]bool          // by whom: they have this start on record
	heard     map[uint64]*atomic.Int64 // when a replica was last heard, here or by another
	start     time.Time                // an hour before New, since others heard them before that
	levels    map[uint64]byte          // in the last greeting of each replica with an inbound connection

	endpoints map[string]*endpoint // by address
	silence   map[uint64]*raft.Timeout
	latencies map[uint64]latency
	restarts  map[uint64]restartSignal
}

// New starts to answer at the listener, which it owns from now on.
func New(cfg Config) *Transport {
	t := &Transport{
		cfg:      cfg,
		gate:     make(chan struct{}),
		stop:     make(chan struct{}),
		seats:    make(chan struct{}, 2*maxStrangers),
		inbound:  make(map[uint64][]net.Conn),
		outbound: make(map[*Conn]struct{}),
		met:      make(map[uint64]met),
		welcomed: make(map[uint64]bool),
		heard:    make(map[uint64]*atomic.Int64),
		start:    time.Now().Add(-time.Hour),
		levels:   make(map[uint64]byte),
		trouble:  newTroubles(),

		endpoints: make(map[string]*endpoint),
		silence:   make(map[uint64]*raft.Timeout),
		latencies: make(map[uint64]latency),
		restarts:  make(map[uint64]restartSignal),
	}
	t.cfg.Network = cfg.Network.orDefault()
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.workers.Go(t.accept)
	if cfg.TLS != nil {
		t.workers.Go(func() { cfg.TLS.watch(t.stop, cfg.Logger) })
	}
	return t
}

// Open lets messages pass, in both directions.
func (t *Transport) Open() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.open {
		t.open = true
		close(t.gate)
	}
}

// Close ends every connection and returns when Receive runs no more. It is
// idempotent.
func (t *Transport) Close() error {
	t.mu.Lock()
	outbound := slices.Collect(maps.Keys(t.outbound))
	if !t.closed {
		t.closed = true
		t.cancel()
		close(t.stop)
		_ = t.cfg.Listener.Close()
		for _, c := range t.strangers {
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

// spawn runs f in a goroutine for which Close waits, and reports false if it is too late for that.
func (t *Transport) spawn(f func()) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.closed {
		t.workers.Go(f)
	}
	return !t.closed
}

// passing waits for Open and tells whether it came before Close.
func (t *Transport) passing() bool {
	select {
	case <-t.gate:
		return true
	case <-t.stop:
		return false
	}
}

// accept goes on after every error: a process that runs out of descriptors for
// a moment must not lose its port, let alone its life.
func (t *Transport) accept() {
	delays := backoff.Exponential{Min: minAcceptPause, Max: maxAcceptPause}
	for {
		conn, err := t.cfg.Listener.Accept()
		if err == nil {
			delays.Reset()
			t.seats <- struct{}{} // soon: half of those at least had to make way
			t.welcome(conn)
			continue
		}
		delay := delays.Next()
		select {
		case <-t.stop:
			return
		case <-time.After(delay):
		}
		if errors.Is(err, net.ErrClosed) {
			return
		}
		t.cfg.Logger.Warn("cannot accept a connection", "err", err, "pause", delay)
	}
}

// welcome serves a connection in a goroutine of its own.
func (t *Transport) welcome(conn net.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		_ = conn.Close()
		<-t.seats
		return
	}
	if len(t.strangers) >= maxStrangers {
		_ = t.strangers[0].Close()
		t.strangers = t.strangers[1:]
	}
	t.strangers = append(t.strangers, conn)
	t.workers.Go(func() { t.serve(conn) })
}

// serve does the acceptor's half of the handshake and then delivers messages.
func (t *Transport) serve(raw net.Conn) {
	defer func() { _ = raw.Close() }()
	h, conn, err := t.greet(raw)
	from := h.Replica
	if err != nil {
		t.turnedAway(raw.RemoteAddr(), err)
		linger(raw)
	}
	t.forget(raw)
	<-t.seats
	if err != nil {
		return
	}
	if !t.enlist(&h, raw) {
		return
	}
	defer t.discharge(from, raw)
	if t.cfg.Book.again(t.cfg.Self.Replica, &h) != nil {
		return // something was learned since it was greeted; see cutLocked
	}
	c := t.newConn(raw, from)
	defer c.Close()
	c.conn = conn
	c.greeted(&h)
	c.watch()
	if err := t.deliver(c); err != nil {
		t.cfg.Logger.Debug("connection ended", "replica", from, "err", err)
	}
}

// First tells whether a complaint about a peer is to be logged: the same one is once a
// minute, and of different ones a bounded number.
func (t *Transport) First(complaint string) bool { return t.trouble.first(complaint) }

// turnedAway says so, aloud if an operator has to do something about it.
func (t *Transport) turnedAway(remote net.Addr, err error) {
	host := hostOf(remote.String()) // each try comes from another port
	if (reproach(err) || foreign(err)) && t.trouble.first(host+err.Error()) {
		t.cfg.Logger.Warn("connection refused", "remote", remote.String(), "err", err)
		return
	}
	t.cfg.Logger.Debug("connection refused", "remote", remote.String(), "err", err)
}

// hearLocked notes that a replica was heard at a time, and returns where to note
// what else is heard of it: nanoseconds since t.start. t.mu is held.
func (t *Transport) hearLocked(replica uint64, when time.Time) *atomic.Int64 {
	last := t.heard[replica]
	if last == nil {
		last = new(atomic.Int64)
		t.heard[replica] = last
	}
	if at := int64(when.Sub(t.start)); at > last.Load() {
		last.Store(at)
	}
	return last
}

// Heard returns how long ago replica was last heard, by this one or by another that
// this one has dialled; negative for never.
func (t *Transport) Heard(replica uint64) time.Duration {
	at, ok := t.heardAt(replica)
	if !ok {
		return -1
	}
	return time.Since(at)
}

func (t *Transport) heardAt(replica uint64) (at time.Time, ok bool) {
	t.mu.Lock()
	last := t.heard[replica]
	t.mu.Unlock()
	if last == nil {
		return at, false
	}
	return t.start.Add(time.Duration(last.Load())), true
}

// deliver hands over what arrives, until the connection ends.
func (t *Transport) deliver(c *Conn) error {
	t.mu.Lock()
	heard := t.hearLocked(c.replica, time.Now())
	t.mu.Unlock()
	in := bufio.NewReaderSize(c.reader(), readBuffer)
	var buf []byte
	for {
		kind, payload, err := c.receive(in, &buf)
		if err != nil {
			return err
		}
		heard.Store(int64(time.Since(t.start))) // not for keepalives, which a replica with a stuck engine sends too
		if kind < KindUser && (kind != kindStream || t.cfg.Stream == nil) {
			return errForeign
		}
		if !t.passing() {
			return ErrClosed
		}
		if !t.talks(c.replica, c.storage) {
			return errSilenced // it greets again, and may have something new to say
		}
		if kind == kindStream {
			return t.follow(c, in)
		}
		if err := t.cfg.Receive(c.replica, kind, payload); err != nil {
			return err
		}
	}
}

// forget takes conn off the strangers.
func (t *Transport) forget(conn net.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.strangers = slices.DeleteFunc(t.strangers, func(c net.Conn) bool { return c == conn })
}

// enlist makes conn one of the greeter's, if there is still something to serve it.
func (t *Transport) enlist(h *hello, conn net.Conn) bool {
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

func (t *Transport) discharge(from uint64, conn net.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.inbound[from] = slices.DeleteFunc(t.inbound[from], func(c net.Conn) bool { return c == conn })
	if len(t.inbound[from]) == 0 {
		delete(t.levels, from)
	}
}
