package members

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/health"
	"github.com/quorumlock/quorumlock/internal/local"
	"github.com/quorumlock/quorumlock/internal/peer"
	"github.com/quorumlock/quorumlock/internal/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Monitor judges the health of the cluster from one replica: who is reachable, and whether there is a quorum.
type Monitor struct {
	*proc.Env
	Delays *DelayWatch

	local    *local.State
	address  string // of this replica
	onOutage func() // is called when who is missing has changed
	quorum   quorumMonitor
	waiting  map[uint64]bool // replicas that tellWaiting has logged
}

// NewMonitor returns the monitor of a replica at an address.
func NewMonitor(ls *local.State, address string) *Monitor {
	mon := &Monitor{Env: ls.Env, local: ls, address: address, waiting: make(map[uint64]bool)}
	mon.Delays = &DelayWatch{Env: ls.Env, local: ls}
	mon.quorum.leaderless = make(chan struct{}, 1)
	mon.quorum.ctx, mon.quorum.lose = context.WithCancelCause(context.Background())
	return mon
}

// Start starts the loops. onOutage is called, with no lock held, when who is missing has changed, and onSlow when
// DelayWatch.Slow has.
func (mon *Monitor) Start(onOutage func(), onSlow func(slow bool)) {
	mon.onOutage = onOutage
	mon.Goroutines.Go(mon.quorumLoop)
	mon.Goroutines.Go(func() { mon.Delays.loop(onSlow) })
	mon.Goroutines.Go(func() { health.Log(mon.Env, mon) })
}

// AddStatus fills in the health, the voters and the warnings about them.
func (mon *Monitor) AddStatus(s *locktype.Status) {
	s.Health, s.Voters, s.Unreachable = mon.health(), maps.Clone(mon.local.Groups[0].Engine.Members()), mon.local.Host.Unreachable()
	for _, risk := range mon.risks(s.Voters) {
		s.Warnings = append(s.Warnings, risk.what)
	}
	if own := mon.Delays.Own(); mon.Delays.Slow() && own.Scheduling < proc.StarvedAbove && own.Sync >= proc.StarvedAbove {
		s.Warnings = append(s.Warnings, fmt.Sprintf("the disk of this replica is much slower than another's: a sync takes %v", proc.RoundDelay(own.Sync)))
	}
}

// Poll implements health.Source.
func (mon *Monitor) Poll() locktype.Health {
	mon.noteOutage()
	return mon.health()
}

// Available implements health.Source.
func (mon *Monitor) Available() { mon.tellWaiting(mon.waiting) }

// Voters looks at the replicas with a vote. They count as lost if nothing was heard of them for as long as LossTimeout says, or for an
// election timeout if connections to them fail. Env.Mu is not held.
func (mon *Monitor) Voters() (all []locktype.ReplicaHealth) {
	voters, now := mon.local.Groups[0].Engine.Members(), mon.Clock.Now().Round(0)
	ids := slices.Sorted(maps.Keys(voters))
	contacts := mon.local.Host.LastContacts(ids)
	for _, id := range ids {
		c := contacts[id]
		r := locktype.ReplicaHealth{ID: id, Address: voters[id], Err: c.Err}
		if c.Ago >= 0 {
			r.LastContact = now.Add(-c.Ago)
			r.Reachable = c.Ago < mon.ElectionTimeout || c.Err == nil && c.Ago < mon.LossTimeout()
		} else { // it may be slower to start
			r.Reachable = c.Err == nil || mon.local.Holder.IsReady() && mon.Age() < mon.LossTimeout()
		}
		all = append(all, r)
	}
	return all
}

// health is what Status says. Env.Mu is not held.
func (mon *Monitor) health() locktype.Health {
	silence, now := mon.local.Holder.Silence(), mon.Clock.Now().Round(0)
	h := health.Assess(mon.Voters(), mon.local.Holder.IsReady(),
		silence >= mon.LossTimeout() || mon.QuorumContext().Err() != nil, now.Add(-silence), now)
	switch err := mon.Err(); {
	case err != nil:
		h.Level, h.Summary = locktype.HealthFailed, err.Error()
	case h.Voters == 0:
		h.Summary = mon.unadded()
	}
	return h
}

// unadded says what a replica waits for that knows no member by the log.
func (mon *Monitor) unadded() string {
	text := fmt.Sprintf("waiting to be added: call AddReplica(ctx, %d, %q) on a member", mon.ReplicaID, mon.address)
	down := mon.local.Host.Unreachable()
	for _, id := range slices.Sorted(maps.Keys(down)) {
		text += fmt.Sprintf("; replica %d: %s", id, peer.Printable(down[id].Error()))
	}
	return text
}

// NoQuorum is ErrNoQuorum with who is missing. Env.Mu is not held.
func (mon *Monitor) NoQuorum() error {
	now := mon.Clock.Now().Round(0)
	h := health.Assess(mon.Voters(), true, true, now.Add(-mon.local.Holder.Silence()), now)
	if h.Voters == 0 {
		h.Summary = mon.unadded()
	}
	return &locktype.NoQuorumError{Health: h}
}

// noteOutage looks whether a leader answers, and tells the clients of this replica who is missing.
func (mon *Monitor) noteOutage() {
	var outage *locktype.NoQuorumError
	if mon.local.Holder.Silence() >= mon.LossTimeout()/2 { // at two looks in a row
		errors.As(mon.NoQuorum(), &outage)
	}
	before := mon.local.Holder.SetOutage(outage)
	if outage == nil && before == nil || outage != nil && before != nil &&
		slices.EqualFunc(outage.Health.Replicas, before.Health.Replicas,
			func(a, b locktype.ReplicaHealth) bool { return a.ID == b.ID && a.Reachable == b.Reachable }) {
		return
	}
	mon.onOutage()
}

// tellWaiting logs, once for each, which replicas have met this one and are no members.
func (mon *Monitor) tellWaiting(told map[uint64]bool) {
	members, met := mon.local.Groups[0].Engine.Members(), mon.local.Host.Elections()
	maps.DeleteFunc(met, func(id uint64, _ time.Duration) bool {
		_, votes := members[id]
		return votes || told[id]
	})
	if len(met) == 0 {
		return
	}
	ctx, cancel := mon.Clock.WithTimeout(mon.Ctx, mon.ElectionTimeout)
	defer cancel()
	m, err := mon.local.Groups[0].Engine.Membership(ctx)
	if err != nil {
		return // the next look finds them too
	}
	for id := range met {
		if told[id] = true; m.Member(id) == nil && !m.Removed[id] {
			mon.Log.Info("a replica waits to be added: call AddReplica", "replica", id, "address", mon.local.Host.Places()[id])
		}
	}
}

// WarnNoMajority implements health.Source.
func (mon *Monitor) WarnNoMajority(h *locktype.Health) {
	text := "nothing can be locked"
	if !mon.local.Holder.IsReady() && h.Voters > 0 {
		text += ": start the other replicas; if their addresses changed, set Contacts"
	}
	mon.Log.Warn(text, "replica", mon.ReplicaID, "health", h.String())
}
