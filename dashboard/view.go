package dashboard

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/sessions"
)

// This file converts the library's types to those of package api, which are the data of the pages. The page types below
// add the fields that only the HTML templates use.

type clusterPage struct {
	api.Cluster
	HealthBanner   healthView `json:"-"`
	SuccessMessage string     `json:"-"` // confirms the action that was just performed
	Locks          int        `json:"-"` // number of locks in use in all groups
	HighestLevel   int        `json:"-"` // highest feature level that any member supports
	hasQuorum      bool
}

// MultiGroup reports whether the cluster has several Raft groups. The page shows the table of groups only then.
func (p clusterPage) MultiGroup() bool { return len(p.Groups) > 1 }

// SeveralSecrets reports whether an instance is in the middle of a rotation. The page then shows the count of each.
func (p clusterPage) SeveralSecrets() bool {
	return slices.ContainsFunc(p.Instances, func(m api.Member) bool { return m.SecretCount > 1 })
}

// SilentNonVoters says which instances without a vote do not respond, or returns "". The health counts only voters.
func (p clusterPage) SilentNonVoters() string {
	var names []string
	for _, m := range p.Instances {
		if !m.Voting && m.Reachable != nil && !*m.Reachable {
			names = append(names, m.InstanceName)
		}
	}
	if names == nil || !p.hasQuorum { // in an outage, the summary names all that are silent
		return ""
	}
	return health.DescribeSilence(names)
}

type lockPage struct {
	api.Lock
	SuccessMessage string `json:"-"`
	YieldRequested bool   `json:"-"` // the action was only a request, so the page must not call it done
}

// A forcedRelease is what one button releases: all holds with one token.
type forcedRelease struct {
	api.Holder
	Others int // further holders with that token
}

// ForcedReleases returns one element for each token that is held.
func (p lockPage) ForcedReleases() (all []forcedRelease) {
	positions := make(map[string]int)
	for _, h := range p.Holders {
		if i, ok := positions[h.Token]; ok {
			all[i].Others++
			continue
		}
		positions[h.Token] = len(all)
		all = append(all, forcedRelease{Holder: h})
	}
	return all
}

type sessionsPage struct {
	api.Sessions
	SuccessMessage string `json:"-"`
}

type jobsPage struct {
	api.Jobs
	SuccessMessage string `json:"-"`
}

type jobPage struct {
	api.Job
	SuccessMessage string `json:"-"`
}

// CanRun reports whether the page offers a run. It offers no second one while a requested run is in progress.
func (p jobPage) CanRun() bool {
	return p.Processes > 0 && (p.Request == nil || p.Request.Outcome != api.RunRunning)
}

// LatestMissed returns the last of the missed runs, of which there must be some.
func (p jobPage) LatestMissed() api.Runs { return p.Missed[len(p.Missed)-1] }

// countLocks returns the number of locks in use in all Raft groups and the given slots.
func countLocks(s quorumlock.Status, slots ...api.Slot) int {
	n, _ := countFast(slots)
	for _, g := range s.Groups {
		n += g.Locks
	}
	return n
}

// ownedSlots returns the slots (partitions of the fast tier) that have an owner, or none if the quorum is lost.
func ownedSlots(ctx context.Context, n *quorumlock.Node) (used []api.Slot, err error) {
	if usesStaleReads(ctx) {
		return nil, nil
	}
	slots, err := n.Slots(ctx)
	for _, s := range slots {
		if s.Owner == 0 {
			continue
		}
		// Names, Holds and Waits are counts. Names is the number of locks in use in the slot.
		v := api.Slot{Slot: s.Slot, Owner: s.Owner, Since: s.Since, Names: s.Names, Holds: s.Holds, Waits: s.Waits}
		if s.Err != nil {
			v.Error = s.Err.Error()
		}
		used = append(used, v)
	}
	return used, err
}

func formatToken(t fencing.Token) string { return formatUint(uint64(t)) }

func toAPIMember(s quorumlock.Status, member quorumlock.Member) api.Member {
	m := api.Member{
		Replica: member.ID, Address: member.Address, Zone: member.Zone,
		Voting:    member.Voting,    // is a voter now
		NonVoting: member.NonVoting, // is configured never to become a voter
		Self:      member.ID == s.ReplicaID, MaxLevel: member.MaxLevel,
	}
	for i, g := range s.Groups {
		if g.Leader == member.ID && member.ID != 0 {
			m.Leads = append(m.Leads, i)
		}
	}
	if connErr := s.Unreachable[member.ID]; connErr != nil {
		m.Trouble, m.TroubleAt = connErr.Error(), failedAt(connErr)
	}
	for _, r := range s.Health.Replicas {
		if r.ID == member.ID {
			m.Reachable, m.LastContact = &r.Reachable, r.LastContact
			if r.Err != nil {
				m.Trouble, m.TroubleAt = r.Err.Error(), time.Time{}
			}
		}
	}
	return m
}

