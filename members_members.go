package quorumlock

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/raft"
)

// A roster manages the members of the cluster from one replica: changes, votes, leadership and the feature level.
type roster struct {
	*env
	local   *localState
	monitor *monitor
	groups  []*memberGroup
	moved   chan struct{} // has a token when the members may have changed
	left    chan struct{} // has a token when another replica has said goodbye
	storage [16]byte      // of this replica's directory; set by start
}

// A memberGroup is a group as its membership is changed.
type memberGroup struct {
	*localGroup
	n           *roster
	holdingBack []uint64 // who was told to hold the feature level back; of levelLoop alone
}

// newRoster returns the roster of a replica. It does nothing before start is called.
func newRoster(ls *localState, mon *monitor) *roster {
	n := &roster{env: ls.env, local: ls, monitor: mon, moved: make(chan struct{}, 1), left: make(chan struct{}, 1)}
	for _, g := range ls.groups {
		n.groups = append(n.groups, &memberGroup{localGroup: g, n: n})
	}
	return n
}

// start starts the loops of a replica whose directory has this storage id. With wantsVote, it takes a vote once one is free.
func (n *roster) start(storage [16]byte, wantsVote bool) {
	n.storage = storage
	n.loops.Go(func() { n.memberLoop(wantsVote) })
	n.loops.Go(n.levelLoop)
	n.loops.Go(n.resignLoop)
}

// onMembers is called by the engine when the members may have changed.
func (n *roster) onMembers() { nudge(n.moved) }

// onDeparted is called by the engine when another replica has said goodbye.
func (n *roster) onDeparted() { nudge(n.left) }

// leading returns the groups that this replica leads.
func (n *roster) leading() (groups []*memberGroup) {
	for _, g := range n.local.leading() {
		groups = append(groups, n.groups[g.index])
	}
	return groups
}

// memberLoop takes a vote for this replica, if it has none and there is one to take, and
// warns of what Status.Warnings has.
func (n *roster) memberLoop(wantsVote bool) {
	if n.local.holder.Ready(n.ctx) != nil {
		return
	}
	var warned []risk
	for pause := time.Duration(0); n.later(pause, n.moved); {
		pause = memberPause
		risks := n.monitor.risks(n.groups[0].engine.Members())
		for _, risk := range risks {
			if !slices.Contains(warned, risk) {
				n.log.Warn(risk.about, "risk", risk.what)
			}
		}
		warned = risks
		if wantsVote {
			done, err := n.takeVotes()
			if err != nil {
				n.log.Debug("no vote yet", "err", err)
				pause = n.ElectionTimeout
			}
			wantsVote = !done
		}
	}
}

// memberPause is how often the members are looked at though nothing happened: what a
// replica says of itself makes no event.
const memberPause = 10 * time.Second

// membership is a look at the membership of a group that is linearizable.
func (g *memberGroup) membership(ctx context.Context) (m raft.Membership, err error) {
	left := false
	err = g.inquire(ctx, func(try context.Context) (err error) {
		m, err = g.engine.Membership(try)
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

// members returns the members in the order of their ids.
func (n *roster) members(ctx context.Context) ([]Member, error) {
	if err := checkCtx(ctx); err != nil {
		return nil, err
	}
	var m raft.Membership
	if g := n.groups[0]; stale(ctx) {
		for id, address := range g.engine.Members() {
			m.Members = append(m.Members, raft.Member{ID: id, Address: address, Zone: n.local.host.Zone(id), Voting: true})
		}
	} else if known, err := g.membership(ctx); err != nil {
		return nil, err
	} else {
		m = known
	}
	var all []Member
	for _, x := range m.Members {
		all = append(all, Member{ID: x.ID, Address: x.Address, Zone: x.Zone, Voting: x.Voting, NonVoting: x.NonVoting, MaxLevel: x.MaxLevel})
	}
	slices.SortFunc(all, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return all, nil
}
