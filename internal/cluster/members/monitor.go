package members

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Monitor assesses the cluster's health as seen from one replica: which voters are reachable, and whether there is a
// quorum.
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

	lastHealth      atomic.Pointer[locktype.Health]
	blockedReadDone atomic.Pointer[chan struct{}] // closed when a status read that hung on a stalled disk returns; see status.go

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
	m.Goroutines.Go(func() { health.LogChanges(m.Env, m) })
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
		m.Log.Warn("nothing can be locked", "health", w.Reason+". "+health.RecoveryAdvice(w.Lost))
	default:
		m.warnWaitAt = m.Uptime() + 3*m.UnreachableTimeout()
		m.Log.Info("not ready yet", "health", w.Reason)
	}
}

// OnNoQuorum implements raft.Events.OnNoQuorum. It stores the engine's recovery advice, because a replica that has no
// log yet cannot count the voters itself.
func (m *Monitor) OnNoQuorum(lost *raft.LostQuorum) { m.lost.Store(lost) }

// Poll implements health.Source. It returns the current health, after updating the recorded outage and starting a
// probing read if one is due.
func (m *Monitor) Poll() locktype.Health {
	m.updateOutage()
	m.probe.maybeStart()
	if m.Newcomers.Contains(m.ReplicaID()) {
		m.Newcomers.SelfSignal.Notify()
	}
	return m.health()
}

// OnQuorum implements health.Source. It logs the replicas that wait to be added.
func (m *Monitor) OnQuorum() { m.logWaitingReplicas() }

// Voters returns the health of each voter. A voter is unreachable after UnreachableTimeout without contact, or after an
// election timeout if connections to it fail. The caller must not hold m.Mu.
func (m *Monitor) Voters() []locktype.ReplicaHealth {
	all, _ := m.voterHealth()
	return all
}

// voterHealth is like Voters, but also returns the round-trip time between this replica and the leader if that is
// excessive, and 0 otherwise.
func (m *Monitor) voterHealth() (all []locktype.ReplicaHealth, roundTrip time.Duration) {
	o := m.local.Observation()
	voters, now := o.Voters, m.Clock.Now().Round(0)
	ids := slices.Sorted(maps.Keys(voters))
	contacts := o.Contacts
	for _, id := range ids {
		c := contacts[id]
		r := locktype.ReplicaHealth{ID: id, Address: voters[id], Err: c.Err}
		switch {
		case c.Ago >= 0: // negative if no contact is known
			r.LastContact = now.Add(-c.Ago)
			r.Reachable = c.Ago < m.ElectionTimeout || c.Err == nil && c.Ago < m.UnreachableTimeout()
		case m.local.Manager.IsReady():
			// This replica has finished startup, but knows of no contact with the voter. It assumes that the voter is
			// reachable, since the voter may be slower to start, and a leader of an earlier release reports no
			// contacts.
			r.Reachable = c.Err == nil || m.Uptime() < m.UnreachableTimeout()
		default: // a dial that is waiting for name resolution has no error yet
			r.Reachable = c.Err == nil && m.Uptime() < m.ElectionTimeout
		}
		if err := m.lagError(id, c, r.Reachable); err != nil {
			r.Reachable, r.Err = false, err
		}
		all = append(all, r)
	}
	// This replica counts itself as unreachable if its own reads keep failing for lack of CPU.
	if self := slices.Index(ids, m.ReplicaID()); self >= 0 && !m.isIsolated(all) {
		if err := stallError(raft.Delays{ReadStall: m.probe.timeStarvedOfCPU()}); err != nil {
			all[self].Reachable, all[self].Err = false, err
		}
	}
	return all, contacts[m.ReplicaID()].RoundTrip // each contact's RoundTrip is between that replica and the leader
}

// isIsolated reports whether there are other voters and none of them is in contact. In that case this replica's reads
// fail regardless of how much CPU it gets.
func (m *Monitor) isIsolated(voters []locktype.ReplicaHealth) bool {
	return len(voters) > 1 && !slices.ContainsFunc(voters, func(r locktype.ReplicaHealth) bool { return r.ID != m.ReplicaID() && inContact(r) })
}

