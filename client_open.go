package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/sessions"
)

// A clientConfig has the options of a client. The cluster supplies its number and the election timeout.
type clientConfig struct {
	process    procConfig
	quotas     []Quota
	onJeopardy func(s *Session, until time.Time)
}

// connectCluster returns a client of a cluster once a replica has welcomed it. The caller then calls start.
func connectCluster(ctx context.Context, cfg clientConfig, route link.Route) (*uplink, error) {
	u := newUplink(cfg.process, route.Dial)
	if id := route.Identity; id != nil {
		u.hello.Secret, u.hello.Mark, u.release = id.Secret, 1+mathrand.Uint64N(sessions.Numbers/2), id.Release
	}
	u.home = newHome(route, u.hello.Secret)
	w, e, err := u.open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	u.home.since = e.trust()
	u.assemble(e, w, holderConfig{
		quotas: newQuotas(e.now, cfg.quotas), onJeopardy: cfg.onJeopardy,
		onReady: func(self sessions.ID) { e.log.Info("ready", "client", self.Replica, "epoch", self.Epoch) },
	})
	return u, nil
}

// start keeps the client linked from now on, and returns once nobody else relies on what it resumes. onMove is called when
// it follows another cluster. After an error the node is closed.
func (u *uplink) start(ctx context.Context, onMove func()) error {
	u.onMove = onMove
	u.run()
	u.n.loops.Go(func() { healthLoop(u.n.env, u) })
	if !u.resumable() {
		return nil
	}
	if err := u.n.takeOver(ctx, u.relied); err != nil {
		return errors.Join(err, u.n.Close())
	}
	return nil
}

// openSlotClient returns a running client of a slot of the fast tier, for the process whose holder is parent. binding is as in
// holder.Config.
func openSlotClient(parent *holder, slot int, dial link.Dial, binding func() (sessions.ID, bool)) (*uplink, error) {
	cfg := clientConfig{process: parent.procConfig}
	cfg.process.log = parent.log.With("slot", slot)
	u := newUplink(cfg.process, dial)
	u.inSlot, u.log = true, slog.New(slog.DiscardHandler) // see news
	w, e, err := u.open(parent.ctx, cfg)
	if err != nil {
		return nil, err
	}
	u.assemble(e, w, parent.slotConfig(u.push, binding))
	u.run()
	return u, nil
}

func newUplink(c procConfig, dial link.Dial) *uplink {
	return &uplink{
		dial: dial, jitter: c.jitter, log: c.log, questions: make(map[uint64]chan answer),
		hello: hello{Secret: newSecret(), TTL: min(c.SessionTTL.Truncate(time.Millisecond), maxClientTTL), Level: c.maxLevel},
	}
}

// open makes the first link, and checks the options against the cluster's election timeout.
func (u *uplink) open(ctx context.Context, cfg clientConfig) (*welcome, *env, error) {
	if err := checkCtx(ctx); err != nil {
		return nil, nil, err
	}
	stream, w, err := u.connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	if w.TTL > 0 { // the cluster may know the client by a shorter one
		u.hello.TTL = min(u.hello.TTL, w.TTL)
	}
	c := cfg.process
	c.ReplicaID, c.ElectionTimeout = w.Client.Replica, w.ElectionTimeout
	if err := collectFaults(func(fault func(string, ...any)) {
		checkProcess(fault, c.Owner, c.SessionTTL, c.ElectionTimeout)
		checkQuotas(fault, cfg.quotas)
	}); err != nil {
		stream.Close()
		return nil, nil, fmt.Errorf("%w: %w", ErrOptions, err)
	}
	u.begun, u.relied = stream, w.Relied
	return &w, newEnv(c), nil
}

// assemble makes the holder of the incarnation that was welcomed.
func (u *uplink) assemble(e *env, w *welcome, cfg holderConfig) {
	cfg.groups, cfg.processTTL, cfg.maxSessions, cfg.resumable = w.Groups, u.hello.TTL, maxClientSessions, u.resumable()
	cfg.retryPause = e.ElectionTimeout // an entry was only sent: what came of it is not known yet
	u.n = newHolder(e, cfg, u)
	e.mu.Lock()
	defer e.mu.Unlock()
	u.n.identifyLocked(sessions.ID{Replica: w.Client.Replica, Epoch: w.Client.Epoch}, "")
	u.n.countFromLocked(w.First)
}

func (u *uplink) run() {
	u.n.start()
	u.use(u.begun) // so that it is linked from the first moment
	u.n.loops.Go(u.reconnectLoop)
}

// Shutdown closes the sessions, and then the node. A client knows no voters, so it waits until its sessions have expired at most.
func (u *uplink) Shutdown(ctx context.Context) error {
	_, err := u.n.closeSessions(ctx, func(ctx context.Context, lapsed func() bool) bool {
		for ctx.Err() == nil {
			if lapsed() {
				return true
			}
			if !u.n.later(u.n.ElectionTimeout/4, ctx.Done()) {
				break
			}
		}
		return false
	})
	return errors.Join(err, u.n.Close())
}

// Detach closes a resumable client, and leaves its sessions in the cluster for the next incarnation.
func (u *uplink) Detach(ctx context.Context) error {
	err := u.n.detach(ctx)
	if err == nil {
		err = u.ask(ctx, question{What: askDetach}, new(any))
	}
	if errors.Is(err, ErrTakenOver) { // the answer got lost
		err = nil
	}
	return errors.Join(err, u.n.Close())
}

// lastAsked is the number of the last request or question.
func (u *uplink) lastAsked() uint64 {
	claims := u.n.lastClaim()
	u.mu.Lock()
	defer u.mu.Unlock()
	return claims + u.asked
}

// retire lets nobody use the client any more, unless it has something under way.
func (u *uplink) retire() bool {
	return u.n.retire(func() bool {
		u.mu.Lock()
		defer u.mu.Unlock()
		return len(u.questions) > 0
	})
}
