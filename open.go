// Package quorumlock embeds distributed locks in an application, with no server to run.
// Five replicas of the application link it, and a Raft group inside their processes decides
// who holds each lock.
//
//	node, err := quorumlock.Open(quorumlock.Options{ ... })
//	err = node.Do(ctx, "invoice/4711", func(ctx context.Context, token fencing.Token) error {
//		return pay(ctx, token)
//	})
//	node.Close()
//
// # Promises
//
// There is at most one exclusive holder at a time: a minority refuses. Every grant carries
// a fencing token, which only grows for its name. A holder learns that it lost a lock by
// its own clock, before anyone else can be granted it, unless an operator forced it out.
// Nothing leaks: a cancelled wait leaves no waiter, a dead session leaves no hold, and an
// idle name costs nothing.
//
// # Kinds of lock
//
// A lock is exclusive, shared (Shared), or counted with numbered slots (Limit, Permits).
// AcquireAll takes several names at once without deadlock. MaxHold, MinHold and LockDelay
// bound a hold in time. Describe, List, Sessions and Watch report holders and waiters.
// Operators intervene with RequestYield, ForceRelease and ForceClose of Node.Admin.
//
// # What a lock cannot do
//
// A lock alone does not protect a store. A process can be paused between its last check of
// the lock and its write, for longer than its lease, and write when it wakes. The token
// protects the store, if the store checks it and refuses one older than the newest it has
// seen. Package fencing has guards for SQL databases and HTTP services.
//
// # Sessions
//
// A lock belongs to a session, and a session to a process. The node renews all sessions of
// its process together, at a cost that does not grow with the number of locks. When a
// session ends, its locks are released at once. Node.Acquire and Node.Do use the node's own
// session; OpenSession opens others.
//
// # Operations
//
// Node.Admin returns the handle for operators. AddReplica, RemoveReplica and ReplaceReplica
// change the members, and Members lists them. Backup writes a file from which
// Options.Restore bootstraps a new cluster. Options.Zone, Groups, Quotas and TLS shape the
// cluster. Status and Stats observe one replica, also for package metrics.
// docs/OPERATIONS.md has the procedures.
//
// # Contexts
//
// A call whose ctx ends returns at once, with an error that matches ctx's error. The error
// also matches ErrHeld if the call waited in the queue, or ErrNoQuorum if a majority did
// not answer although there was time. The call leaves nothing behind. A ctx error is
// returned only if the caller's ctx has ended.
package quorumlock

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/boottime"
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/logqueue"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/replica"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// Open starts this replica and returns at once. Calls on the node wait until the cluster
// has a majority; Ready waits for that alone.
//
// Open returns an error matching ErrOptions, listing every fault, before it touches
// anything; ErrDirectory, ErrMembers, ErrGroups, ErrWiped or ErrRemoved if Dir does not fit
// this replica; ErrBackup, ErrFormat or the file system's error if Restore cannot be read;
// or the network's error if Listen cannot be bound.
func Open(opts Options) (*Node, error) {
	opts, err := opts.complete()
	if err != nil {
		return nil, err
	}
	if opts.start != nil {
		return openNode(opts, opts.start)
	}
	return openNode(opts, openEngine)
}

// Dev returns the options of a cluster of one replica on a developer's machine: Open(Dev()) needs nothing else. The replica
// listens on a free port of loopback, and its Dir is a temporary directory, which Close and Shutdown remove. Set other
// options, or another Dir that is kept, before you call Open.
//
// It is not for production, where each process would have a cluster, and so locks, of its own. docs/FIRST-HOUR.md leads
// from one replica to five.
func Dev() Options {
	address, dir := "127.0.0.1:0", filepath.Join(os.TempDir(), "quorumlock-"+rand.Text())
	if l, err := net.Listen("tcp", address); err == nil { // else Open refuses port 0
		address = l.Addr().String()
		_ = l.Close()
	}
	return Options{
		ReplicaID: 1, Address: address, Members: map[uint64]string{1: address}, Dir: dir,
		ElectionTimeout: minElectionTimeout, // it elects itself, so nothing can be late
		start: func(o Options, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
			host, id, err := openEngine(o, m, ev)
			if err != nil {
				return nil, id, errors.Join(err, os.RemoveAll(dir))
			}
			return temporary{host, dir}, id, nil
		},
	}
}

