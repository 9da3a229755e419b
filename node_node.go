package quorumlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"
	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/logqueue"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Node is this process's replica of the cluster, and the way to its locks. It is safe for
// concurrent use. Open starts it; Shutdown or Close ends it.
type Node struct {
	opts   Options
	clk    clock.Clock
	trust  trustClock
	log    *slog.Logger
	host   raft.Host
	groups []*group
	self   sessions.ID // replica and epoch of this incarnation; Seq 0

	// Every call reads these, and none takes mu for it. They lie far from mu, which comes from
	// another processor's cache each time.
	own      atomic.Pointer[Session]       // the node's own
	counting atomic.Bool                   // stats is there
	start    time.Time                     // just before it was opened
	up       *uplink                       // nil but for a client
	fast     *fastTier                     // nil for what is a part of it
	quotas   *quotas                       // nil if there are none
	kept     keptLocks                     // that linger; mu guards every change
	answers  sync.Pool                     // see newAnswer; of this node, since a test's bubble has its own channels
	starved  sync.Map                      // the tick that was warned of, by the name of its job
	heard    atomic.Int64                  // see silence
	outage   atomic.Pointer[NoQuorumError] // who is missing, as noteOutage saw it last or the replica behind the link said
	quorum   *quorumMonitor                // nil but for a replica

	ctx     context.Context // ends when the node closes
	stop    context.CancelFunc
	open    context.Context // ends when Close begins
	leave   context.CancelFunc
	loops   sync.WaitGroup
	closing sync.Once
	closed  chan struct{} // closed when Close has done all it does
	bell    bell          // for those who watch
	work    chan *group   // for senders that are idle
	wanted  chan struct{} // has a token when renewals are to be looked at again
	led     chan struct{} // has a token when this replica came to lead
	moved   chan struct{} // has a token when the members may have changed
	left    chan struct{} // has a token when another replica has said goodbye
	indexes listIndexes   // of names, while somebody lists

	// mu guards all below. The table in docs/ARCHITECTURE.md has the order of all locks: a
	// state machine's is taken before it, never after, and the engine is never called with it held.
	mu                    sync.Mutex
	failed                error    // why this node can do nothing any more
	draining              bool     // Shutdown has begun: no new sessions
	opening               *opening // of the own session, while it is under way
	resting               int      // senders that have nothing to do
	storage               [16]byte // of its directory
	restored              string   // sum of the backup from which the cluster was bootstrapped
	sessions              map[uint64]*Session
	served                map[uint64]*served    // clients whose links end here
	showing               sync.Mutex            // held while one of them is shown the state for the first time; taken before all others
	hosted                map[uint64]*hostedUse // sessions of other languages that were served here, by client
	linked                int                   // how many there are, with those that are not known yet
	relayed               int                   // links of clients to slots of the fast tier that this replica passes on
	guests                map[string]*guest     // to whom they belong
	acquaintances         acquaintances         // clients that the state does not have
	complaints            rate.Sometimes        // about clients
	metered               link.Meter            // of links
	lastSession, lastHold uint64                // the last numbers given out
	stats                 *stats                // nil while nobody has asked for them
}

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

// Shutdown ends the node cleanly. It closes every session, so that the next waiters get
// their locks at once, transfers leadership, tells the other replicas that this one stops,
// and then calls Close. If ctx ends before the cluster has confirmed the end of the
// sessions, the node is closed all the same, and the error matches ctx's error (see
// ErrNoQuorum): the locks are then free within the TTL.
//
// Shutdown does not wait for the impossible, and returns no error for it: when too many
// replicas are down or have shut down for a majority, or when no majority was heard for the
// TTL, after which the locks are free anyway. So all replicas can be stopped at the same
// time. Their locks are free once they run again, at the latest after the TTL.
func (n *Node) Shutdown(ctx context.Context) error {
	if ctx == nil {
		return errNil("ctx")
	}
	if n.fast != nil {
		n.fast.leave(ctx)
	}
	deserted, err := n.closeSessions(ctx)
	if err == nil && !deserted {
		n.handOver(ctx)
	}
	n.host.Goodbye() // also when ctx has ended: it is short, and spares the others a wait
	return errors.Join(err, n.Close())
}

// Close stops the node at once. Its holds are lost, its calls return ErrClosed, and no
// goroutine of it is left when Close returns. The cluster is not told: the locks are free
// within the TTL, or when this replica starts again. Shutdown frees them at once. Close is
// idempotent, and every call waits for the end. The node's callbacks may call it. It does
// not wait for them, except for the Logger's handler, for at most a second.
func (n *Node) Close() error {
	var err error
	n.closing.Do(func() {
		defer close(n.closed)
		n.fail(ErrClosed)
		n.leave()
		n.loops.Wait()
		err = n.host.Close()
		logqueue.Flush(n.log, flushTime)
	})
	<-n.closed
	return err
}

// Detach ends a client that has an identity (see remote.Options), and leaves its sessions and locks in the
// cluster for the next process that connects with the identity. That process has them at once if it connects
// within three quarters of their TTL. All holds are over for this process when Detach begins, and waits end.
//
// If ctx ends first, the error matches ctx's error. The next process then has to wait until this one cannot
// rely on the locks any more, as after a crash. The node is closed in any case.
func (n *Node) Detach(ctx context.Context) error {
	switch {
	case ctx == nil:
		return errNil("ctx")
	case n.up == nil || !n.up.resumable():
		return fmt.Errorf("%w: Detach is for clients with an identity", ErrOptions)
	}
	if n.fast != nil {
		n.fast.leave(ctx)
	}
	n.mu.Lock()
	n.draining = true
	for _, s := range n.sessions {
		if s.state == sessionOver {
			continue
		}
		s.eachLocked(func(p *groupSession) {
			for c := range p.claims.all() {
				if c.unanswered() {
					c.sayLocked(wire.Cancel)
				}
			}
		})
		s.former = true // so its end is not told
		n.endSessionLocked(s, ErrClosed)
	}
	for _, g := range n.groups {
		g.proposer.owe()
	}
	n.mu.Unlock()
	err := atOnce(n.groups, func(g *group) error { return g.settleDebts(ctx) }) // what was released before is to be free
	if err == nil {
		err = n.up.ask(ctx, question{What: askDetach}, new(any))
	}
	if errors.Is(err, ErrTakenOver) { // the answer got lost
		err = nil
	}
	return errors.Join(err, n.Close())
}

