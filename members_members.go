package quorumlock

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/raft"
)

// memberLoop takes a vote for this replica, if it has none and there is one to take, and
// warns of what Status.Warnings has.
func (n *Node) memberLoop() {
	if n.Ready(n.ctx) != nil {
		return
	}
	votes := len(n.opts.Members) > 0 || n.opts.NonVoting
	var warned []risk
	for pause := time.Duration(0); n.later(pause, n.moved); {
		pause = memberPause
		risks := n.risks(n.groups[0].engine.Members())
		for _, risk := range risks {
			if !slices.Contains(warned, risk) {
				n.log.Warn(risk.about, "risk", risk.what)
			}
		}
		warned = risks
		if !votes {
			done, err := n.takeVotes()
			if err != nil {
				n.log.Debug("no vote yet", "err", err)
				pause = n.opts.ElectionTimeout
			}
			votes = done
		}
	}
}

// memberPause is how often the members are looked at though nothing happened: what a
// replica says of itself makes no event.
const memberPause = 10 * time.Second

// membership is a look at the membership of a group that is linearizable.
func (g *group) membership(ctx context.Context) (m raft.Membership, err error) {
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
