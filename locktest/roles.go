package locktest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
)

// Leader waits until a quorum of replicas agrees on a leader, and returns its ID. With several Raft groups
// (quorumlock.Options.Groups), it returns the leader of the first group. It returns an error matching ctx's error if
// ctx ends first.
func (c *Cluster) Leader(ctx context.Context) (uint64, error) {
	leaders, err := c.awaitLeaders(ctx, 1)
	if err != nil {
		return 0, err
	}
	return leaders[0], nil
}

// Leaders is like Leader, but returns the leader of each group, in group order.
func (c *Cluster) Leaders(ctx context.Context) ([]uint64, error) {
	return c.awaitLeaders(ctx, quorumlock.MaxGroups)
}

// Voters waits for a leader, and returns the replicas or instances that vote, in ascending order. A voter that is down
// counts until it is replaced. Instances move votes for up to a minute after one was added or has stopped. Voters returns an
// error matching ctx's error if ctx ends first.
func (c *Cluster) Voters(ctx context.Context) (voters []uint64, err error) {
	err = c.await(ctx, "no leader", func() bool {
		if leaders := c.agreedLeaders(1); leaders != nil && leaders[0] != 0 {
			voters = slices.Compact(slices.Sorted(maps.Values(c.deployment.voters(c.Node(leaders[0]).Status()))))
		}
		return voters != nil
	})
	return voters, err
}

// awaitLeaders waits until a quorum agrees on a running leader for each of the first numGroups groups.
func (c *Cluster) awaitLeaders(ctx context.Context, numGroups int) (leaders []uint64, err error) {
	if err := c.await(ctx, "no leader", func() bool {
		leaders = c.agreedLeaders(numGroups)
		return leaders != nil && !slices.Contains(leaders, 0)
	}); err != nil {
		return nil, err
	}
	return leaders, nil
}

// agreedLeaders returns, for each of the first numGroups groups, the running leader that a quorum agrees on, or 0.
func (c *Cluster) agreedLeaders(numGroups int) (leaders []uint64) {
	running, groups := make(map[uint64]quorumlock.Status), 0
	for _, id := range c.runningReplicas() {
		running[id] = c.Node(id).Status()
		groups = max(groups, len(running[id].Groups))
	}
	for group := range min(numGroups, groups) {
		leaders = append(leaders, 0)
		for id := range running {
			if c.deployment.isElected(id, group, running) {
				leaders[group] = id
			}
		}
	}
	return leaders
}

// follows reports whether s names the given replica as the leader of a group.
func follows(s quorumlock.Status, group int, leader uint64) bool {
	return group < len(s.Groups) && s.Groups[group].Leader == leader
}

// await polls until done returns true. If ctx ends or the cluster closes first, the error names the problem.
func (c *Cluster) await(ctx context.Context, problem string, done func() bool) error {
	if ctx == nil {
		return errNilContext()
	}
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	for !done() {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return fmt.Errorf("locktest: %s: %w%s", problem, ctx.Err(), c.outage())
		case <-c.closed:
			return fmt.Errorf("locktest: %s: %w", problem, errors.Join(quorumlock.ErrClosed, ctx.Err()))
		}
	}
	return nil
}