// A temporary host removes its directory when it ends.
type temporary struct {
	raft.Host
	dir string
}

func (t temporary) Close() error { return errors.Join(t.Host.Close(), os.RemoveAll(t.dir)) }

func openNode(opts Options, start opener) (*Node, error) {
	if opts.Restore != "" {
		opts.backup, opts.backupErr = readRestoration(opts.Restore, opts.Groups)
	}
	opts.pacer = &tokenPacer{clk: opts.clock}
	n := &Node{
		opts:     opts,
		clk:      opts.clock,
		trust:    opts.trust,
		log:      opts.Logger,
		closed:   make(chan struct{}),
		moved:    make(chan struct{}, 1),
		left:     make(chan struct{}, 1),
		sessions: make(map[uint64]*Session),
		work:     make(chan *group, window),
		wanted:   make(chan struct{}, 1),
		led:      make(chan struct{}, 1),
		resting:  window,

		complaints: rate.Sometimes{First: 10, Interval: time.Second},
		start:      opts.clock.Now().Add(-1),
		up:         opts.up,
		quorum:     newQuorumMonitor(&opts),
	}
	if n.up != nil {
		n.up.n = n
	}
	if !opts.chained && opts.slot == nil {
		n.fast = &fastTier{n: n, legacy: legacyLocks{n: n}}
	}
	n.quotas = cmp.Or(opts.quotas, newQuotas(n, opts.Quotas))
	n.ctx, n.stop = context.WithCancel(context.Background())
	n.open, n.leave = context.WithCancel(context.Background())
	for i := range opts.Groups {
		n.groups = append(n.groups, newGroup(n, i))
	}
	machines := make([]raft.StateMachine, len(n.groups))
	for i, g := range n.groups {
		machines[i] = g.fsm
	}

	// The engine may apply entries before it has told us which incarnation this is. They
	// are of former incarnations, and no effect of theirs matches a zero self.
	onLeader := func(i int, replica, term uint64) { n.groups[i].onLeader(replica, term) }
	host, id, err := start(opts, machines, raft.Events{Leader: onLeader, Refused: n.fail,
		Members: func() { nudge(n.moved) }, Departed: func() { nudge(n.left) }, Connected: n.connected, Synced: n.logSynced})
	if err != nil {
		n.stop()
		logqueue.Flush(n.log, flushTime)
		return nil, err
	}
	n.mu.Lock()
	n.host = host
	for i, g := range n.groups {
		g.engine = host.Group(i)
	}
	n.self = sessions.ID{Replica: opts.ReplicaID, Epoch: id.Epoch}
	n.restored, n.storage = id.Backup, id.Storage
	n.opts.backup = nil // it is large, and needed once
	n.mu.Unlock()

	n.startLoops(id, opts.backup)
	return n, nil
}

func (n *Node) startLoops(id raft.Identity, backup *restoration) {
	for range window {
		n.loops.Go(func() { n.sendLoop(nil) })
	}
	n.loops.Go(n.renewLoop)
	if n.up != nil {
		n.up.use(n.up.begun) // so that it is linked from the first moment
		n.loops.Go(n.up.run)
		if !n.opts.chained {
			n.loops.Go(n.healthLoop)
		}
		return
	}
	for _, g := range n.groups {
		n.loops.Go(g.begin)
	}
	n.loops.Go(n.leaderLoop)
	if n.opts.slot != nil {
		return
	}
	n.loops.Go(n.memberLoop)
	n.loops.Go(n.quorumLoop)
	n.loops.Go(n.healthLoop)
	n.loops.Go(n.levelLoop)
	n.loops.Go(n.resignLoop)
	if id.Backup != "" && backup != nil {
		n.loops.Go(func() { n.restoreLoop(backup) })
	}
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

// Ready waits until this replica can lock: a majority answers, the locks of the process's
// former incarnation are free, and a backup (Options.Restore) is restored. It returns an
// error matching ctx's error if ctx ends first (see ErrNoQuorum), or the reason why this
// node will never be ready: ErrWiped, ErrMembers, ErrGroups, ErrRemoved, ErrFormat,
// ErrBackup or ErrClosed.
func (n *Node) Ready(ctx context.Context) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	for _, g := range n.groups {
		select {
		case <-g.ready:
		case <-n.ctx.Done():
			return n.err()
		case <-ctx.Done():
			return g.noAnswer(ctx.Err())
		}
	}
	return n.err()
}