// lagError returns why a voter does not acknowledge entries in time even if it is in contact, or nil if no reason is
// known. A snapshot transfer or a long round trip is reported only for a reachable voter, because a silent voter may
// have died.
func (m *Monitor) lagError(id uint64, c raft.Contact, reachable bool) error {
	switch err := m.Delays.peerStallError(id); {
	case err != nil || !reachable:
		return err
	case c.SnapshotStatus != "": // the text describes a long snapshot transfer to the voter
		return errors.New(c.SnapshotStatus)
	case c.RoundTrip > 0: // it is set only if it is too long
		return fmt.Errorf("its round trip of %v is %w of %v", c.RoundTrip.Round(m.ElectionTimeout/10), errDistant, m.ElectionTimeout)
	}
	return nil
}

var errDistant = errors.New("too long for the election timeout")

// quorumInContact reports whether a quorum of voters responds, counting those that are too distant or starved of CPU.
func quorumInContact(voters []locktype.ReplicaHealth) bool {
	n := 0
	for _, r := range voters {
		if inContact(r) {
			n++
		}
	}
	return isQuorum(n, len(voters))
}

// inContact reports whether a voter responds at all, even if too slowly.
func inContact(r locktype.ReplicaHealth) bool {
	return r.Reachable || errors.Is(r.Err, errDistant) || errors.Is(r.Err, errStarved)
}

// health computes the health that Status reports, and caches it in lastHealth. The caller must not hold m.Mu.
func (m *Monitor) health() locktype.Health {
	// silence is the time since this replica was last in contact with a quorum. PollSinceContact checks that contact in
	// every group, and returns the time since such a check last succeeded.
	silence, now := max(m.local.Manager.PollSinceContact(), m.probe.timeWithoutQuorum()), m.Clock.Now().Round(0)
	voters, roundTrip := m.voterHealth()
	silence = max(silence, roundTrip) // a response slower than UnreachableTimeout counts as no response
	catchingUp := m.local.Lag().AwaitsSnapshot
	quorumLost := m.QuorumContext().Err() != nil // the context is canceled while there is no quorum
	leaderless := silence >= m.UnreachableTimeout() || quorumLost && !catchingUp
	h := health.Assess(voters, m.local.Manager.IsReady() && !quorumLost, leaderless, now.Add(-silence), now)
	if h.Level == locktype.HealthNoMajority && !leaderless && quorumInContact(voters) {
		h.Level = locktype.HealthCritical // locks are slow but work, so the replica stays ready
	}
	if !m.markFailedIfStopped(&h) {
		m.explain(&h)
	}
	last := h
	last.Replicas = slices.Clone(h.Replicas) // the caller may modify h.Replicas
	m.lastHealth.Store(&last)
	return h
}

// markFailedIfStopped sets h to HealthFailed if the node has stopped, and reports whether it did so.
func (m *Monitor) markFailedIfStopped(h *locktype.Health) bool {
	err := m.Err()
	if err == nil {
		return false
	}
	h.Level, h.Summary, h.Spare = locktype.HealthFailed, err.Error(), 0 // Spare is how many more voters may fail
	h.Replicas = slices.Clone(h.Replicas)                               // the slice may be shared with lastHealth
	for i, r := range h.Replicas {
		if r.Reachable && (r.ID == m.ReplicaID() || r.LastContact.IsZero()) { // a stopped node does not dial, so it sees no errors
			h.Replicas[i].Reachable = false
			h.Reachable--
		}
	}
	return true
}