// Resumed returns the holds that a client with an identity (see remote.Options) has taken over from its former process. They
// belong to the same sessions and have new tokens, so that stores refuse what the former process still writes. It
// includes locks that were granted when the process ended and that no call returned. Not among them are those with a MaxHold,
// of which nobody knows how much is left: they are released.
func (n *Node) Resumed() []*Hold {
	if n.up == nil {
		return nil
	}
	return slices.Clone(n.up.inherited)
}

// OpenSession opens a session. When ctx ends first, it leaves no session behind, and
// returns an error matching ctx's error: see ErrNoQuorum. Other errors match ErrOptions for
// a TTL or owner outside their limits, ErrBusy or ErrClosed.
func (n *Node) OpenSession(ctx context.Context, opts ...SessionOption) (*Session, error) {
	if err := checkCtx(ctx); err != nil {
		return nil, err
	}
	o := n.sessionDefaults()
	for _, opt := range opts {
		if opt != nil {
			opt(&o)
		}
	}
	if err := checkTTL(o.ttl, n.opts.ElectionTimeout); err != nil {
		return nil, fmt.Errorf("%w: TTL is %w", ErrOptions, err)
	}
	if !wire.ValidText(o.owner, MaxOwnerLen) {
		return nil, fmt.Errorf("%w: owner %q: must be UTF-8 of at most %d bytes", ErrOptions, o.owner, MaxOwnerLen)
	}
	return n.openSession(ctx, o)
}

// Status returns what this replica knows. It asks no other replica and does not block, so
// it may be out of date.
func (n *Node) Status() Status {
	health := n.health()
	s := Status{
		Health: health, Ready: n.ready() && health.Level != HealthNoMajority, Groups: make([]GroupStatus, len(n.groups)),
		Voters: maps.Clone(n.groups[0].engine.Members()), Unreachable: n.host.Unreachable(), MaxLevel: int(n.opts.level),
	}
	if slices.Contains([]HealthLevel{HealthDegraded, HealthCritical, HealthNoMajority}, health.Level) {
		s.Warnings = append(s.Warnings, health.String())
	}
	if n.opts.certificates != nil {
		s.Certificate = n.opts.certificates.Until()
	}
	for _, risk := range n.risks(s.Voters) {
		s.Warnings = append(s.Warnings, risk.what)
	}
	s.Warnings = append(s.Warnings, n.starvedJobs()...)
	for i, g := range n.groups {
		of := &s.Groups[i]
		of.Leader, of.Term = g.engine.Leader()
		of.Snapshot = g.engine.Snapshotted()
		g.fsm.view(func(state lockfsm.View) {
			of.Applied, of.Locks, of.Token, of.SnapshotAt = g.fsm.applied, state.Locks(), state.Token(), g.fsm.saved
			of.Waiting, of.Grants, of.Queued = state.Waiting(), g.fsm.seen[lockfsm.Granted], g.fsm.seen[lockfsm.Queued]
			if level := int(state.Level()); i == 0 || level < s.Level {
				s.Level = level
			}
		})
	}
	if n.up != nil {
		s.Voters, s.Client, s.Link = nil, true, n.up.behind()
	}
	s.fillDeprecated()
	s.Holds, s.Waits = n.inUse()
	if n.fast != nil {
		for slot := range n.fast.using {
			if c := n.fast.using[slot].Load(); c != nil {
				holds, waits := c.inUse()
				s.Holds, s.Waits = s.Holds+holds, s.Waits+waits
			}
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	s.ReplicaID, s.Epoch, s.Sessions, s.Err = n.self.Replica, n.self.Epoch, len(n.sessions), n.failed
	return s
}

// fillDeprecated derives the deprecated fields from Groups and Voters.
func (s *Status) fillDeprecated() {
	first := s.Groups[0]
	s.Leader, s.Term, s.Applied, s.Members = first.Leader, first.Term, first.Applied, maps.Clone(s.Voters)
	for _, g := range s.Groups {
		s.Locks += g.Locks
		s.Token = max(s.Token, g.Token)
	}
}

// Stats returns the counters of this replica. The first call starts the counting, and
// returns zeros. Until then nothing is counted, at no cost. A call holds the node's mutex
// while it copies some three thousand bytes.
func (n *Node) Stats() Stats {
	s := n.ownStats()
	if n.fast != nil {
		n.fast.count(&s)
	}
	return s
}

// insides are for tests.
func (n *Node) insides() (in lab.Insides) {
	n.mu.Lock()
	holds, waits := n.claimsLocked()
	in.Idle = holds+waits == 0
	for _, g := range n.groups {
		in.Idle = in.Idle && g.proposer.empty() && len(g.proposer.sent) == 0
	}
	n.mu.Unlock()
	for _, g := range n.groups {
		g.fsm.view(func(state lockfsm.View) {
			in.Groups = append(in.Groups, lab.State{Applied: g.fsm.applied, Bytes: string(state.Bytes())})
		})
	}
	return in
}
