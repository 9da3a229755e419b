package quorumlock

import (
	"context"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A group is one Raft group of the cluster, as this process has it: a log with the
// state that it makes, and what is under way to it from here. Each name belongs to
// one group, for good, and so its tokens grow.
type group struct {
	n       *Node
	index   int
	fsm     *lockFSM
	engine  raft.Engine
	changes changes       // for those who watch
	booted  chan struct{} // closed once this incarnation has begun in the log
	ready   chan struct{} // closed once it may ask for anything

	// n.mu guards all below, and is taken after the state machine's lock.
	leader, term uint64
	termCtx      context.Context // ends when another leader is known
	termStop     context.CancelFunc
	monitor      sessions.Monitor
	timers       timers
	calls        calls
	proposer     proposer
	sessions     map[uint64]*groupSession // of this process's sessions, by number
	senders      int                      // that are at work
	pushes       bool                     // who holds n.mu calls push afterwards
	heartbeat    heartbeat
	told         *wire.Notice          // of a client: the effect that is applied
	resending    bool                  // of a client: it is about to send again what is under way
	verdicts     map[omitted]*verdict  // of a client: on what was left out of batches
	inherited    bool                  // of a client: it has seen what a former incarnation has left
	clients      relay                 // what it has to say for clients
	blockers     map[string]*HeldError // what clients are told of locks that an entry did not give them
	linked       map[uint64]linkedTo   // of the first group: through which replicas clients speak
	renewing     <-chan struct{}       // closed by what acknowledges the renewal under way; nil if none is

	holdingBack []uint64 // who was told to hold the feature level back; of levelLoop alone
	// Of leaderLoop alone: closed when the last proposal of each kind has had its answer.
	expiring, pairing chan struct{}
}

func newGroup(n *Node, index int) *group {
	g := &group{
		n:        n,
		index:    index,
		fsm:      newLockFSM(n.opts.level),
		booted:   make(chan struct{}),
		ready:    make(chan struct{}),
		sessions: make(map[uint64]*groupSession),
		monitor:  sessions.Monitor{Stall: n.opts.ElectionTimeout / 2},
	}
	g.proposer.prepare(g.dispatchLocked, g.unwantedLocked)
	g.heartbeat.news = make(chan struct{})
	g.changes.bell, g.changes.kept = &n.bell, keeps(n.opts.Groups)
	g.fsm.onEffects, g.fsm.restored = g.applyEffects, g.reconcile
	g.termCtx, g.termStop = context.WithCancel(n.ctx)
	return g
}

// level returns the feature level in force, as this replica has applied it.
func (g *group) level() (level byte) {
	g.fsm.view(func(state lockfsm.View) { level = state.Level() })
	return level
}

// awaitLevel returns an error if the group lacks the level that a feature needs. It waits in a new cluster, which
// reaches the level soon.
func (g *group) awaitLevel(ctx context.Context, need byte, feature string) error {
	n := g.n
	for {
		switch level := g.level(); {
		case level >= need:
			return nil
		case n.err() != nil:
			return n.err()
		case ctx.Err() != nil:
			return noAnswer(ctx.Err(), n.groups)
		case n.ready() && n.age() > 2*ttlElections*n.opts.ElectionTimeout:
			return fmt.Errorf("%w: the cluster has feature level %d, and %s need %d: upgrade all replicas, and start those that are down", ErrFormat, level, feature, need)
		}
		n.later(n.opts.ElectionTimeout/10, ctx.Done())
	}
}

// barrier waits until this replica, or that behind the link of a client, has applied everything that was committed in the
// group when barrier was called.
func (g *group) barrier(ctx context.Context) error {
	if g.n.up != nil {
		return g.n.up.ask(ctx, question{What: askQuorum, Group: g.index}, new(any))
	}
	return g.inquire(ctx, g.engine.Barrier)
}

// termNow returns the context that ends when another leader is known.
func (g *group) termNow() context.Context {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	return g.termCtx
}

func (g *group) begunLocked() {
	if !isClosed(g.booted) {
		close(g.booted)
	}
	g.settleReadyLocked()
}

// settleReadyLocked lets this process ask for something, once its incarnation has begun and what was
// to be restored is there.
func (g *group) settleReadyLocked() {
	if isClosed(g.booted) && !isClosed(g.ready) && !g.awaitsLocked() {
		close(g.ready)
		if !g.proposer.empty() {
			g.dispatchLocked()
		}
		switch self := g.n.self; {
		case g.n.opts.chained || g.n.opts.slot != nil: // a part of another node
		case g.n.up != nil:
			g.n.log.Info("ready", "client", self.Replica, "epoch", self.Epoch)
		default:
			g.n.log.Info("ready", "replica", self.Replica, "epoch", self.Epoch)
		}
	}
}

// awaitsLocked reports whether something is still to be restored before this node may ask
// the group for anything. The state machine's lock is held.
func (g *group) awaitsLocked() bool {
	o := g.fsm.viewLocked().Origin()
	return g.n.restored != "" && (o.Sum != g.n.restored || o.Done < o.Of)
}

// restoredPartLocked hears that a part was restored, or was not needed.
func (g *group) restoredPartLocked(e *lockfsm.Effect) {
	if e.Cause != 0 && g.n.restored != "" && g.fsm.viewLocked().Origin().Sum != g.n.restored {
		g.n.failLocked(fmt.Errorf("%w: this cluster was bootstrapped without backup %.8s", ErrBackup, g.n.restored))
		return
	}
	g.settleReadyLocked()
}
