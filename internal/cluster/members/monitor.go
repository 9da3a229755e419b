package members

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Monitor observes the cluster from one replica, for package health to assess.
type Monitor struct {
	*proc.Env
	Delays    *DelayMonitor
	Newcomers Newcomers

	local         *local.Replica
	address, dir  string // this replica's address and data directory
	onOutage      func() // called when an outage starts or ends, or its set of unreachable voters changes
	quorum        quorumMonitor
	probe         readProbe
	loggedWaiting map[uint64]bool // replicas that logWaitingReplicas has already handled

	notReadyReason   atomic.Pointer[raft.Wait] // why a replica with Options.Peers is not a voter yet; otherwise nil
	warnWaitAt       time.Duration             // uptime at which to warn if notReadyReason is unchanged, or 0; used only by SetWaitStatus
	deployment       raft.Deployment
	lost             atomic.Pointer[raft.LostQuorum]
	peerListMismatch atomic.Value // string: how the members' addresses differ from Options.Peers, and what to do about it
}

// NewMonitor returns the monitor of a replica with the given configuration.
func NewMonitor(lr *local.Replica, cfg *replica.Config) *Monitor {
	m := &Monitor{Env: lr.Env, local: lr, address: cfg.Address, dir: cfg.Dir, loggedWaiting: make(map[uint64]bool), probe: readProbe{local: lr}}
	if m.deployment = cfg.Deployment; m.deployment == raft.WithPeers {
		m.notReadyReason.Store(&raft.Wait{Reason: "looking for a cluster at the listed addresses"})
	}
	m.Delays = &DelayMonitor{Env: lr.Env, local: lr, dir: cfg.Dir, probe: &m.probe}
	m.quorum.leaderless = make(chan struct{}, 1)
	m.quorum.ctx, m.quorum.cancel = context.WithCancelCause(context.Background())
	return m
}

// Start starts the monitor's background goroutines. onOutage is called, with no lock held, when an outage starts or
// ends or its set of unreachable voters changes. onSlow is called when the result of DelayMonitor.SlowerThanPeer
// changes.
func (m *Monitor) Start(onOutage func(), onSlow func(slow bool)) {
	m.onOutage = onOutage
	m.Goroutines.Go(m.quorumLoop)
	m.Goroutines.Go(func() { m.Delays.run(onSlow) })
	m.Goroutines.Go(func() {
		warn := m.warnNoQuorum
		if m.deployment == raft.WithDiscover { // an instance logs the outage and its end itself
			warn = nil
		}
		hasShutDown := func(id uint64) bool { return m.local.Host().LeftGracefully()[id] }
		health.LogChanges(m.Env, func(d time.Duration) bool { return m.Sleep(m.local.Schedule().Until(d)) }, m.poll, warn, hasShutDown)
	})
}

// SetWaitStatus records why this replica is not a voter yet, and logs the reason if it has changed. A reason that
// persists is logged again as a warning, because it may need an operator.
func (m *Monitor) SetWaitStatus(w raft.Wait) {
	switch before := m.notReadyReason.Swap(&w); {
	case before != nil && before.Reason == w.Reason && (before.Lost == nil) == (w.Lost == nil):
		if m.warnWaitAt != 0 && m.Uptime() >= m.warnWaitAt {
			m.warnWaitAt = 0
			m.Log.Warn("still not ready", "health", w.Reason)
		}
	case w.Lost != nil:
		m.warnWaitAt = 0
		m.warnNoQuorum(health.Assess(m.observe()))
	default:
		m.warnWaitAt = m.Uptime() + 3*m.UnreachableTimeout()
		m.Log.Info("not ready yet", "health", w.Reason)
	}
}

// OnNoQuorum implements raft.Events.OnNoQuorum. A replica that has no log yet cannot count the voters itself.
func (m *Monitor) OnNoQuorum(lost *raft.LostQuorum) { m.lost.Store(lost) }

// poll returns the current health, and does the periodic work that depends on it.
func (m *Monitor) poll() health.Report {
	m.updateOutage()
	m.probe.maybeStart()
	if m.Newcomers.Contains(m.ReplicaID()) {
		m.Newcomers.SelfSignal.Notify()
	}
	o := m.observeWithQuorum()
	m.local.Manager.ReportSilence(o.Silence)
	r := health.Assess(o)
	if r.CanLock() && m.deployment != raft.WithDiscover { // there, the leader adds the replicas
		m.logWaitingReplicas(&o.Replica.Observation)
	}
	return r
}