// Tests have replicas run on other hardware than the machine's, and on other engines.
func init() {
	lab.Install = func(options any, h *lab.Hardware) {
		o := options.(*Options)
		o.hardware, o.faults = h, h.Faults
		o.trust = func() time.Duration { return h.Clock(boottime.Now()) }
	}
	lab.InstallEngine = func(options any, start lab.StartEngine, clock func() time.Duration) {
		o := options.(*Options)
		o.trust = clock
		o.start = func(o Options, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
			host, id := start(o.ReplicaID, o.Zone, o.level, m, ev)
			return host, id, nil
		}
	}
	lab.Tune = func(options any, level byte, snapshotEntries uint64) {
		o := options.(*Options)
		o.level, o.snapshots = level, snapshotEntries
	}
	lab.Look = func(node any) lab.Insides { return node.(*Node).insides() }
}

// openEngine starts the replica that o describes.
func openEngine(o Options, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
	return replica.Open(o.config(), m, ev)
}

// config is what the replica needs of the options.
func (o *Options) config() replica.Config {
	cfg := replica.Config{
		Cluster:         o.Cluster,
		ReplicaID:       o.ReplicaID,
		Address:         o.Address,
		Listen:          o.Listen,
		Members:         o.Members,
		Join:            o.Join,
		NonVoting:       o.NonVoting,
		Contacts:        o.Contacts,
		Zone:            o.Zone,
		Host:            o.Host,
		Dir:             o.Dir,
		Groups:          o.Groups,
		ElectionTimeout: o.ElectionTimeout,
		Logger:          o.Logger,
		OnFatal:         o.OnFatal,
		Level:           o.level,
		SnapshotEntries: o.snapshots,
		Certificates:    o.certificates,
		Restore:         o.Restore,
		RestoreErr:      o.backupErr,
		Faults:          o.faults,
		Hardware:        o.hardware,
	}
	if o.backup != nil {
		cfg.Backup = o.backup.info.Sum
	}
	return cfg
}

// A cluster that is bootstrapped anew may have the stores of an earlier one, which have admitted its
// tokens. So its own begin above all that any cluster can have granted before: it is bootstrapped from
// a backup in which there is nothing but a token. That part stands in the log before the first
// grant, since each process begins its incarnation before it asks for anything, and the first to begin
// one says it in the same entry.

// bootstrappedEmpty is the origin of a cluster that was bootstrapped without a backup.
var bootstrappedEmpty = wire.Origin{Sum: strings.Repeat("0", 64), Of: 1}

// originLevel is the lowest feature level that knows what a bootstrap entry says.
const originLevel = 3

// begin begins this incarnation in the log, and the cluster with it if nobody has begun one before.
func (g *group) begin() {
	commands := []wire.Command{{Op: wire.Boot}}
	if g.bootstraps() {
		// The clock passes the tokens of an earlier cluster meanwhile. As a rule, the election has taken longer.
		if wait := tokenLead - g.n.age().Truncate(time.Millisecond); wait > 0 && !g.n.later(wait) {
			return
		}
		part := &wire.Part{Origin: bootstrappedEmpty, Token: g.firstToken(g.n.clk.Now())}
		commands = append(commands, wire.Command{Op: wire.Restore, More: &wire.More{Part: part}})
	}
	if g.n.err() != nil { // bootstraps may have had no answer: a Boot without the first token must not be the first entry
		return
	}
	_ = g.deliver(g.booted, func() []byte { return g.n.encode(wire.Entry{Commands: commands}) })
}

// bootstraps reports whether no incarnation of any process has begun in the group. An older version among
// the initial members that are heard is not to stop at what it does not know: the cluster is then
// bootstrapped as that version does it. What is restored from a backup brings its own tokens.
func (g *group) bootstraps() bool {
	if g.n.opts.slot != nil || g.n.opts.level < originLevel || g.n.restored != "" || g.bootstrapped() {
		return false
	}
	// What is not seen here may only not have been applied yet.
	if g.barrier(g.n.ctx) != nil || g.bootstrapped() {
		return false
	}
	for id, level := range g.n.host.Levels() {
		if level < originLevel {
			g.n.log.Warn("the tokens of this new cluster begin at 1, so stores that an earlier cluster used refuse them: "+
				"an initial member has an older version", "replica", id, "level", level)
			return false
		}
	}
	return true
}

