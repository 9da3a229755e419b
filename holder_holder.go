package quorumlock

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A holder has the sessions, claims and holds of one process in one cluster, or in one slot of the fast tier.
type holder struct {
	*env
	cfg     holderConfig
	backend backend
	router  router
	groups  []*group
	quotas  *quotas // nil if there are none
	pacer   tokenPacer

	// Every call reads these, and none takes the mutex for it.
	own      atomic.Pointer[Session]       // the node's own
	counting atomic.Bool                   // stats is there
	kept     keptLocks                     // that linger; the mutex guards every change
	answers  sync.Pool                     // see newAnswer; of this node, since a test's bubble has its own channels
	starved  sync.Map                      // the tick that was warned of, by the name of its job
	heard    atomic.Int64                  // see silence
	outage   atomic.Pointer[NoQuorumError] // see setOutage
	work     chan *group                   // for senders that are idle
	wanted   chan struct{}                 // has a token when renewals are to be looked at again

	// n.mu guards all below.
	self                  sessions.ID // replica and epoch of this incarnation; Seq 0
	restored              string      // sum of the backup from which the cluster was bootstrapped
	draining              bool        // Shutdown has begun: no new sessions
	opening               *opening    // of the own session, while it is under way
	resting               int         // senders that have nothing to do
	sessions              map[uint64]*Session
	lastSession, lastHold uint64 // the last numbers given out
	stats                 *stats // nil while nobody has asked for them
	undo                  func(group int, c *wire.Command, hold uint64)
	// What a former incarnation held. Of unsure ones nobody can say how much of their MaxHold is left.
	inherited, unsure []*Hold
}

// A holderConfig has what differs between the holders of replicas, clients and slots.
type holderConfig struct {
	groups     int
	quotas     *quotas
	onJeopardy func(s *Session, until time.Time) // may be nil
	onReady    func(self sessions.ID)            // is called for each group, with n.mu held; may be nil

	processTTL  time.Duration // after which the cluster forgets a process that is not renewed; 0 for never
	maxSessions int           // 0 for any number
	retryPause  time.Duration // before a proposal is repeated; 0 for an exponential backoff
	resumable   bool          // the next incarnation takes over the sessions

	// parent is set in a slot of the fast tier: it is this process's holder in the strict tier. Callers send their batches
	// themselves there, and trust lasts no longer than the slot's owner promises.
	parent *holder
	// push sends an entry to the slot's owner. It takes a value, since a pointer would escape to the heap.
	push func(group int, e wire.Entry)
	// binding returns the incarnation of the replica in which a client of a slot lives, if the owner is to be told. May be nil.
	binding func() (sessions.ID, bool)
}

// A backend is the replicated log as a holder uses it: the replica in this process, or the link to one. Results do not
// come back through it. They arrive as effects, by applyLocked and applyNotices, or with a state, by reconcileLocked and adopt.
type backend interface {
	// Propose makes one attempt to append an entry to the log of a group.
	Propose(ctx context.Context, group int, entry []byte)
	// Barrier waits until the replica has applied all that was committed in a group before the call.
	Barrier(ctx context.Context, group int) error
	// Accepts reports whether this process may propose a command. n.mu is held.
	Accepts(self sessions.ID, c wire.Command) bool
	// Hears reports whether a group has a leader that hears a quorum, as far as this process can tell.
	Hears(group int) bool
	// NoQuorum returns ErrNoQuorum with who is missing. n.mu is not held.
	NoQuorum() error
	// Reconnected reports whether the way to the log has changed after a moment of the trust clock. n.mu is held.
	Reconnected(since time.Duration) bool

	// Describe is a linearizable read of a lock.
	Describe(ctx context.Context, name string) (LockInfo, error)
	// Holds is a linearizable read of whether a claim holds its lock.
	Holds(ctx context.Context, c claimRef) (bool, error)
	// Blocker tells who is in the way of a claim that waits, without asking anybody.
	Blocker(c claimRef) HeldError
	// LastTick returns what the replica has applied of a job, or the zero JobInfo.
	LastTick(ctx context.Context, job string) JobInfo

	// Release frees the resources, once all goroutines of the node have ended.
	Release() error
}

// A claimRef identifies a claim in the log.
type claimRef struct {
	session sessions.ID
	name    string // of several, the first
	seq     uint64
}

// A router takes an acquire to the tier of its name. A nil session stands for the node's own.
type router interface {
	route(ctx context.Context, s *Session, r request, wait bool) (*Hold, error)
}

