package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Config has the options of a client. The cluster supplies its number and the election timeout.
type Config struct {
	Process    proc.Config
	Quotas     []locktype.Quota
	OnJeopardy func(s *session.Session, until time.Time)
}

// Connect returns a client of a cluster once a replica has welcomed it. The caller then calls Start.
func Connect(ctx context.Context, cfg Config, route link.Route) (*Uplink, error) {
	u := newUplink(cfg.Process, route.Dial)
	if id := route.Identity; id != nil {
		u.hello.Secret, u.hello.Mark, u.release = id.Secret, 1+mathrand.Uint64N(sessions.Numbers/2), id.Release
	}
	u.home, u.carriers.u = newHome(route, u.hello.Secret), u
	w, e, err := u.open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	u.home.since = e.Trust()
	u.assemble(e, w, session.Config{
		Quotas: quota.New(e.Now, cfg.Quotas), OnJeopardy: cfg.OnJeopardy, Lane: session.StrictLane,
		OnReady: func(self sessions.ID) { e.Log.Info("ready", "client", self.Replica, "epoch", self.Epoch) },
	})
	return u, nil
}

// Start keeps the client linked from now on, and returns once nobody else relies on what it resumes. onMove is called when
// it follows another cluster. After an error the node is closed.
func (u *Uplink) Start(ctx context.Context, onMove func()) error {
	u.onMove = onMove
	u.run()
	u.Holder.Goroutines.Go(func() { health.LogAndSample(u.Holder.Env, u) })
	if !u.Resumable() {
		return nil
	}
	if err := u.Holder.TakeOver(ctx, u.relied); err != nil {
		return errors.Join(err, u.Holder.Close())
	}
	return nil
}

// OpenSlot returns a running client of a slot of the fast tier, for the process whose holder is parent. binding is as in
// holder.Config.
func OpenSlot(parent *session.Holder, slot int, dial link.Dial, binding func() (sessions.ID, bool)) (*Uplink, error) {
	cfg := Config{Process: parent.Config}
	cfg.Process.Log = parent.Log.With("slot", slot)
	u := newUplink(cfg.Process, dial)
	u.inSlot, u.hello.Dormancy, u.log = true, true, slog.New(slog.DiscardHandler) // see news
	w, e, err := u.open(parent.Ctx, cfg)
	if err != nil {
		return nil, err
	}
	own := parent.SlotConfig(binding, u.mayRest)
	own.Lane = slot
	u.assemble(e, w, own)
	u.run()
	return u, nil
}

func newUplink(c proc.Config, dial link.Dial) *Uplink {
	return &Uplink{
		dial: dial, assumedElection: c.ElectionTimeout,
		jitter: c.Jitter, scheduling: cmp.Or(c.Scheduling, proc.NewSchedulingMeter(nil)), log: c.Log, questions: make(map[uint64]chan protocol.Answer),
		hello: protocol.Hello{Secret: newSecret(), TTL: min(c.SessionTTL.Truncate(time.Millisecond), limits.MaxClientTTL), Level: c.MaxLevel},
	}
}

// open makes the first link, and checks the options against the cluster's election timeout.
func (u *Uplink) open(ctx context.Context, cfg Config) (*protocol.Welcome, *proc.Env, error) {
	if err := check.Context(ctx); err != nil {
		return nil, nil, err
	}
	stream, w, err := u.connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	if w.TTL > 0 { // the cluster may know the client by a shorter one
		u.hello.TTL = min(u.hello.TTL, w.TTL)
	}
	c := cfg.Process
	c.ReplicaID, c.ElectionTimeout = w.Client.Replica, w.ElectionTimeout
	if err := check.Collect(func(fault func(string, ...any)) {
		check.Process(fault, c.Owner, c.SessionTTL, c.ElectionTimeout)
		quota.Check(fault, cfg.Quotas)
	}); err != nil {
		stream.Close()
		return nil, nil, fmt.Errorf("%w: %w", errs.ErrOptions, err)
	}
	u.begun, u.relied = stream, w.Relied
	return &w, proc.New(c), nil
}

// assemble makes the holder of the incarnation that was welcomed.
func (u *Uplink) assemble(e *proc.Env, w *protocol.Welcome, cfg session.Config) {
	cfg.Groups, cfg.ProcessTTL, cfg.MaxSessions, cfg.Resumable = w.Groups, u.hello.TTL, limits.MaxClientSessions, u.Resumable()
	cfg.RetryPause = e.ElectionTimeout // an entry was only sent: what came of it is not known yet
	cfg.Push, u.pushed = u.push, make([]pushedBatch, w.Groups)
	u.Holder = session.New(e, cfg, u)
	e.Mu.Lock()
	defer e.Mu.Unlock()
	u.Holder.IdentifyLocked(sessions.ID{Replica: w.Client.Replica, Epoch: w.Client.Epoch}, "")
	u.Holder.CountFromLocked(w.First)
}

func (u *Uplink) run() {
	u.Holder.Start()
	u.use(u.begun) // so that it is linked from the first moment
	u.Holder.Goroutines.Go(u.reconnectLoop)
}
