package members

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Monitor judges the health of the cluster from one replica: who is reachable, and whether there is a quorum.
type Monitor struct {
	*proc.Env
	Delays *DelayWatch

	local        *local.Replica
	address, dir string // of this replica
	onOutage     func() // is called when who is missing has changed
	quorum       quorumMonitor
	probe        readProbe
	waiting      map[uint64]bool // replicas that tellWaiting has logged

	lastHealth  atomic.Pointer[locktype.Health]
	blockedView atomic.Pointer[chan struct{}] // closed when the read that Status last gave up on has ended

	wait        atomic.Pointer[replica.Wait] // why a replica with a list of addresses does not vote yet; nil for others
	waitWarning time.Duration                // at which age an unchanged wait is warned of; 0 once it was. Of SetWait alone
	heals       bool                         // it has a list of addresses
	advice      atomic.Value                 // the string of the last OnNoMajority
	listRisk    atomic.Value                 // a string that says how the members differ from the list, and which step is missing
}

// NewMonitor returns the monitor of a replica with these options.
func NewMonitor(ls *local.Replica, cfg *replica.Config) *Monitor {
	mon := &Monitor{Env: ls.Env, local: ls, address: cfg.Address, dir: cfg.Dir, waiting: make(map[uint64]bool), probe: readProbe{local: ls}}
	if mon.heals = len(cfg.Peers) > 0; mon.heals {
		mon.wait.Store(&replica.Wait{Reason: "asking the listed addresses for a cluster"})
	}
	mon.Delays = &DelayWatch{Env: ls.Env, local: ls, dir: cfg.Dir, probe: &mon.probe}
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

// SetWait says why this replica does not vote yet, and logs that if it is news. One that lasts may need an operator.
func (mon *Monitor) SetWait(w replica.Wait) {
	switch before := mon.wait.Swap(&w); {
	case before != nil && *before == w:
		if mon.waitWarning != 0 && mon.Age() >= mon.waitWarning {
			mon.waitWarning = 0
			mon.Log.Warn("still not ready", "health", w.Reason)
		}
	case w.NoMajority:
		mon.waitWarning = 0
		mon.Log.Warn("nothing can be locked", "health", w.Reason)
	default:
		mon.waitWarning = mon.Age() + 3*mon.LossTimeout()
		mon.Log.Info("not ready yet", "health", w.Reason)
	}
}

// OnNoMajority implements raft.Events.NoMajority. A replica that has no log yet cannot count the voters itself.
func (mon *Monitor) OnNoMajority(advice string) { mon.advice.Store(advice) }

// Poll implements health.Source.
func (mon *Monitor) Poll() locktype.Health {
	mon.noteOutage()
	mon.probe.start()
	return mon.health()
}

// Available implements health.Source.
func (mon *Monitor) Available() { mon.tellWaiting() }

// Voters returns the health of the voters. They count as lost if nothing was heard of them for as long as LossTimeout says, or for an
// election timeout if connections to them fail. Env.Mu is not held.
func (mon *Monitor) Voters() []locktype.ReplicaHealth {
	all, _ := mon.voters()
	return all
}

// voters is Voters, and also returns the RoundTrip of this replica's own contact.
func (mon *Monitor) voters() (all []locktype.ReplicaHealth, roundTrip time.Duration) {
	voters, now := mon.local.Engine(0).Members(), mon.Clock.Now().Round(0)
	ids := slices.Sorted(maps.Keys(voters))
	contacts := mon.local.Host().LastContacts(ids)
	for _, id := range ids {
		c := contacts[id]
		r := locktype.ReplicaHealth{ID: id, Address: voters[id], Err: c.Err}
		switch {
		case c.Ago >= 0:
			r.LastContact = now.Add(-c.Ago)
			r.Reachable = c.Ago < mon.ElectionTimeout || c.Err == nil && c.Ago < mon.LossTimeout()
		case mon.local.Holder.IsReady(): // the voter may be slower to start, and a leader of an earlier release reports no contacts
			r.Reachable = c.Err == nil || mon.Age() < mon.LossTimeout()
		default: // a dial that waits for a lookup has no error yet
			r.Reachable = c.Err == nil && mon.Age() < mon.ElectionTimeout
		}
		if err := mon.notConfirming(id, c, r.Reachable); err != nil {
			r.Reachable, r.Err = false, err
		}
		all = append(all, r)
	}
	if self := slices.Index(ids, mon.ReplicaID()); self >= 0 && !mon.hearsNoVoter(all) {
		if err := stallError(raft.Delays{ReadStall: mon.probe.stall()}); err != nil {
			all[self].Reachable, all[self].Err = false, err
		}
	}
	return all, contacts[mon.ReplicaID()].RoundTrip
}

// hearsNoVoter reports whether there are other voters and none is heard. Then this replica's reads fail however much CPU it has.
func (mon *Monitor) hearsNoVoter(voters []locktype.ReplicaHealth) bool {
	return len(voters) > 1 && !slices.ContainsFunc(voters, func(r locktype.ReplicaHealth) bool { return r.ID != mon.ReplicaID() && heard(r) })
}

// notConfirming returns why a voter that may well be heard confirms no entries in time, or nil. A transfer or a long path explains
// nothing if the voter is silent, since it may have died meanwhile.
func (mon *Monitor) notConfirming(id uint64, c raft.Contact, answers bool) error {
	switch err := mon.Delays.stalled(id); {
	case err != nil || !answers:
		return err
	case c.CatchingUp != "":
		return errors.New(c.CatchingUp)
	case c.RoundTrip > 0:
		return fmt.Errorf("its round trip of %v is %w of %v", c.RoundTrip.Round(mon.ElectionTimeout/10), errDistant, mon.ElectionTimeout)
	}
	return nil
}

var errDistant = errors.New("too long for the election timeout")

// heardMajority reports whether the reachable, distant and starved voters together are a majority.
func heardMajority(voters []locktype.ReplicaHealth) bool {
	n := 0
	for _, r := range voters {
		if heard(r) {
			n++
		}
	}
	return isQuorum(n, len(voters))
}

func heard(r locktype.ReplicaHealth) bool {
	return r.Reachable || errors.Is(r.Err, errDistant) || errors.Is(r.Err, errStarved)
}

// health is what Status says. Env.Mu is not held.
func (mon *Monitor) health() locktype.Health {
	silence, now := max(mon.local.Holder.Silence(), mon.probe.silence()), mon.Clock.Now().Round(0)
	voters, roundTrip := mon.voters()
	silence = max(silence, roundTrip) // an answer that takes as long as a leader may be missing is as good as none
	catchingUp, refuses := mon.local.Host().CatchingUp(), mon.QuorumContext().Err() != nil
	silent := silence >= mon.LossTimeout() || refuses && !catchingUp
	h := health.Assess(voters, mon.local.Holder.IsReady() && !refuses, silent, now.Add(-silence), now)
	if h.Level == locktype.HealthNoMajority && !silent && heardMajority(voters) {
		h.Level = locktype.HealthCritical // locks are slow but work, so the replica stays ready
	}
	if !mon.markFailed(&h) {
		mon.explain(&h)
	}
	last := h
	last.Replicas = slices.Clone(h.Replicas) // the caller may change its own
	mon.lastHealth.Store(&last)
	return h
}

// markFailed replaces the verdict if the node has ended, and reports whether it has.
func (mon *Monitor) markFailed(h *locktype.Health) bool {
	err := mon.Err()
	if err == nil {
		return false
	}
	h.Level, h.Summary, h.Spare = locktype.HealthFailed, err.Error(), 0
	h.Replicas = slices.Clone(h.Replicas) // they may be those of lastHealth
	for i, r := range h.Replicas {
		if r.Reachable && (r.ID == mon.ReplicaID() || r.LastContact.IsZero()) { // it dials nobody now, so no error would say otherwise
			h.Replicas[i].Reachable = false
			h.Reachable--
		}
	}
	return true
}

// explain adds what this replica waits for, and how to recover if the quorum is lost with disks.
func (mon *Monitor) explain(h *locktype.Health) {
	advice, _ := mon.advice.Load().(string)
	switch w, grace := mon.wait.Load(), mon.local.GraceLeft(); {
	case mon.blameDisk(h):
	case grace > 0 && mon.local.Holder.HearsLeaders():
		h.Level, h.Since = locktype.HealthStarting, time.Time{}
		h.Summary = fmt.Sprintf("the cluster grants no locks until the leases of a former one have expired, which is in %v", grace.Truncate(time.Second)+time.Second)
	case w != nil && h.Voters == 0 && advice != "":
		h.Level, h.Summary = locktype.HealthNoMajority, w.Reason+", but too few voters answer. "+advice
	case w != nil && h.Voters == 0:
		if h.Level, h.Summary = locktype.HealthStarting, w.Reason; w.NoMajority {
			h.Level = locktype.HealthNoMajority
		}
	case h.Voters == 0:
		h.Summary = mon.unadded()
	case h.Level == locktype.HealthNoMajority:
		if slices.ContainsFunc(h.Replicas, lostItsDisk) {
			h.Summary += ". " + replica.RecoveryAdvice(replica.BackupCommand(mon.dir)+" here")
		}
	case w != nil:
		h.Level, h.Summary = locktype.HealthStarting, w.Reason+"; "+h.Summary
	}
}

func lostItsDisk(r locktype.ReplicaHealth) bool {
	refusal, ok := errors.AsType[*peer.Refusal](r.Err)
	return ok && refusal.Code == peer.CodeEmpty
}

// predecessor returns the other replica that is recorded at an address, or 0.
func (mon *Monitor) predecessor(id uint64, address string) (other uint64) {
	for known, at := range mon.local.Host().Places() {
		if known != id && hostport.Same(at, address) {
			other = max(other, known)
		}
	}
	return other
}

// unadded says what a replica waits for that knows no member by the log.
func (mon *Monitor) unadded() string {
	text := fmt.Sprintf("waiting to be added: call AddReplica(ctx, %d, %q) on a member", mon.ReplicaID(), mon.address)
	if dead := mon.predecessor(mon.ReplicaID(), mon.address); dead != 0 {
		text = fmt.Sprintf("waiting to replace replica %d, which had this address: run %s, or call ReplaceReplica on a member",
			dead, replica.ReplaceCommand(dead, mon.ReplicaID(), mon.address))
	}
	down := mon.local.Host().Unreachable()
	for _, id := range slices.Sorted(maps.Keys(down)) {
		text += fmt.Sprintf("; replica %d: %s", id, peer.Printable(down[id].Error()))
	}
	return text
}

// NoQuorum is ErrNoQuorum with who is missing. Env.Mu is not held.
func (mon *Monitor) NoQuorum() error {
	now := mon.Clock.Now().Round(0)
	h := health.Assess(mon.Voters(), true, true, now.Add(-mon.local.Holder.Silence()), now)
	mon.explain(&h)
	return &locktype.NoQuorumError{Health: h}
}

// noteOutage checks whether a leader answers, and tells the clients of this replica who is missing.
func (mon *Monitor) noteOutage() {
	var outage *locktype.NoQuorumError
	if mon.local.Holder.Silence() >= mon.LossTimeout()/2 { // at two checks in a row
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
func (mon *Monitor) tellWaiting() {
	members, met := mon.local.Engine(0).Members(), mon.local.Host().Elections()
	maps.DeleteFunc(met, func(id uint64, _ time.Duration) bool {
		_, votes := members[id]
		return votes || mon.waiting[id]
	})
	if len(met) == 0 {
		return
	}
	ctx, cancel := mon.Clock.WithTimeout(mon.Ctx, mon.ElectionTimeout+mon.Scheduling.Allowance(raft.ReadWaits))
	defer cancel()
	m, err := mon.local.Engine(0).Membership(ctx)
	if err != nil {
		return // the next poll finds them too
	}
	for id := range met {
		if mon.waiting[id] = true; m.Member(id) != nil || m.Removed[id] {
			continue
		}
		address := mon.local.Host().Places()[id]
		if dead := membersAt([]raft.Membership{m}, address); address != "" && len(dead) > 0 {
			mon.Log.Info("a replica waits to replace the member that had its address: call ReplaceReplica", "replica", id, "address", address,
				"command", strings.Trim(replica.ReplaceCommand(dead[0], id, address), "`"))
		} else {
			mon.Log.Info("a replica waits to be added: call AddReplica", "replica", id, "address", address)
		}
	}
}

// WarnNoMajority implements health.Source.
func (mon *Monitor) WarnNoMajority(h *locktype.Health) {
	text := "nothing can be locked"
	if !mon.local.Holder.IsReady() && h.Voters > 0 && !mon.heals && mon.Delays.stall() == 0 {
		text += ": start the other replicas; if their addresses changed, set Contacts"
	}
	mon.Log.Warn(text, "replica", mon.ReplicaID(), "health", h.String())
}