// newHolder returns a holder that sends nothing before start is called.
func newHolder(e *env, cfg holderConfig, b backend) *holder {
	n := &holder{
		env: e, cfg: cfg, backend: b, quotas: cfg.quotas, pacer: tokenPacer{clk: e.clk},
		sessions: make(map[uint64]*Session),
		work:     make(chan *group, window),
		wanted:   make(chan struct{}, 1),
		resting:  window,
	}
	for i := range cfg.groups {
		n.groups = append(n.groups, newGroup(n, i))
	}
	return n
}

// setRouter says where the acquires of sessions go. It is called before a session is handed out.
func (n *holder) setRouter(r router) { n.router = r }

// identifyLocked says which incarnation this is, and from which backup its cluster is bootstrapped, if any. Entries that
// were applied before are of former incarnations: no effect matches a zero self.
func (n *holder) identifyLocked(self sessions.ID, backup string) { n.self, n.restored = self, backup }

// start starts the senders and the renewals.
func (n *holder) start() {
	for range window {
		n.loops.Go(func() { n.sendLoop(nil) })
	}
	n.loops.Go(n.renewLoop)
}

// id returns the replica and epoch of this incarnation.
func (n *holder) id() sessions.ID {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.self
}

// allGroups returns the groups in order. The caller must not change the slice.
func (n *holder) allGroups() []*group { return n.groups }

// inSlot reports whether this is a client of a slot of the fast tier.
func (n *holder) inSlot() bool { return n.cfg.parent != nil }

// Ready waits until this process may ask for something in every group.
func (n *holder) Ready(ctx context.Context) error {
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

// ready reports whether this node may ask for something in every group.
func (n *holder) ready() bool {
	return !slices.ContainsFunc(n.groups, func(g *group) bool { return !isClosed(g.ready) })
}

// groupOf returns the group of a name.
func (n *holder) groupOf(name string) *group {
	if len(n.groups) == 1 {
		return n.groups[0]
	}
	return n.groups[groupOf(name, len(n.groups))]
}

// encode encodes an entry that this process speaks.
func (n *holder) encode(e wire.Entry) []byte { return n.encodeOf(1, e) }

// encodeOf encodes it in a version that is at least the one given.
func (n *holder) encodeOf(version byte, e wire.Entry) []byte {
	if e.Replica == 0 {
		e.Replica, e.Epoch = n.self.Replica, n.self.Epoch
	}
	e.At = n.clk.Now().UnixMilli()
	return wire.AppendEntryOf(version, nil, &e)
}

// fail makes every call return err from now on, and every hold be lost. The first
// error stays. It must not block: the engine calls it.
func (n *holder) fail(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.failLocked(err)
}

// failLocked is fail for those who hold n.mu.
func (n *holder) failLocked(err error) {
	if !n.stopLocked(err) {
		return
	}
	if n.kept.timer != nil {
		n.kept.timer.Stop()
	}
	for _, s := range n.sessions {
		n.endSessionLocked(s, err)
		for _, p := range s.inGroups {
			if p == nil {
				continue
			}
			for h := range p.claims.all() {
				h.wakeLocked() // no answer comes any more
			}
		}
	}
}

// inUse returns how many holds and waits this process has.
func (n *holder) inUse() (holds, waits int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.claimsLocked()
}

// claimsLocked is how many acquisitions of this process there are, those that are being given
// up or back too.
func (n *holder) claimsLocked() (holds, waits int) {
	for _, g := range n.groups {
		for _, p := range g.sessions {
			for c := range p.claims.all() {
				if c.granted() {
					holds++
				} else {
					waits++
				}
			}
		}
	}
	return holds, waits
}

// addStatus fills in what concerns this process, and the feature level.
func (n *holder) addStatus(s *Status) {
	s.MaxLevel, s.Level = int(n.maxLevel), math.MaxInt
	for _, g := range n.groups {
		s.Level = min(s.Level, int(g.level()))
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	s.Holds, s.Waits = n.claimsLocked()
	s.ReplicaID, s.Epoch, s.Sessions, s.Err = n.self.Replica, n.self.Epoch, len(n.sessions), n.errLocked()
}

// idle reports whether nothing that callers asked for is under way.
func (n *holder) idle() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	holds, waits := n.claimsLocked()
	return holds+waits == 0 && !slices.ContainsFunc(n.groups, func(g *group) bool { return !g.proposer.empty() || len(g.proposer.sent) > 0 })
}
