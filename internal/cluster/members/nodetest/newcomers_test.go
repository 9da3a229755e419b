package members_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func withReplicas(t *testing.T, test func(*testing.T, map[uint64]*quorumlock.Node)) {
	simtest.RunWith(t, func(*quorumlock.Options, func() time.Duration) {},
		func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
			test(t, nodes)
		})
}

func TestLeadershipPassesOverNewcomers(t *testing.T) {
	withReplicas(t, func(t *testing.T, nodes map[uint64]*quorumlock.Node) {
		leader, _ := probe.Engine(nodes[1], 0).Leader()
		roster, targets := probe.Parts(nodes[leader]).Roster, probe.Engine(nodes[leader], 0).TransferTargets()
		slices.Reverse(targets)
		members.ProbeNewcomers(roster).Set(targets[1:])
		roster.TransferAllLeadership(simtest.Soon(t))
		synctest.Wait()
		leader, _ = probe.Engine(nodes[leader], 0).Leader()
		require.Equal(t, targets[0], leader)
	})
}

func TestDisagreementAboutNewcomersCostsNoLock(t *testing.T) {
	for name, view := range map[string]func(self uint64) []uint64{
		"itself":    func(self uint64) []uint64 { return []uint64{self} },
		"everybody": func(uint64) []uint64 { return []uint64{1, 2, 3, 4, 5} },
	} {
		t.Run(name, func(t *testing.T) {
			withReplicas(t, func(t *testing.T, nodes map[uint64]*quorumlock.Node) {
				for id, n := range nodes {
					members.ProbeNewcomers(probe.Parts(n).Roster).Set(view(id))
				}
				hold, err := nodes[1].Acquire(simtest.Soon(t), quorumlock.FastPrefix+"name")
				require.NoError(t, err)
				simtest.Elapse(15 * time.Second)
				require.NoError(t, hold.Validate(simtest.Soon(t)))
				_, err = nodes[2].TryAcquire(simtest.Soon(t), hold.Name())
				require.ErrorIs(t, err, quorumlock.ErrHeld)
			})
		})
	}
}
