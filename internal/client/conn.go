package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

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

// A Conn connects a session manager to a log in another process. It keeps one link, a stream of frames to a server, and
// replaces the link when it breaks. Client and SlotClient are built on it.
type Conn struct {
	role    role
	manager *session.RemoteManager
	inbox   inbox

	jitter     *proc.Jitter
	scheduling *proc.SchedulingMeter
	log        *slog.Logger // for warnings about handshakes

	// Only the goroutine that makes and reads the links changes these.
	hello protocol.Hello
	moved bool // the next link leads to another cluster or table, which knows nothing of the sessions

	// mu is taken after Env.Mu.
	mu        sync.Mutex
	stream    atomic.Pointer[link.Stream] // the current link, or nil; read without mu
	replica   uint64                      // the replica at its other end
	greeted   time.Duration               // how long its handshake took
	since     time.Duration               // when it started or ended, by the lease clock
	pushed    []pushedBatch               // by group
	asked     uint64                      // the number of the last query
	questions map[uint64]chan protocol.Response
}

// A role is the part of a connection that differs between a Client and a SlotClient.
type role interface {
	// serve handles the frames of a link until it ends. done is closed afterwards.
	serve(stream link.Stream, done <-chan struct{}) error
	// linkEnded reports whether a link that has ended is to be replaced.
	linkEnded(stream link.Stream) (reconnect bool)
	// reconnect makes the next link. It fails only when the manager closes.
	reconnect() (established, error)
	// beforeQuery is called when a query is about to be sent.
	beforeQuery()
	// logLevel returns the level at which a change of the link is logged.
	logLevel(usual slog.Level) slog.Level
}

// An inbox is the side of a session manager that receives what a server sends.
type inbox interface {
	Adopt(group int, excerpt []byte) error
	ApplyNotices(group int, notices []wire.Notice)
	LastOutage() error
}

func newConn(c proc.Config, r role) *Conn {
	return &Conn{
		role: r, jitter: c.Jitter, scheduling: cmp.Or(c.Scheduling, proc.NewSchedulingMeter(nil)), log: c.Log,
		questions: make(map[uint64]chan protocol.Response),
		hello:     protocol.Hello{Secret: newSecret(), TTL: min(c.SessionTTL.Truncate(time.Millisecond), limits.MaxClientTTL), Level: c.MaxLevel},
	}
}

func newSecret() []byte {
	secret := make([]byte, sha256.Size)
	_, _ = rand.Read(secret) // it never fails
	return secret
}

// open makes the first link. It returns the environment of the session manager, with the client number and the election
// timeout that the server has given, once the options are checked against these.
func (u *Conn) open(ctx context.Context, c proc.Config, quotas []locktype.Quota, h handshake) (established, *proc.Env, error) {
	if err := check.Context(ctx); err != nil {
		return established{}, nil, err
	}
	l, err := u.connect(ctx, h)
	if err != nil {
		return l, nil, err
	}
	if l.welcome.TTL > 0 { // the cluster may know the client by a shorter one
		u.hello.TTL = min(u.hello.TTL, l.welcome.TTL)
	}
	c.ReplicaID, c.ElectionTimeout = l.welcome.Client.Replica, l.welcome.ElectionTimeout
	if err := check.Collect(func(fault func(string, ...any)) {
		check.CommonOptions(fault, c.Owner, c.SessionTTL, c.ElectionTimeout)
		quota.Check(fault, quotas)
	}); err != nil {
		l.stream.Close()
		return l, nil, fmt.Errorf("%w: %w", errs.ErrOptions, err)
	}
	return l, proc.New(c), nil
}

// attach connects the session manager of the incarnation that the first welcome names.
func (u *Conn) attach(m *session.RemoteManager, in inbox, w *protocol.Welcome) {
	u.manager, u.inbox, u.pushed = m, in, make([]pushedBatch, w.Groups)
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.IdentifyLocked(sessions.ID{Replica: w.Client.Replica, Epoch: w.Client.Epoch}, "")
	m.CountFromLocked(w.FirstBatch)
}

// start starts the session manager on the first link.
func (u *Conn) start(first established) {
	u.manager.Start()
	u.use(first.stream) // so that there is a link when start returns
	u.manager.Goroutines.Go(func() { u.reconnectLoop(first) })
}

// reconnectLoop serves one link after the other until the manager closes.
func (u *Conn) reconnectLoop(l established) {
	m := u.manager
	for {
		begun := m.Age()
		m.Log.Log(m.Ctx, u.role.logLevel(slog.LevelInfo), "linked to a replica", "replica", l.welcome.Replica)
		if err := u.serveLink(l); m.Ctx.Err() == nil {
			m.Log.Log(m.Ctx, u.role.logLevel(slog.LevelInfo), "link to a replica ended", "replica", l.welcome.Replica, "err", err)
			m.CountBrokenLink()
		}
		if !u.role.linkEnded(l.stream) {
			m.Fail(errs.ErrClosed)
			return
		}
		if m.Age()-begun < backoff.DefaultMax { // a fault that ends each link at once must not cause a busy loop
			m.Sleep(u.jitter.Around(backoff.DefaultMax))
		}
		var err error
		if l, err = u.role.reconnect(); err != nil {
			return
		}
	}
}

func (u *Conn) serveLink(l established) error {
	m := u.manager
	defer l.stream.Close()
	defer context.AfterFunc(m.Ctx, l.stream.Close)()
	if client := l.welcome.Client; client != m.ID() || u.moved {
		u.moved = false
		u.log.Warn("the cluster has forgotten this client: it begins anew", "client", client.Replica)
		m.BeginIncarnation(client, u.hello.FirstBatch)
	}
	u.use(l.stream)
	defer u.use(nil)
	done := make(chan struct{})
	defer close(done)
	return u.role.serve(l.stream, done)
}

// use makes stream the current link. With nil there is none, and pending queries fail.
func (u *Conn) use(stream link.Stream) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.since = u.manager.LeaseClock()
	u.stream.Store(nil)
	clear(u.pushed)
	if stream != nil {
		u.stream.Store(&stream)
		u.manager.Changed.Notify() // queries wait for a link
		return
	}
	for number, c := range u.questions {
		delete(u.questions, number)
		close(c)
	}
}

// Linked reports whether there is a link.
func (u *Conn) Linked() bool { return u.behind() != 0 }

// behind returns the replica at the other end of the link, or 0.
func (u *Conn) behind() uint64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.Current() == nil {
		return 0
	}
	return u.replica
}

// Current returns the link, or nil while there is none.
func (u *Conn) Current() link.Stream {
	if stream := u.stream.Load(); stream != nil {
		return *stream
	}
	return nil
}

// sendOver sends a frame, and closes the link if that fails. It does not block, since a link is an outbox, a multiplexed
// stream or a pipe.
func sendOver(stream link.Stream, frame []byte) {
	if stream.Send(frame) != nil {
		stream.Close()
	}
}

// closeSessions is session.Manager.CloseSessions. A client does not know the voters, so it assumes that the quorum is lost
// once its sessions have expired.
func (u *Conn) closeSessions(ctx context.Context, leaveTier func(context.Context) error) (quorumLost bool, err error) {
	m := u.manager
	return m.CloseSessions(ctx, func(ctx context.Context, lapsed func() bool) bool {
		for ctx.Err() == nil {
			if lapsed() {
				return true
			}
			if !m.Sleep(m.ElectionTimeout/4, ctx.Done()) {
				break
			}
		}
		return false
	}, leaveTier)
}
