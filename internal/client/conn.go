package client

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Conn connects a session manager to a server, which applies the manager's commands. It keeps one link, a stream of
// frames to that server, and replaces the link when it breaks. Two types are built on it. The server of a Client is a
// replica, which commits the commands through Raft. The server of a SlotClient applies them in memory, for one slot (a
// shard of the in-memory fast tier).
type Conn struct {
	hooks       clientHooks
	manager     *session.RemoteManager
	overridable overridableMethods // implemented by manager itself, or by the session.SlotManager that embeds it

	jitter     *proc.Jitter
	scheduling *proc.SchedulingMeter
	log        *slog.Logger  // for warnings about handshakes
	retryNow   chan struct{} // ends the wait between two attempts to connect; may be nil
	isInstance bool          // an instance logs outages and new clusters itself

	assumedElectionTimeout time.Duration // the configured one, which counts until the first welcome
	attempts               attemptSet

	// Only the goroutine that connects, of which there is one at a time, writes these fields.
	hello            protocol.Hello
	shortLinkBackoff backoff.Exponential // advances with each consecutive link that ends at once
	sessionsLost     bool                // the cluster or the slot's lock table was replaced, so the next server has none of our sessions

	querySem       *semaphore.Weighted // see protocol.MaxQueries
	lastResponseAt atomic.Int64        // the uptime at which a query last made progress

	// mu guards the fields below. It is acquired after manager.Mu.
	mu            sync.Mutex
	stream        atomic.Pointer[link.Stream]       // the current link, or nil; read without mu
	replica       uint64                            // the replica at its other end
	handshakeTime time.Duration                     // duration of its handshake
	linkChangedAt time.Duration                     // manager.LeaseClock time at which a link last started or ended
	pushed        []pushedBatch                     // by Raft group: the last batch of commands sent to the server
	lastQuery     uint64                            // number of the last query
	pending       map[uint64]chan protocol.Response // response channels of the pending queries, by query number
	partial       [protocol.ResponseQueues][]byte   // the incomplete response in each of the server's queues
}

// clientHooks are the methods in which a Client and a SlotClient differ.
type clientHooks interface {
	// serve starts to handle the frames of a link, and returns. Once the link has ended, it calls ended in a goroutine
	// that may block.
	serve(stream link.Stream, ended func(error))
	// onLinkClosed is called after a link has ended, and reports whether to reconnect.
	onLinkClosed(stream link.Stream) (reconnect bool)
	// reconnect establishes the next link. It fails only when the manager closes.
	reconnect() (establishedLink, error)
	// beforeQuery is called when a query is about to be sent.
	beforeQuery()
	// adjustLogLevel returns the level at which a change of the link is logged: usual, or a lower one.
	adjustLogLevel(usual slog.Level) slog.Level
}

// overridableMethods are the methods of session.RemoteManager that session.SlotManager overrides. The Apply methods
// receive what the server sends: snapshots of the client's state, and notices (results of applied entries).
type overridableMethods interface {
	Start()
	ApplySnapshot(group int, snapshot []byte) error
	ApplyNotices(group int, notices []wire.Notice)
	OutageError() error
}

func newConn(cfg proc.Config, hooks clientHooks) *Conn {
	if cfg.Scheduling == nil {
		cfg.Scheduling = proc.NewSchedulingMeter(nil)
	}
	c := &Conn{
		hooks: hooks, jitter: cfg.Jitter, scheduling: cfg.Scheduling, log: cfg.Log, assumedElectionTimeout: cfg.ElectionTimeout,
		pending: make(map[uint64]chan protocol.Response), shortLinkBackoff: backoff.Default(), querySem: semaphore.NewWeighted(protocol.MaxQueries),
		hello: protocol.Hello{
			Secret: newSecret(), TTL: min(cfg.SessionTTL.Truncate(time.Millisecond), limits.MaxClientTTL),
			Revision: protocol.Revision,
			Level:    cfg.MaxLevel, // the highest feature level (log format version) that this process supports
		},
	}
	c.attempts.welcomed = make(chan struct{}, 1)
	return c
}

func newSecret() []byte {
	secret := make([]byte, sha256.Size)
	_, _ = rand.Read(secret) // it never fails
	return secret
}

// open establishes the first link and validates the options against the server's welcome (its handshake reply). It
// returns the link and the session manager's environment, which has the client number and the election timeout from the
// welcome.
func (c *Conn) open(ctx context.Context, cfg proc.Config, quotas []locktype.Quota, h handshake) (establishedLink, *proc.Env, error) {
	if err := check.Context(ctx); err != nil {
		return establishedLink{}, nil, err
	}
	l, err := c.connect(ctx, h)
	if err != nil {
		_ = c.attempts.cancelAll()
		return l, nil, err
	}
	if l.welcome.TTL > 0 { // the cluster may have registered the client with a shorter TTL
		c.hello.TTL = min(c.hello.TTL, l.welcome.TTL)
	}
	clientNumber := l.welcome.Client.Replica // a client's number takes the place of a replica ID: they share one ID space
	cfg.ReplicaID, cfg.ElectionTimeout = clientNumber, l.welcome.ElectionTimeout
	if err := check.Collect(func(errorf func(string, ...any)) {
		check.CommonOptions(errorf, cfg.Owner, cfg.SessionTTL, cfg.ElectionTimeout)
		if err := check.RemoteTTL(cfg.SessionTTL, l.welcome.MaxTTL); err != nil {
			errorf("SessionTTL is %v", err)
		}
		quota.Check(errorf, quotas)
	}); err != nil {
		l.stream.Close()
		_ = c.attempts.cancelAll()
		return l, nil, fmt.Errorf("%w: %w", errs.ErrOptions, err)
	}
	return l, proc.New(cfg), nil
}

