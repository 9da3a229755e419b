package session

import (
	"context"
	"fmt"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A Group is this process's side of one Raft group: its sessions there, and what is under way to the log. Each name
// belongs to one group, for good, and so its tokens grow.
type Group struct {
	Index   int
	Machine *machine.Machine // a client's has only the feature level, and an excerpt while that is adopted

	holder *Manager
	booted chan struct{} // closed once this incarnation has begun in the log
	ready  chan struct{} // closed once it may ask for anything

	// Env.Mu guards all below, and is taken after the state machine's lock.
	leader, term uint64
	termCtx      context.Context // ends when another leader is known
	termStop     context.CancelFunc
	calls        calls
	proposer     proposer
	sessions     map[uint64]*groupSession // of this process's sessions, by number
	senders      int                      // that are at work
	inline       inlineBatch
	heartbeat    heartbeat
	renewing     <-chan struct{} // closed by what acknowledges the renewal under way; nil if none is
	inherited    bool            // it has seen what a former incarnation has left
}

func newGroup(hr *Manager, index int) *Group {
	g := &Group{
		holder:   hr,
		Index:    index,
		Machine:  machine.New(hr.MaxLevel),
		booted:   make(chan struct{}),
		ready:    make(chan struct{}),
		sessions: make(map[uint64]*groupSession),
	}
	g.proposer.prepare(g.dispatchLocked, g.unwantedLocked)
	g.proposer.onSettle = g.settledLocked
	g.heartbeat.news = make(chan struct{})
	g.termCtx, g.termStop = context.WithCancel(hr.Ctx)
	return g
}

// LeaderLocked returns who leads, as SetLeaderLocked was told last.
func (g *Group) LeaderLocked() (replica, term uint64) { return g.leader, g.term }

// SetLeaderLocked notes who leads, and reports whether that is news. Calls that wait for an answer of the former leader
// try again at once.
func (g *Group) SetLeaderLocked(replica, term uint64) bool {
	if replica == g.leader && term == g.term {
		return false
	}
	g.holder.stats.led(g.leader, replica)
	if g.leader, g.term = replica, term; replica != 0 {
		g.resendLocked()
	}
	return true
}

// IsReady reports whether this process may ask for something in the group.
func (g *Group) IsReady() bool { return proc.IsClosed(g.ready) }

// Boot proposes the entry that begins this incarnation, until it is applied or the node ends.
func (g *Group) Boot(commands []wire.Command) {
	_ = g.deliver(g.booted, g.holder.sending.retry, func() []byte { return g.holder.encode(wire.Entry{Commands: commands}) })
}

// BootAbove is Boot for an incarnation that asks for nothing until it has raised the token counter to floor.
func (g *Group) BootAbove(floor fencing.Token) {
	g.holder.Mu.Lock()
	b := g.proposer.alone(wire.Command{Op: wire.Advance, Extras: &wire.Extras{Token: floor}})
	g.noteLocked(b)
	g.holder.Mu.Unlock()
	g.Boot([]wire.Command{{Op: wire.Boot}})
	_ = g.deliverBatch(b)
}

// ProposeOnce makes one attempt to append an entry of this process, of at least a version of the format. It ends when
// another leader is known.
func (g *Group) ProposeOnce(version byte, e wire.Entry) {
	g.ProposeEncoded(g.holder.encodeOf(version, e))
}

// ProposeCommands is ProposeOnce for commands outside of a batch.
func (g *Group) ProposeCommands(commands ...wire.Command) {
	g.ProposeOnce(1, wire.Entry{Commands: commands})
}

// ProposeEncoded is ProposeOnce for the entries of others.
func (g *Group) ProposeEncoded(entry []byte) { g.holder.backend.Propose(g.termNow(), g.Index, entry) }

// Level returns the feature level in force, as this replica has applied it.
func (g *Group) Level() (level byte) {
	g.Machine.View(func(state lockfsm.View) { level = state.Level() })
	return level
}

// AwaitLevel returns an error if the group lacks the level that a feature needs. It waits in a new cluster, which
// reaches the level soon.
func (g *Group) AwaitLevel(ctx context.Context, need byte, feature string) error {
	hr := g.holder
	if err := hr.awaitStart(ctx); err != nil {
		return err
	}
	for {
		switch level := g.Level(); {
		case level >= need:
			return nil
		case hr.Err() != nil:
			return hr.Err()
		case ctx.Err() != nil:
			return hr.NoAnswer(ctx.Err())
		case hr.IsReady() && hr.Age() > 2*limits.MinTTLElections*hr.ElectionTimeout:
			return fmt.Errorf("%w: the cluster has feature level %d, and %s need %d: upgrade all replicas, and start those that are down",
				errs.ErrFormat, level, feature, need)
		}
		hr.Sleep(hr.ElectionTimeout/10, ctx.Done())
	}
}

// Barrier waits until this replica, or that behind the link of a client, has applied everything that was committed in the
// group when Barrier was called.
func (g *Group) Barrier(ctx context.Context) error { return g.holder.backend.Barrier(ctx, g.Index) }

// termNow returns the context that ends when another leader is known.
func (g *Group) termNow() context.Context {
	g.holder.Mu.Lock()
	defer g.holder.Mu.Unlock()
	return g.termCtx
}

func (g *Group) begunLocked() {
	if !proc.IsClosed(g.booted) {
		close(g.booted)
	}
	g.settleReadyLocked()
}

// settleReadyLocked lets this process ask for something, once its incarnation has begun, the batch of BootAbove is applied,
// and what was to be restored is there.
func (g *Group) settleReadyLocked() {
	if proc.IsClosed(g.booted) && !proc.IsClosed(g.ready) && len(g.proposer.sent) == 0 && !g.RestoringLocked() {
		close(g.ready)
		g.dispatchLocked()
		if f := g.holder.cfg.OnReady; f != nil && g.holder.IsReady() {
			f(g.holder.self)
		}
	}
}

// RestoringLocked reports whether something is still to be restored before this node may ask
// the group for anything. The state machine's lock is held.
func (g *Group) RestoringLocked() bool {
	o := g.Machine.ViewLocked().Origin()
	return g.holder.restored != "" && (o.Sum != g.holder.restored || o.Done < o.Total)
}

// restoredPartLocked hears that a part was restored, or was not needed.
func (g *Group) restoredPartLocked(e *lockfsm.Effect) {
	if e.Cause != 0 && g.holder.restored != "" && g.Machine.ViewLocked().Origin().Sum != g.holder.restored {
		g.holder.FailLocked(fmt.Errorf("%w: this cluster was bootstrapped without backup %.8s", errs.ErrBackup, g.holder.restored))
		return
	}
	g.settleReadyLocked()
}