// explain amends h with what this replica is waiting for, or with recovery advice if the quorum is lost because voters
// have lost their disks.
func (m *Monitor) explain(h *locktype.Health) {
	lost := m.lost.Load()
	switch w, graceLeft := m.notReadyReason.Load(), m.local.GraceLeft(); {
	case m.markIfDiskStalled(h):
	case graceLeft > 0 && m.local.Manager.AllGroupsInContact():
		h.Level, h.Since = locktype.HealthStarting, time.Time{}
		h.Summary = fmt.Sprintf("a new cluster grants no locks for another %v, in case an earlier cluster's leases are still running", graceLeft.Truncate(time.Second)+time.Second)
	case w != nil && h.Voters == 0 && lost != nil:
		h.Level, h.Summary = locktype.HealthNoMajority, w.Reason+", but too few voters respond. "+health.RecoveryAdvice(lost)
	case w != nil && h.Voters == 0:
		if h.Level, h.Summary = locktype.HealthStarting, w.Reason; w.Lost != nil {
			h.Level, h.Summary = locktype.HealthNoMajority, w.Reason+". "+health.RecoveryAdvice(w.Lost)
		}
	case h.Voters == 0:
		h.Summary = m.notAddedSummary()
	case h.Level == locktype.HealthNoMajority:
		if slices.ContainsFunc(h.Replicas, hasLostDisk) {
			h.Summary += ". " + health.RecoveryAdvice(&raft.LostQuorum{Dir: m.dir})
		}
	case w != nil:
		h.Level, h.Summary = locktype.HealthStarting, w.Reason+"; "+h.Summary
	}
}

// hasLostDisk reports whether the process at a voter's address rejects connections because its data directory is empty.
func hasLostDisk(r locktype.ReplicaHealth) bool {
	rejection, ok := errors.AsType[*peer.Rejection](r.Err)
	return ok && rejection.Code == peer.CodeEmptyDirectory
}

// predecessor returns the highest replica ID other than id that is recorded at address, or 0.
func (m *Monitor) predecessor(id uint64, address string) (other uint64) {
	for known, at := range m.local.Observation().Addresses {
		if known != id && hostport.Same(at, address) {
			other = max(other, known)
		}
	}
	return other
}

// notAddedSummary returns the health summary of a replica whose log lists no members yet, because it has not been
// added.
func (m *Monitor) notAddedSummary() string {
	text := fmt.Sprintf("waiting to be added: call AddReplica(ctx, %d, %q) on a member", m.ReplicaID(), m.address)
	if dead := m.predecessor(m.ReplicaID(), m.address); dead != 0 {
		text = fmt.Sprintf("waiting to replace replica %d, which had this address: run `%s`, or call ReplaceReplica on a member",
			dead, errs.ReplaceCommand(dead, m.ReplicaID(), m.address))
	}
	down := m.local.Observation().Unreachable
	for _, id := range slices.Sorted(maps.Keys(down)) {
		text += fmt.Sprintf("; replica %d: %s", id, peer.Printable(down[id].Error()))
	}
	return text
}

// NoQuorum returns an ErrNoQuorum that lists the unreachable voters. The caller must not hold m.Mu.
func (m *Monitor) NoQuorum() error {
	now := m.Clock.Now().Round(0)
	const ready, leaderless = true, true // so that Assess reports a lost quorum, even during startup
	h := health.Assess(m.Voters(), ready, leaderless, now.Add(-m.local.Manager.PollSinceContact()), now)
	m.explain(&h)
	return &locktype.NoQuorumError{Health: h}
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
func (m *Monitor) logWaitingReplicas() {
	voters := m.local.Engine(shard.FirstGroup).Members()
	connectedPeers := m.local.Observation().ElectionTimeouts // only the keys matter: each peer reports its timeout when it connects
	maps.DeleteFunc(connectedPeers, func(id uint64, _ time.Duration) bool {
		_, isVoter := voters[id]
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
		address := m.local.Observation().Addresses[id]
		if dead := membersAt([]raft.Membership{membership}, address); address != "" && len(dead) > 0 {
			m.Log.Info("a replica waits to replace the member that had its address: call ReplaceReplica", "replica", id, "address", address,
				"command", errs.ReplaceCommand(dead[0], id, address))
		} else {
			m.Log.Info("a replica waits to be added: call AddReplica", "replica", id, "address", address)
		}
	}
}

// WarnNoQuorum implements health.Source. It logs that no lock can be acquired. Its advice names Options.Contacts, which
// lists additional addresses to dial and does not affect the membership.
func (m *Monitor) WarnNoQuorum(h *locktype.Health) {
	text := "nothing can be locked"
	if !m.local.Manager.IsReady() && h.Voters > 0 && m.deployment == raft.WithMembers && m.Delays.diskStall() == 0 {
		text += ": start the other replicas; if their addresses changed, list the new ones in Options.Contacts"
	}
	m.Log.Warn(text, "replica", m.ReplicaID(), "health", h.String())
}