func (g *group) bootstrapped() (begun bool) {
	g.fsm.view(func(state lockfsm.View) {
		for range state.Registry().Processes() {
			begun = true
		}
	})
	return begun
}

// saneClock bounds what a wall clock can show: before, it was never set; after, a float64 does
// not hold each microsecond, and stores that keep tokens as one would confuse them.
var saneClock = [2]time.Time{time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(2255, 1, 1, 0, 0, 0, 0, time.UTC)}

// firstToken returns the token above which those of a new cluster begin.
func (g *group) firstToken(now time.Time) fencing.Token {
	token := min(tokenAt(now), maxRestoredToken)
	if now.Before(saneClock[0]) || now.After(saneClock[1]) {
		g.n.log.Warn("the wall clock is wrong, and the tokens of this new cluster begin at its time: stores refuse them "+
			"if they have admitted larger ones. Set the clock and bootstrap the cluster again", "clock", now, "token", token)
	}
	return token
}

// takeOver returns once nobody else can rely on what this client has inherited. A former incarnation that has not given it up
// relies on a session until S + trust at most, where S is the moment before it sent a renewal that was applied before
// this incarnation began. So a lease from now is enough, as it is for the leader. Until then, nothing that this
// client does may free a lock. See docs/design/clients.md.
func (n *Node) takeOver(ctx context.Context, relied bool) error {
	if err := n.Ready(ctx); err != nil {
		return err
	}
	n.mu.Lock()
	var former []*Session
	wait := time.Duration(0)
	for _, s := range n.sessions {
		former = append(former, s)
		if relied && s.claimsLocked() > 0 {
			wait = max(wait, sessions.Lease(s.ttl))
		}
	}
	n.mu.Unlock()
	if wait > 0 {
		n.log.Info("waiting until the former process with this identity cannot rely on its locks", "at_most", wait)
	}
	for until := n.trust() + wait; n.trust() < until && ctx.Err() == nil; {
		if !n.later(until-n.trust(), ctx.Done()) {
			return n.err()
		}
	}
	for _, s := range former {
		select {
		case <-s.settled:
		case <-s.done:
		case <-n.ctx.Done():
			return n.err()
		case <-ctx.Done():
		}
	}
	if ctx.Err() != nil {
		why := errors.New("quorumlock: a former process with this identity may still rely on its locks")
		if wait > 0 {
			why = fmt.Errorf("%w for %v: give ctx more time, as each attempt waits anew", why, wait)
		}
		return &ctxError{why, ctx.Err()}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range former {
		s.former = false
		n.distrustLocked(s)
		switch {
		case s.state == sessionOver:
			n.tellEndLocked(s)
		case s.claimsLocked() == 0:
			n.endSessionLocked(s, ErrSessionClosed)
		}
	}
	for _, h := range n.up.unsure {
		_ = h.releaseLocked()
	}
	n.up.inherited = slices.DeleteFunc(n.up.inherited, func(h *Hold) bool { return h.over() != nil })
	return nil
}

// memberLoop takes a vote for this replica, if it has none and there is one to take, and
// warns of what Status.Warnings has.
func (n *Node) memberLoop() {
	if n.Ready(n.ctx) != nil {
		return
	}
	votes := len(n.opts.Members) > 0 || n.opts.NonVoting
	var warned []risk
	for pause := time.Duration(0); n.later(pause, n.moved); {
		pause = memberPause
		risks := n.risks(n.groups[0].engine.Members())
		for _, risk := range risks {
			if !slices.Contains(warned, risk) {
				n.log.Warn(risk.about, "risk", risk.what)
			}
		}
		warned = risks
		if !votes {
			done, err := n.takeVotes()
			if err != nil {
				n.log.Debug("no vote yet", "err", err)
				pause = n.opts.ElectionTimeout
			}
			votes = done
		}
	}
}
