package session

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session/admission"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Holder has the sessions, claims and holds of one process in one cluster, or in one slot of the fast tier.
type Holder struct {
	*proc.Env
	cfg      Config
	backend  Backend
	router   Router
	groups   []*Group
	quotas   *quota.Set // nil if there are none
	pacer    tokenPacer
	gate     *admission.Gate // shared with the node's holders in slots
	measures bool            // it reports round trips to the gate, which only clients do

	// Every call reads these, and none takes the mutex for it.
	own      atomic.Pointer[Session]                // the node's own
	counting atomic.Bool                            // stats is there
	kept     keptLocks                              // that linger; the mutex guards every change
	answers  sync.Pool                              // see newAnswer; of this node, since a test's bubble has its own channels
	starved  sync.Map                               // the tick that was warned of, by the name of its job
	heard    atomic.Int64                           // see Silence
	outage   atomic.Pointer[locktype.NoQuorumError] // see SetOutage
	work     chan *Group                            // for senders that are idle
	started  chan struct{}                          // closed by Start
	wanted   chan struct{}                          // has a token when renewals are to be looked at again

	// Env.Mu guards all below.
	self                  sessions.ID // replica and epoch of this incarnation; Seq 0
	restored              string      // sum of the backup from which the cluster was bootstrapped
	draining              bool        // Shutdown has begun: no new sessions
	opening               *opening    // of the own session, while it is under way
	resting               int         // senders that have nothing to do
	sessions              map[uint64]*Session
	lastSession, lastHold uint64 // the last numbers given out
	stats                 *stats // nil while nobody has asked for them
	dormancy              dormancy
	undo                  func(group int, c *wire.Command, hold uint64)
	// What a former incarnation held. Of unsure ones nobody can say how much of their MaxHold is left.
	inherited, unsure []*Hold
}

// A Config has what differs between the holders of replicas, clients and slots.
type Config struct {
	Groups     int
	Quotas     *quota.Set
	OnJeopardy func(s *Session, until time.Time) // may be nil
	OnReady    func(self sessions.ID)            // is called once all groups are ready, with Env.Mu held; may be nil

	ProcessTTL  time.Duration // after which the cluster forgets a process that is not renewed; 0 for never
	MaxSessions int           // 0 for any number
	RetryPause  time.Duration // before a proposal is repeated; 0 for an exponential backoff
	Lane        int           // of a client, or a client of a slot: see StrictLane
	Resumable   bool          // the next incarnation takes over the sessions

	// Push sends an entry over the link of a client, in its caller's goroutine. It takes a value, since a pointer would escape
	// to the heap. It is nil on a replica.
	Push func(group int, e wire.Entry)

	// parent is set in a slot of the fast tier: it is this process's holder in the strict tier. Callers send their batches
	// themselves there, and trust lasts no longer than the slot's owner promises.
	parent *Holder
	// binding returns the incarnation of the replica in which a client of a slot lives, if the owner is to be told. May be nil.
	binding func() (sessions.ID, bool)
	// mayRest reports whether the link lets a client of a slot become dormant. Env.Mu is held.
	mayRest func() bool
}

// New returns a holder that sends nothing before Start is called.
func New(e *proc.Env, cfg Config, b Backend) *Holder {
	hr := &Holder{
		Env: e, cfg: cfg, backend: b, quotas: cfg.Quotas, pacer: tokenPacer{clk: e.Clock},
		sessions: make(map[uint64]*Session),
		work:     make(chan *Group, limits.Window),
		wanted:   make(chan struct{}, 1),
		started:  make(chan struct{}),
		resting:  limits.Window,
	}
	if cfg.parent != nil {
		hr.gate, hr.measures = cfg.parent.gate, cfg.parent.measures
	} else {
		hr.gate, hr.measures = admission.New(e, shard.Slots), cfg.Push != nil
	}
	for i := range cfg.Groups {
		hr.groups = append(hr.groups, newGroup(hr, i))
	}
	return hr
}

// SetRouter says where the acquires of sessions go. It is called before a session is handed out.
func (hr *Holder) SetRouter(r Router) { hr.router = r }

// IdentifyLocked says which incarnation this is, and from which backup its cluster is bootstrapped, if any. Entries that
// were applied before are of former incarnations: no effect matches a zero self.
func (hr *Holder) IdentifyLocked(self sessions.ID, backup string) {
	hr.self, hr.restored = self, backup
}