// attach binds the session manager to c.
func (c *Conn) attach(m *session.RemoteManager, overridable overridableMethods) {
	c.manager, c.overridable, c.pushed = m, overridable, make([]pushedBatch, len(m.Groups()))
}

// setIncarnation gives the session manager the client ID and the first batch number from the first welcome.
func (c *Conn) setIncarnation(w *protocol.Welcome) {
	m := c.manager
	m.Mu.Lock()
	defer m.Mu.Unlock()
	// The second argument is only for a replica: it names the backup from which its cluster is restored.
	m.SetIncarnationLocked(sessions.ID{Replica: w.Client.Replica, Epoch: w.Client.Epoch}, "" /* no backup checksum */)
	m.InitSequencesLocked(w.FirstBatch)
}

// start starts the session manager on the first link.
func (c *Conn) start(first establishedLink) {
	c.overridable.Start()
	c.manager.OnStop(c.closeLink)
	c.serveLink(first)
}

func (c *Conn) closeLink() {
	if stream := c.Current(); stream != nil {
		stream.Close()
	}
	_ = c.attempts.cancelAll()
}

// serveLink makes l the current link, and arranges for its replacement when it ends. It first starts a new incarnation
// (a new ID, without the old sessions) if the server no longer knows the client by its old ID.
func (c *Conn) serveLink(l establishedLink) {
	m, stream, replica := c.manager, l.stream, l.welcome.Replica
	m.Log.Log(m.Ctx, c.hooks.adjustLogLevel(slog.LevelInfo), "linked to a replica", "replica", replica)
	if client := l.welcome.Client; client != m.ID() || c.sessionsLost {
		c.sessionsLost = false
		if !c.isInstance {
			c.log.Warn("the cluster has forgotten this client: starting a new incarnation", "client", client.Replica)
		}
		m.BeginIncarnation(client, c.hello.FirstBatch)
	}
	m.Load.SetPath(relayOf(stream), replica)
	c.setLink(stream)
	if m.Ctx.Err() != nil { // closeLink may have missed it
		stream.Close()
	}
	start := m.Uptime()
	m.Goroutines.Add(1)
	c.hooks.serve(stream, func(err error) {
		defer m.Goroutines.Done()
		c.setLink(nil)
		stream.Close()
		if m.Ctx.Err() == nil {
			m.Log.Debug("link to a replica ended", "replica", replica, "err", err)
			m.CountBrokenLink()
		}
		// The link may have ended within serve, whose caller must not wait for the next.
		m.Goroutines.Go(func() { c.replaceLink(stream, m.Uptime()-start) })
	})
}

// replaceLink establishes the next link after one that has lasted for the given time, unless the manager closes.
func (c *Conn) replaceLink(previous link.Stream, lasted time.Duration) {
	if !c.hooks.onLinkClosed(previous) {
		c.manager.Fail(errs.ErrClosed)
		return
	}
	// A fault that ends each link at once must not cause a busy loop. A single short link is no sign of one: the slot
	// may just have moved, and a lease may be running out.
	if lasted < backoff.DefaultMax {
		c.manager.Sleep(c.jitter.Around(c.shortLinkBackoff.Next()))
	} else {
		c.shortLinkBackoff.Reset()
	}
	if l, err := c.hooks.reconnect(); err == nil {
		c.serveLink(l)
	}
}

// setLink makes stream the current link. A nil stream clears the link and fails the pending queries.
func (c *Conn) setLink(stream link.Stream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.linkChangedAt = c.manager.LeaseClock()
	c.stream.Store(nil)
	clear(c.pushed)
	clear(c.partial[:])
	if stream != nil {
		c.stream.Store(&stream)
		c.attempts.setLinked(c.replica)
		c.manager.Changed.Notify() // wake the queries that wait for a link
		return
	}
	c.attempts.setLinked(0)
	for number, responses := range c.pending {
		delete(c.pending, number)
		close(responses)
	}
}

// Linked reports whether there is a link.
func (c *Conn) Linked() bool { return c.linkedReplica() != 0 }

// linkedReplica returns the replica at the other end of the link, or 0 if there is no link.
func (c *Conn) linkedReplica() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.Current() == nil {
		return 0
	}
	return c.replica
}

// Current returns the link, or nil while there is none.
func (c *Conn) Current() link.Stream {
	if stream := c.stream.Load(); stream != nil {
		return *stream
	}
	return nil
}

// sendOrClose sends a frame, and closes the link if that fails. It does not block, since every link has a send queue.
func sendOrClose(stream link.Stream, frame []byte) {
	if stream.Send(frame) != nil {
		stream.Close()
	}
}

// closeSessions closes all sessions, and reports whether it gave up because the quorum is lost. A client does not know
// the voters, so it assumes that the quorum is lost once its sessions have expired. leaveFastTier, if not nil, releases
// the process's locks in the fast tier.
func (c *Conn) closeSessions(ctx context.Context, leaveFastTier func(context.Context) error) (quorumLost bool, err error) {
	m := c.manager
	return m.CloseSessions(ctx, func(ctx context.Context, expired func() bool) bool {
		for ctx.Err() == nil {
			if expired() {
				return true
			}
			if !m.Sleep(m.ElectionTimeout/4, ctx.Done()) {
				break
			}
		}
		return false
	}, leaveFastTier)
}
