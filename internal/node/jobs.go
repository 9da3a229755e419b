package node

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/locktype"
)

// ClaimTick implements quorumlock.Node.ClaimTick.
func (n *Node) ClaimTick(ctx context.Context, job string, tick int64) (bool, error) {
	won, _, err := n.holder.ClaimTick(ctx, job, tick)
	return won, err
}

// ClaimTime implements quorumlock.Node.ClaimTime.
func (n *Node) ClaimTime(ctx context.Context, job string, planned time.Time) (bool, error) {
	if planned.IsZero() {
		return false, check.Invalid("planned", "the zero time", "must be the planned time of the run")
	}
	now := n.holder.Clock.Now()
	if planned.Sub(now) > limits.MaxTickAhead {
		return false, &locktype.TickError{Job: job, Planned: planned, Now: now}
	}
	won, last, err := n.holder.ClaimTick(ctx, job, planned.UnixMilli())
	if err != nil || won {
		return won, err
	}
	now = n.holder.Clock.Now() // others may have claimed later runs while this claim waited
	if time.UnixMilli(last.Tick).Sub(now) > limits.MaxTickAhead {
		return false, &locktype.TickError{Job: job, Planned: planned, Now: now, Last: last}
	}
	return false, nil
}