// failedAt returns when a connection failed with err, or the zero time if err describes a present condition.
func failedAt(err error) time.Time {
	var dated interface{ FailedAt() time.Time }
	if errors.As(err, &dated) {
		return dated.FailedAt()
	}
	return time.Time{}
}

// toAPIMemberChanges returns the membership changes, newest first.
func toAPIMemberChanges(s quorumlock.Status, names map[uint64]string) (all []api.MemberChange) {
	for _, c := range slices.Backward(s.MemberChanges) {
		all = append(all, api.MemberChange{At: c.At, Replica: c.Replica, Address: c.Address, Step: string(c.Step), InstanceName: names[c.Replica]})
	}
	return all
}

// toAPILock converts a lock to its API form, with at most maxWaiters waiters, starting at queue position firstWaiter.
func toAPILock(info quorumlock.LockInfo, firstWaiter, maxWaiters int) api.Lock {
	v := api.Lock{
		Name:  info.Name,
		Tier:  "strict",                      // replicated through Raft, as opposed to "fast"
		Limit: info.Limit, Taken: info.Taken, // a semaphore's permits: in total, and in use
		DelayedUntil: info.DelayedUntil, // grants are blocked until then, after a holder lost the lock
		Holders:      make([]api.Holder, 0, len(info.Holders)), Waiters: []api.Waiter{},
		WaiterCount: len(info.Waiters), WaitingSince: waitingSince(&info), From: min(firstWaiter, len(info.Waiters)), Standby: isStandby(&info),
	}
	if strings.HasPrefix(info.Name, quorumlock.FastPrefix) {
		v.Tier = "fast"
	}
	if info.Mode != 0 {
		v.Mode = info.Mode.String()
	}
	blockers := make([]string, 0, len(info.Holders))
	for _, h := range info.Holders {
		blockers = append(blockers, h.Session.String())
		v.Holders = append(v.Holders, api.Holder{
			Session: h.Session.String(), Owner: h.Owner, Replica: h.Replica, Client: sessions.IsClient(h.Replica), Hold: h.Hold, Mode: h.Mode.String(),
			Token: formatToken(h.Token), Value: h.Value,
			Slots: h.Slots, // indexes of semaphore permits, unrelated to the fast tier's slots
			Names: h.Names, AcquiredAt: h.AcquiredAt,
			LeaseUntil: h.LeaseUntil,
			HeldUntil:  h.HeldUntil, // end of the maximum hold time
			KeptUntil:  h.KeptUntil, // end of the minimum hold time
			Released:   h.Released,  // released by the holder, but reserved until KeptUntil
			Lingers:    h.Lingers,   // the holder's process may keep the lock after a release, to reuse it quickly
		})
	}
	end := min(v.From+maxWaiters, len(info.Waiters))
	for i, w := range info.Waiters[v.From:end] {
		v.Waiters = append(v.Waiters, api.Waiter{
			Session: w.Session.String(), Owner: w.Owner, Replica: w.Replica, Client: sessions.IsClient(w.Replica), Hold: w.Hold, Mode: w.Mode.String(),
			Permits: w.Permits, Value: w.Value, Names: w.Names, Since: w.Since, Ahead: v.From + i, BlockedBy: blockers,
		})
	}
	if end < len(info.Waiters) {
		v.NextFrom = end
	}
	return v
}

func toAPISession(i quorumlock.SessionInfo, names map[uint64]string) api.Session {
	return api.Session{
		ID: i.ID.String(), Owner: i.Owner, Replica: i.Replica, Client: sessions.IsClient(i.Replica), TTL: i.TTL, OpenedAt: i.OpenedAt, RenewedAt: i.RenewedAt,
		LeaseUntil: i.LeaseUntil, Holds: i.Holds, Waits: i.Waits, InstanceName: names[i.Replica],
	}
}

func toAPIChange(e quorumlock.Event) api.Change {
	c := api.Change{
		Kind: e.Kind.String(), At: time.Now(), Name: e.Name, Owner: e.Owner,
		Slots: e.Slots, // indexes of semaphore permits
		Limit: e.Limit, Value: e.Value,
	}
	if !e.Session.IsZero() {
		c.Session = e.Session.String()
	}
	if e.Token != 0 {
		c.Token = formatToken(e.Token)
	}
	if e.Mode != 0 {
		c.Mode = e.Mode.String()
	}
	if e.Cause != nil {
		c.Cause = e.Cause.Error()
	}
	return c
}
