package session

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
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

// A Manager is the session manager: it has the sessions, lock requests and holds of one process in one cluster. A replica
// uses it directly. RemoteManager extends it for a client.
type Manager struct {
	*proc.Env
	cfg     Config
	backend Backend
	router  Router
	policy  leasePolicy
	sending sendConfig
	groups  []*Group
	quotas  *quota.Set // nil if there are none
	pacer   tokenPacer

	gate           *admission.Gate                       // admission control for the whole node
	lane           int                                   // this manager's lane in the gate
	observeLatency func(lane int, latency time.Duration) // receives the latency of each batch; may be nil

	processTTL  time.Duration // the cluster forgets the process if it is not renewed for so long; 0 for never
	maxSessions int           // 0 for any number
	resumable   bool          // the next incarnation takes over the sessions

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
	undo                  func(group int, c *wire.Command, hold uint64)
}

// A Config has the options of a session manager.
type Config struct {
	Groups     int
	Quotas     *quota.Set
	OnJeopardy func(s *Session, until time.Time) // may be nil
	OnReady    func(self sessions.ID)            // is called once all groups are ready, with Env.Mu held; may be nil
}

// New returns the session manager of a process that has a copy of the log. It sends nothing before Start is called.
func New(e *proc.Env, cfg Config, b Backend) *Manager {
	hr := newManager(e, cfg, b, sendConfig{
		window: limits.MaxInflightBatches, idleSenders: limits.MaxInflightBatches, batchRetry: backoff.Default(), retry: backoff.Default(),
	})
	hr.policy, hr.gate = ttlLease{hr}, admission.New(e, shard.Slots)
	return hr
}

func newManager(e *proc.Env, cfg Config, b Backend, sending sendConfig) *Manager {
	hr := &Manager{
		Env: e, cfg: cfg, backend: b, sending: sending, quotas: cfg.Quotas, pacer: tokenPacer{clk: e.Clock},
		sessions: make(map[uint64]*Session),
		work:     make(chan *Group, sending.idleSenders),
		wanted:   make(chan struct{}, 1),
		started:  make(chan struct{}),
		resting:  sending.idleSenders,
	}
	for i := range cfg.Groups {
		hr.groups = append(hr.groups, newGroup(hr, i))
	}
	return hr
}

// SetRouter says where the acquires of sessions go. It is called before a session is handed out.
func (hr *Manager) SetRouter(r Router) { hr.router = r }

// IdentifyLocked says which incarnation this is, and from which backup its cluster is bootstrapped, if any. Entries that
// were applied before are of former incarnations: no effect matches a zero self.
func (hr *Manager) IdentifyLocked(self sessions.ID, backup string) {
	hr.self, hr.restored = self, backup
}

// Start starts the senders and the renewals.
func (hr *Manager) Start() {
	close(hr.started)
	hr.Goroutines.Go(hr.renewLoop)
	for range hr.sending.idleSenders {
		hr.Goroutines.Go(func() { hr.sendLoop(nil) })
	}
}

// awaitStart waits until this incarnation has an id, which a replica with an empty directory gets only after Open has returned.
func (hr *Manager) awaitStart(ctx context.Context) error {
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
func (hr *Manager) Started() bool { return proc.IsClosed(hr.started) }

// ID returns the replica and epoch of this incarnation.
func (hr *Manager) ID() sessions.ID {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	return hr.self
}

// Groups returns the groups in order. The caller must not change the slice.
func (hr *Manager) Groups() []*Group { return hr.groups }

// Ready waits until this process may ask for something in every group.
func (hr *Manager) Ready(ctx context.Context) error {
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
func (hr *Manager) IsReady() bool {
	return !slices.ContainsFunc(hr.groups, func(g *Group) bool { return !proc.IsClosed(g.ready) })
}

// GroupOf returns the group of a name.
func (hr *Manager) GroupOf(name string) *Group {
	if len(hr.groups) == 1 {
		return hr.groups[0]
	}
	return hr.groups[shard.GroupOf(name, len(hr.groups))]
}

// encode encodes an entry that this process speaks.
func (hr *Manager) encode(e wire.Entry) []byte { return hr.encodeOf(1, e) }

// encodeOf encodes it in a version that is at least the one given.
func (hr *Manager) encodeOf(version byte, e wire.Entry) []byte {
	if e.Replica == 0 {
		e.Replica, e.Epoch = hr.self.Replica, hr.self.Epoch
	}
	e.At = hr.Clock.Now().UnixMilli()
	return wire.AppendEntryVersion(version, nil, &e)
}

// Fail makes every call return err from now on, and every hold be lost. The first
// error stays. It must not block: the engine calls it.
func (hr *Manager) Fail(err error) {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	hr.FailLocked(err)
}

// FailLocked is Fail for those who hold Env.Mu.
func (hr *Manager) FailLocked(err error) {
	if !hr.StopLocked(err) {
		return
	}
	if hr.kept.timer != nil {
		hr.kept.timer.Stop()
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
func (hr *Manager) InUse() (holds, waits int) {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	return hr.claimsLocked()
}

// claimsLocked is how many acquisitions of this process there are, those that are being given
// up or back too.
func (hr *Manager) claimsLocked() (holds, waits int) {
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
func (hr *Manager) AddStatus(s *locktype.Status) {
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
func (hr *Manager) Idle() bool {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	holds, waits := hr.claimsLocked()
	return holds+waits == 0 && !slices.ContainsFunc(hr.groups, func(g *Group) bool { return !g.proposer.empty() || len(g.proposer.sent) > 0 })
}
