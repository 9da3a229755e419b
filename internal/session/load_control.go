package session

import (
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session/admission"
	"github.com/quorumlock/quorumlock/sessions"
)

// A LoadControl holds back the work of a manager while the cluster is overloaded. It passes what it observes to an
// admission.Policy, and does the waiting that the policy demands. It only chooses when a message is sent, so no lease depends on it.
// See "Overload" in docs/design/clients.md.
type LoadControl struct {
	*proc.Env
	loadConfig
	manager *Manager
	yield   yieldState

	mu     sync.Mutex       // a leaf lock
	policy admission.Policy // its times are readings of LeaseClock
}

// A loadConfig has the parameters in which the LoadControls of the three kinds of manager differ.
type loadConfig struct {
	gate           *admission.Gate                    // admission control for the whole node
	lane           int                                // this manager's lane (queue) in the gate
	observeLatency func(lane int, s admission.Sample) // receives the latency of each batch; may be nil
	isReplicaSlow  func() bool                        // see MainLink; nil except in a client
}

func (c *LoadControl) init(m *Manager, cfg loadConfig) {
	c.Env = m.Env
	c.loadConfig = cfg
	c.manager = m
	c.policy = admission.NewPolicy(m.ElectionTimeout, m.LeaseClock())
	if c.isClient() {
		c.yield.handshake = make(chan struct{})
	}
}

// isClient reports whether the manager serves the strict tier of a client. No other manager watches for an overload.
func (c *LoadControl) isClient() bool { return c.isReplicaSlow != nil }

// observe returns what the client sees now. It takes no lock.
func (c *LoadControl) observe() admission.Observation {
	o := admission.Observation{
		Now:             c.LeaseClock(),
		SchedulingDelay: c.Scheduling.Slack(1 /* wakeup */),
		BatchHasQueued:  c.gate.HasQueued(),
	}
	for _, g := range c.manager.groups {
		due := time.Duration(g.renewals.dueAt.Load())
		isEarlier := o.RenewalDueAt == 0 || due < o.RenewalDueAt
		if due != 0 && isEarlier {
			o.RenewalDueAt = due
		}
	}
	return o
}

// current returns a copy of the policy, and the observation to ask it with. The caller may hold Manager.Mu.
func (c *LoadControl) current() (admission.Policy, admission.Observation) {
	c.mu.Lock()
	p := c.policy
	c.mu.Unlock()
	return p, c.observe()
}

// RecordWelcome is called for each new main link. isStarved is what its replica says of itself.
func (c *LoadControl) RecordWelcome(isStarved bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.policy.RecordWelcome(isStarved)
}

// recordReplicaLoad is called before recordRenewal, with what the acknowledgment says of its replica.
func (c *LoadControl) recordReplicaLoad(load protocol.ReplicaLoad) {
	now := c.LeaseClock()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.policy.RecordReplicaLoad(now, load.IsStarved, load.IsCrowded)
}

// recordRenewal is called when a renewal is acknowledged. It took the given time, of which the replica may have held it
// back for up to heldBack.
func (c *LoadControl) recordRenewal(took, heldBack time.Duration) {
	if !c.isClient() {
		return
	}
	o := c.observe()
	renewal := admission.Renewal{Took: took, HeldBack: heldBack, LongestQueueing: c.gate.TakeLongestQueueing()}
	c.mu.Lock()
	release := c.policy.RecordRenewal(o, renewal, c.Jitter.Around)
	takeTurns := c.policy.SlotsTakeTurns(o)
	c.mu.Unlock()
	c.gate.ForceTurns(takeTurns)
	c.yield.release(release)
}

// IsRenewalLate reports whether any group's renewal is outstanding and late.
func (c *LoadControl) IsRenewalLate() bool {
	p, o := c.current()
	return p.IsRenewalLate(o)
}

// LacksCPU reports whether work has lately been seen to wait for a processor, in this process or at a replica.
func (c *LoadControl) LacksCPU() bool {
	p, o := c.current()
	return p.LacksCPU(o)
}

// IsOverloaded reports whether this client's renewals are late for lack of processor time. It is always false in a replica.
func (c *LoadControl) IsOverloaded() bool {
	if !c.isClient() {
		return false
	}
	p, o := c.current()
	return p.IsOverloaded(o)
}

// WasOverloaded is like IsOverloaded, but stays true while the work that was put off is being done.
func (c *LoadControl) WasOverloaded() bool {
	if !c.isClient() {
		return false
	}
	p, o := c.current()
	return p.WasOverloaded(o)
}

// SlotMayBeOverloaded reports whether an overload may explain a slow answer from a slot. It is always false in a replica.
func (c *LoadControl) SlotMayBeOverloaded() bool {
	if !c.isClient() {
		return false
	}
	p, o := c.current()
	return p.SlotMayBeOverloaded(o)
}

// SeemsOverloaded is like IsOverloaded, but needs no report: it is also true while the replica is slow to answer a ping. It may
// send a ping. The caller must not hold Manager.Mu.
func (c *LoadControl) SeemsOverloaded() bool {
	return c.isClient() && (c.IsOverloaded() || c.isReplicaSlow())
}

// batchPatience returns how long a batch may go unanswered before it is repeated, or 0 if there seems to be no overload.
// The caller must not hold Manager.Mu.
func (c *LoadControl) batchPatience() time.Duration {
	if !c.isClient() {
		return 0
	}
	p, o := c.current()
	return p.BatchPatience(o, c.isReplicaSlow)
}

// renewalPatience is like batchPatience for a renewal. The caller may hold Manager.Mu.
func (c *LoadControl) renewalPatience(ttl time.Duration) time.Duration {
	if !c.isClient() {
		return 0
	}
	p, o := c.current()
	return p.RenewalPatience(o, ttl)
}

// renewInterval returns the time between two renewals, after renewals with the given round trip. A replica takes no head
// start for a slow acknowledgment, since more entries would keep a congested path between replicas full.
func (c *LoadControl) renewInterval(ttl, roundTrip time.Duration) time.Duration {
	usual := sessions.RenewEvery(ttl)
	var headStart time.Duration
	if c.isClient() {
		p, o := c.current()
		headStart = p.RenewalHeadStart(o, usual, roundTrip)
	}
	return admission.RenewalInterval(usual, c.Scheduling.Slack(1 /* wakeup */), headStart)
}
