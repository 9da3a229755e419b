package quorumlock

import (
	"context"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// A group is this process's side of one Raft group: its sessions there, and what is under way to the log. Each name
// belongs to one group, for good, and so its tokens grow.
type group struct {
	index int
	fsm   *lockFSM // a client's has only the feature level, and an excerpt while that is adopted

	n      *holder
	booted chan struct{} // closed once this incarnation has begun in the log
	ready  chan struct{} // closed once it may ask for anything

	// n.mu guards all below, and is taken after the state machine's lock.
	leader, term uint64
	termCtx      context.Context // ends when another leader is known
	termStop     context.CancelFunc
	calls        calls
	proposer     proposer
	sessions     map[uint64]*groupSession // of this process's sessions, by number
	senders      int                      // that are at work
	pushes       bool                     // who holds n.mu calls push afterwards
	heartbeat    heartbeat
	renewing     <-chan struct{} // closed by what acknowledges the renewal under way; nil if none is
	inherited    bool            // it has seen what a former incarnation has left
	noticeState
}

func newGroup(n *holder, index int) *group {
	g := &group{
		n:        n,
		index:    index,
		fsm:      newLockFSM(n.maxLevel),
		booted:   make(chan struct{}),
		ready:    make(chan struct{}),
		sessions: make(map[uint64]*groupSession),
	}
	g.proposer.prepare(g.dispatchLocked, g.unwantedLocked)
	g.fsm.onRestore(g.reconcileExcerpt) // a replica, whose machine has the whole state, takes its place
	g.heartbeat.news = make(chan struct{})
	g.termCtx, g.termStop = context.WithCancel(n.ctx)
	return g
}

// leaderLocked returns who leads, as setLeaderLocked was told last.
func (g *group) leaderLocked() (replica, term uint64) { return g.leader, g.term }

// setLeaderLocked notes who leads, and reports whether that is news. Calls that wait for an answer of the former leader
// try again at once.
func (g *group) setLeaderLocked(replica, term uint64) bool {
	if replica == g.leader && term == g.term {
		return false
	}
	g.n.stats.led(g.leader, replica)
	if g.leader, g.term = replica, term; replica != 0 {
		g.resendLocked()
	}
	return true
}

// isReady reports whether this process may ask for something in the group.
func (g *group) isReady() bool { return isClosed(g.ready) }

// boot proposes the entry that begins this incarnation, until it is applied or the node ends.
func (g *group) boot(commands []wire.Command) {
	_ = g.deliver(g.booted, func() []byte { return g.n.encode(wire.Entry{Commands: commands}) })
}

// proposeOnce makes one attempt to append an entry of this process, of at least a version of the format. It ends when
// another leader is known.
func (g *group) proposeOnce(version byte, e wire.Entry) { g.proposeEncoded(g.n.encodeOf(version, e)) }

// proposeCommands is proposeOnce for commands outside of a batch.
func (g *group) proposeCommands(commands ...wire.Command) {
	g.proposeOnce(1, wire.Entry{Commands: commands})
}

// proposeEncoded is proposeOnce for the entries of others.
func (g *group) proposeEncoded(entry []byte) { g.n.backend.Propose(g.termNow(), g.index, entry) }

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
			return n.noAnswer(ctx.Err())
		case n.ready() && n.age() > 2*ttlElections*n.ElectionTimeout:
			return fmt.Errorf("%w: the cluster has feature level %d, and %s need %d: upgrade all replicas, and start those that are down", ErrFormat, level, feature, need)
		}
		n.later(n.ElectionTimeout/10, ctx.Done())
	}
}

// barrier waits until this replica, or that behind the link of a client, has applied everything that was committed in the
// group when barrier was called.
func (g *group) barrier(ctx context.Context) error { return g.n.backend.Barrier(ctx, g.index) }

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
		if f := g.n.cfg.onReady; f != nil {
			f(g.n.self)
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

// resendLocked has everything that is under way sent again at once. n.mu is held.
func (g *group) resendLocked() {
	g.termStop()
	g.termCtx, g.termStop = context.WithCancel(g.n.ctx)
}
