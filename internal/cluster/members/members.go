package members

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Roster manages cluster membership on behalf of one replica. It adds, promotes and removes members in every Raft
// group, transfers leadership, and raises the feature level (the version of the log format that is in use).
type Roster struct {
	*proc.Env
	local               *local.Replica
	monitor             *Monitor
	groups              []*memberGroup
	membersChanged      chan struct{}  // signaled when the membership may have changed
	leaveNotice         chan struct{}  // signaled when another replica has announced its shutdown
	leaderChangeOrLeave proc.Broadcast // notified when a group's leader changes or a replica announces its shutdown
	diskID              [16]byte       // identifies this replica's data directory; set by Start

	promoted        chan struct{} // closed once this replica is a voter in every group; used only with a peer list (see Start)
	removalsChecked atomic.Bool   // half-finished removals were looked for and completed since the last membership change
	admissions      admissions    // join requests that this replica is handling
	history         history       // recent membership changes, for Status
	timeouts        retryTimeouts // adaptive timeouts of the roster's own requests
}

// NewRoster returns the roster of a replica. The roster is idle until Start is called.
func NewRoster(lr *local.Replica, monitor *Monitor) *Roster {
	ro := &Roster{Env: lr.Env, local: lr, monitor: monitor, membersChanged: make(chan struct{}, 1), leaveNotice: make(chan struct{}, 1)}
	ro.promoted, ro.history.Env, ro.history.membersChanged = make(chan struct{}), lr.Env, make(chan struct{}, 1)
	for _, g := range lr.Groups {
		ro.groups = append(ro.groups, &memberGroup{Group: g, roster: ro})
	}
	return ro
}

// Start starts the roster's background goroutines. With Options.Peers (the addresses of all intended voters), these
// also keep the membership in line with that list. A replica that joined with an empty data directory then also
// promotes itself to voter and removes the members that it replaces.
func (ro *Roster) Start(id raft.Identity, cfg *replica.Config) {
	ro.diskID = id.DiskID
	wantsPromotion := cfg.Deployment == raft.WithMembers && len(cfg.Members) == 0 && !cfg.NonVoting
	if cfg.Deployment == raft.WithPeers {
		ro.history.logsChanges = true
		list := &peerList{Roster: ro, peers: cfg.Peers}
		promoter := &selfPromoter{Roster: ro, list: list, replaces: id.Replaces}
		if id.Initial {
			promoter.markReady()
		} else {
			ro.monitor.notReadyReason.Store(&raft.Wait{Reason: fmt.Sprintf("catching up as replica %d", ro.ReplicaID())})
			ro.local.GoWhenReady(promoter.run)
		}
		ro.RecordHistory()
		ro.local.GoWhenReady(list.reconcileLoop)
	}
	ro.local.GoWhenReady(func() { ro.memberLoop(wantsPromotion) })
	ro.local.GoWhenReady(ro.levelLoop) // until then the level may be below the floor, which waits for no member
	ro.Goroutines.Go(ro.resignOnUnsupportedLevelLoop)
	ro.Goroutines.Go(ro.transferIfSlowLoop)
}

// OnMembers is called by the engine when the membership may have changed.
func (ro *Roster) OnMembers() {
	proc.Signal(ro.membersChanged)
	proc.Signal(ro.history.membersChanged)
	ro.removalsChecked.Store(false)
}

// OnLeaveNotice is called by the engine when another replica announces that it is shutting down.
func (ro *Roster) OnLeaveNotice() {
	proc.Signal(ro.leaveNotice)
	ro.leaderChangeOrLeave.Notify()
}

// OnLeader is called when the leader of a group has changed.
func (ro *Roster) OnLeader() { ro.leaderChangeOrLeave.Notify() }

// ledGroups returns the groups that this replica leads.
func (ro *Roster) ledGroups() (groups []*memberGroup) {
	for _, g := range ro.local.Leading() {
		groups = append(groups, ro.groups[g.Index])
	}
	return groups
}

// Steady is like raft.ScheduledHost.Steady.
func (ro *Roster) Steady() (d time.Duration, changed <-chan struct{}) {
	if host, ok := ro.local.Host().(raft.ScheduledHost); ok {
		return host.Steady()
	}
	return 0, nil
}

// memberLoop logs each new configuration risk (see Status.Warnings). If wantsPromotion is set, it also promotes this
// replica to voter as soon as the cluster has fewer than the maximum number of voters.
func (ro *Roster) memberLoop(wantsPromotion bool) {
	var warned []risk
	logged := ""                                                               // the promotion error that was logged last
	for interval := time.Duration(0); ro.Sleep(interval, ro.membersChanged); { // wakes early on a change; false at shutdown
		interval = MemberPollInterval
		risks := ro.monitor.risks(ro.local.Observation())
		for _, risk := range risks {
			if !slices.Contains(warned, risk) {
				ro.Log.Warn(risk.topic, "risk", risk.message)
			}
		}
		warned = risks
		if wantsPromotion {
			done, err := ro.tryPromoteAll()
			if err != nil {
				if err.Error() != logged && ro.Err() == nil {
					logged = err.Error()
					ro.Log.Info("not promoted to voter yet", "err", err)
				}
				interval = ro.ElectionTimeout
			}
			wantsPromotion = !done
		}
	}
}

// MemberPollInterval is how often the membership is checked in the absence of events. Polling is needed because the
// attributes that a replica advertises, such as its zone, change without an event.
const MemberPollInterval = 10 * time.Second

// List returns the members, sorted by ID. If ctx allows a stale read, it returns only the voters, as this replica last
// knew them.
func (ro *Roster) List(ctx context.Context) ([]locktype.Member, error) {
	if err := check.Context(ctx); err != nil {
		return nil, err
	}
	var m raft.Membership
	if g := ro.groups[shard.FirstGroup]; protocol.StaleAllowed(ctx) {
		known := ro.local.Observation()
		for id, address := range known.Voters {
			m.Members = append(m.Members, raft.Member{ID: id, Address: address, Zone: known.Zones[id], Voting: true})
		}
	} else if known, err := g.membership(ctx); err != nil {
		return nil, err
	} else {
		m = known
	}
	var all []locktype.Member
	for _, x := range m.Members {
		// NonVoting is not the negation of Voting. Voting is the member's current role, and NonVoting means that it is
		// configured never to become a voter. Both are false for a member that awaits its promotion.
		all = append(all, locktype.Member{
			ID: x.ID, Address: x.Address, Zone: x.Zone, Voting: x.Voting, NonVoting: x.NeverPromote, MaxLevel: x.MaxLevel,
		})
	}
	slices.SortFunc(all, func(a, b locktype.Member) int { return cmp.Compare(a.ID, b.ID) })
	return all, nil
}

// A memberGroup is a Raft group together with the operations on its membership and leadership.
type memberGroup struct {
	*local.Group
	roster        *Roster
	loggedLagging []uint64 // replicas last logged as blocking a higher feature level; used only by levelLoop
}

func (g *memberGroup) engine() raft.Engine { return g.roster.local.Engine(g.Index) }

// membership performs a linearizable read of the group's membership, with retries. It returns raft.ErrRemovedFromGroup
// if this replica has been removed from the group.
func (g *memberGroup) membership(ctx context.Context) (m raft.Membership, err error) {
	left := false
	err = g.RetryRead(ctx, func(attemptCtx context.Context) (err error) {
		m, err = g.engine().Membership(attemptCtx)
		if left = errors.Is(err, raft.ErrRemovedFromGroup); left {
			return nil
		}
		return err
	})
	if left {
		return m, raft.ErrRemovedFromGroup
	}
	return m, err
}
