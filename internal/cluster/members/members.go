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
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Roster manages the members of the cluster from one replica: changes, votes, leadership and the feature level.
type Roster struct {
	*proc.Env
	local    *local.Replica
	monitor  *Monitor
	groups   []*memberGroup
	moved    chan struct{}  // has a token when the members may have changed
	left     chan struct{}  // has a token when another replica has said goodbye
	changed  proc.Broadcast // rings at a goodbye, and when the leader of a group has changed
	storage  [16]byte       // of this replica's directory; set by Start
	minLevel byte           // see raft.Identity; likewise

	voting       chan struct{} // closed once a replica with a list of addresses votes
	reconciled   atomic.Bool   // no removal was half done at the last look, and the members have not changed since
	applications applications
	history      history
	timeouts     timeouts
}

// NewRoster returns the roster of a replica. It does nothing before Start is called.
func NewRoster(ls *local.Replica, mon *Monitor) *Roster {
	ro := &Roster{Env: ls.Env, local: ls, monitor: mon, moved: make(chan struct{}, 1), left: make(chan struct{}, 1)}
	ro.voting, ro.history.Env, ro.history.moved = make(chan struct{}), ls.Env, make(chan struct{}, 1)
	for _, g := range ls.Groups {
		ro.groups = append(ro.groups, &memberGroup{Group: g, roster: ro})
	}
	return ro
}

// Start starts the loops of a replica.
func (ro *Roster) Start(id raft.Identity, cfg *replica.Config) {
	ro.storage, ro.minLevel = id.Storage, id.MinLevel
	wantsVote := len(cfg.Members) == 0 && len(cfg.Peers) == 0 && !cfg.NonVoting
	if len(cfg.Peers) > 0 {
		list := &peerList{Roster: ro, peers: cfg.Peers}
		h := &healer{Roster: ro, list: list, replaces: id.Replaces}
		if id.Initial {
			h.noteVote()
		} else {
			ro.monitor.wait.Store(&replica.Wait{Reason: fmt.Sprintf("catching up as replica %d", ro.ReplicaID())})
			ro.Goroutines.Go(h.run)
		}
		ro.Goroutines.Go(ro.historyLoop)
		ro.Goroutines.Go(list.reconcileLoop)
	}
	ro.Goroutines.Go(func() { ro.memberLoop(wantsVote) })
	ro.Goroutines.Go(ro.levelLoop)
	ro.Goroutines.Go(ro.resignLoop)
	ro.Goroutines.Go(ro.slowLeaderLoop)
}

// OnMembers is called by the engine when the members may have changed.
func (ro *Roster) OnMembers() {
	proc.Signal(ro.moved)
	proc.Signal(ro.history.moved)
	ro.reconciled.Store(false)
}

// OnDeparted is called by the engine when another replica has said goodbye.
func (ro *Roster) OnDeparted() {
	proc.Signal(ro.left)
	ro.changed.Notify()
}

// OnLeader is called when the leader of a group has changed.
func (ro *Roster) OnLeader() { ro.changed.Notify() }

// leading returns the groups that this replica leads.
func (ro *Roster) leading() (groups []*memberGroup) {
	for _, g := range ro.local.Leading() {
		groups = append(groups, ro.groups[g.Index])
	}
	return groups
}

// memberLoop takes a vote for this replica, if it has none and there is one to take, and
// warns of what Status.Warnings has.
func (ro *Roster) memberLoop(wantsVote bool) {
	if ro.local.Holder.Ready(ro.Ctx) != nil {
		return
	}
	var warned []risk
	logged := "" // why there is no vote yet
	for pause := time.Duration(0); ro.Sleep(pause, ro.moved); {
		pause = MemberPause
		risks := ro.monitor.risks(ro.groups[0].engine().Members())
		for _, risk := range risks {
			if !slices.Contains(warned, risk) {
				ro.Log.Warn(risk.about, "risk", risk.what)
			}
		}
		warned = risks
		if wantsVote {
			done, err := ro.takeVotes()
			if err != nil {
				if err.Error() != logged && ro.Err() == nil {
					logged = err.Error()
					ro.Log.Info("no vote yet", "err", err)
				}
				pause = ro.ElectionTimeout
			}
			wantsVote = !done
		}
	}
}

// MemberPause is how often the members are looked at though nothing happened: what a
// replica says of itself makes no event.
const MemberPause = 10 * time.Second

// List returns the members in the order of their ids.
func (ro *Roster) List(ctx context.Context) ([]locktype.Member, error) {
	if err := check.Context(ctx); err != nil {
		return nil, err
	}
	var m raft.Membership
	if g := ro.groups[0]; protocol.IsStale(ctx) {
		for id, address := range g.engine().Members() {
			m.Members = append(m.Members, raft.Member{ID: id, Address: address, Zone: ro.local.Host().Zone(id), Voting: true})
		}
	} else if known, err := g.membership(ctx); err != nil {
		return nil, err
	} else {
		m = known
	}
	var all []locktype.Member
	for _, x := range m.Members {
		all = append(all, locktype.Member{
			ID: x.ID, Address: x.Address, Zone: x.Zone, Voting: x.Voting, NonVoting: x.NonVoting, MaxLevel: x.MaxLevel,
		})
	}
	slices.SortFunc(all, func(a, b locktype.Member) int { return cmp.Compare(a.ID, b.ID) })
	return all, nil
}

// A memberGroup is a group as its membership is changed.
type memberGroup struct {
	*local.Group
	roster      *Roster
	holdingBack []uint64 // who was told to hold the feature level back; of levelLoop alone
}

func (g *memberGroup) engine() raft.Engine { return g.roster.local.Engine(g.Index) }

// membership is a look at the membership of a group that is linearizable.
func (g *memberGroup) membership(ctx context.Context) (m raft.Membership, err error) {
	left := false
	err = g.RetryRead(ctx, func(try context.Context) (err error) {
		m, err = g.engine().Membership(try)
		if left = errors.Is(err, raft.ErrLeft); left {
			return nil
		}
		return err
	})
	if left {
		return m, raft.ErrLeft
	}
	return m, err
}