// Start starts the senders and the renewals.
func (hr *Holder) Start() {
	close(hr.started)
	hr.Goroutines.Go(hr.renewLoop)
	if hr.inSlot() { // callers send there
		return
	}
	for range limits.Window {
		hr.Goroutines.Go(func() { hr.sendLoop(nil) })
	}
}

// awaitStart waits until this incarnation has an id, which a replica with an empty directory gets only after Open has returned.
func (hr *Holder) awaitStart(ctx context.Context) error {
	if hr.Started() {
		return nil
	}
	select {
	case <-hr.started:
		return nil
	case <-hr.Ctx.Done():
		return hr.Err()
	case <-ctx.Done():
		return hr.NoAnswer(ctx.Err())
	}
}

// Started reports whether Start was called.
func (hr *Holder) Started() bool { return proc.IsClosed(hr.started) }

// ID returns the replica and epoch of this incarnation.
func (hr *Holder) ID() sessions.ID {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	return hr.self
}

// Groups returns the groups in order. The caller must not change the slice.
func (hr *Holder) Groups() []*Group { return hr.groups }

// inSlot reports whether this is a client of a slot of the fast tier.
func (hr *Holder) inSlot() bool { return hr.cfg.parent != nil }

// Ready waits until this process may ask for something in every group.
func (hr *Holder) Ready(ctx context.Context) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	for _, g := range hr.groups {
		select {
		case <-g.ready:
		case <-hr.Ctx.Done():
			return hr.Err()
		case <-ctx.Done():
			return g.NoAnswer(ctx.Err())
		}
	}
	return hr.Err()
}

// IsReady reports whether this node may ask for something in every group.
func (hr *Holder) IsReady() bool {
	return !slices.ContainsFunc(hr.groups, func(g *Group) bool { return !proc.IsClosed(g.ready) })
}

// GroupOf returns the group of a name.
func (hr *Holder) GroupOf(name string) *Group {
	if len(hr.groups) == 1 {
		return hr.groups[0]
	}
	return hr.groups[shard.GroupOf(name, len(hr.groups))]
}

// encode encodes an entry that this process speaks.
func (hr *Holder) encode(e wire.Entry) []byte { return hr.encodeOf(1, e) }

// encodeOf encodes it in a version that is at least the one given.
func (hr *Holder) encodeOf(version byte, e wire.Entry) []byte {
	if e.Replica == 0 {
		e.Replica, e.Epoch = hr.self.Replica, hr.self.Epoch
	}
	e.At = hr.Clock.Now().UnixMilli()
	return wire.AppendEntryOf(version, nil, &e)
}

// Fail makes every call return err from now on, and every hold be lost. The first
// error stays. It must not block: the engine calls it.
func (hr *Holder) Fail(err error) {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	hr.FailLocked(err)
}

// FailLocked is Fail for those who hold Env.Mu.
func (hr *Holder) FailLocked(err error) {
	if !hr.StopLocked(err) {
		return
	}
	if hr.kept.timer != nil {
		hr.kept.timer.Stop()
	}
	if hr.dormancy.alarm != nil {
		hr.dormancy.alarm.Stop()
	}
	for _, s := range hr.sessions {
		hr.endSessionLocked(s, err)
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

// InUse returns how many holds and waits this process has.
func (hr *Holder) InUse() (holds, waits int) {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	return hr.claimsLocked()
}

// claimsLocked is how many acquisitions of this process there are, those that are being given
// up or back too.
func (hr *Holder) claimsLocked() (holds, waits int) {
	for _, g := range hr.groups {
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

// AddStatus fills in what concerns this process, and the feature level.
func (hr *Holder) AddStatus(s *locktype.Status) {
	s.MaxLevel, s.Level = int(hr.MaxLevel), math.MaxInt
	for _, g := range hr.groups {
		s.Level = min(s.Level, int(g.Level()))
	}
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	s.Holds, s.Waits = hr.claimsLocked()
	s.ReplicaID, s.Epoch, s.Sessions, s.Err = hr.self.Replica, hr.self.Epoch, len(hr.sessions), hr.ErrLocked()
}

// Idle reports whether nothing that callers asked for is under way.
func (hr *Holder) Idle() bool {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	holds, waits := hr.claimsLocked()
	return holds+waits == 0 && !slices.ContainsFunc(hr.groups, func(g *Group) bool { return !g.proposer.empty() || len(g.proposer.sent) > 0 })
}