// observe reads only memory. Its callers, such as Voters and NoQuorum, must not hold m.Mu.
func (m *Monitor) observe() health.Observation {
	manager, peers := m.local.Manager, m.local.Observation()
	now := m.Clock.Now().Round(0)
	p := &health.Replica{
		ID: m.ReplicaID(), Address: m.address, Dir: m.dir, Uptime: m.Uptime(), ElectionTimeout: m.ElectionTimeout, NameOf: m.NameOfReplica,
		Observation: peers, ObservedAt: now, Lag: m.Delays.lag(),
		ReadStall: m.probe.timeStarvedOfCPU(), Wait: m.notReadyReason.Load(), Lost: m.lost.Load(),
	}
	if left := m.local.GraceLeft(); left > 0 && manager.AllGroupsInContact() {
		p.GraceLeft = left
	}
	return health.Observation{Deployment: m.deployment, Now: now, UnreachableTimeout: m.UnreachableTimeout(),
		Ready: manager.IsReady(), Silence: max(manager.PollSinceContact(), m.probe.timeWithoutQuorum()), Replica: p}
}

// observeWithQuorum adds the verdict of checkQuorum, which itself calls observe.
func (m *Monitor) observeWithQuorum() health.Observation {
	o := m.observe()
	o.Replica.Rejecting, o.Err = m.QuorumContext().Err() != nil, m.Err()
	return o
}

// Voters returns the health of each voter.
func (m *Monitor) Voters() []locktype.ReplicaHealth { return health.Voters(new(m.observe())) }

// NoQuorum returns an ErrNoQuorum that lists the unreachable voters.
func (m *Monitor) NoQuorum() error {
	o := m.observe()
	o.Replica.Unanswered = true
	return &locktype.NoQuorumError{Health: health.Assess(o).Health}
}

// updateOutage records an outage if no leader responds, and calls onOutage after a change so that this replica's
// clients learn which voters are unreachable.
func (m *Monitor) updateOutage() {
	var outage *locktype.NoQuorumError
	if m.local.Manager.PollSinceContact() >= m.UnreachableTimeout()/2 { // longer than the poll interval, so two polls have seen no leader
		errors.As(m.NoQuorum(), &outage)
	}
	before := m.local.Manager.SetOutage(outage)
	if outage == nil && before == nil || outage != nil && before != nil &&
		slices.EqualFunc(outage.Health.Replicas, before.Health.Replicas,
			func(a, b locktype.ReplicaHealth) bool { return a.ID == b.ID && a.Reachable == b.Reachable }) {
		return
	}
	m.onOutage()
}

// logWaitingReplicas logs, once each, the replicas that have connected to this replica but are not members.
func (m *Monitor) logWaitingReplicas(o *raft.Observation) {
	connectedPeers := maps.Clone(o.ElectionTimeouts) // only the keys matter
	maps.DeleteFunc(connectedPeers, func(id uint64, _ time.Duration) bool {
		_, isVoter := o.Voters[id]
		return isVoter || m.loggedWaiting[id]
	})
	if len(connectedPeers) == 0 {
		return
	}
	starvationAllowance := m.Scheduling.Slack(raft.GoroutineWakeupsPerRead) // 0 unless this process is starved of CPU
	ctx, cancel := m.Clock.WithTimeout(m.Ctx, m.ElectionTimeout+starvationAllowance)
	defer cancel()
	membership, err := m.local.Engine(shard.FirstGroup).Membership(ctx)
	if err != nil {
		return // the next poll retries
	}
	for id := range connectedPeers {
		if m.loggedWaiting[id] = true; membership.Member(id) != nil || membership.Removed[id] {
			continue
		}
		address := o.Addresses[id]
		if dead := membersAt([]raft.Membership{membership}, address); address != "" && len(dead) > 0 {
			m.Log.Info("a replica waits to replace the member that had its address: call ReplaceReplica", "replica", id, "address", address,
				"command", errs.ReplaceCommand(dead[0], id, address))
		} else {
			m.Log.Info("a replica waits to be added: call AddReplica", "replica", id, "address", address)
		}
	}
}

func (m *Monitor) warnNoQuorum(r health.Report) {
	health.WarnNoQuorum(m.Log.With("replica", m.ReplicaID()), r)
}
