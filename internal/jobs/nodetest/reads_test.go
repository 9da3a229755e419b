package jobs_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// claimSimilarJobs creates registers whose names begin with "tenant". It returns the registers of that job.
func claimSimilarJobs(t *testing.T, n *quorumlock.Node) (own []string) {
	own = []string{"tenant", "tenant" + cronmark.Prefix + "of-a-later-release", "tenant" + cronmark.Schedule, "tenant" + cronmark.Succeeded}
	others := []string{"tenant 1", "tenant#1", "tenant/1", "tenant/1" + cronmark.Schedule}
	for _, name := range append(others, own...) {
		_, err := n.ClaimTick(t.Context(), name, 1)
		require.NoError(t, err)
	}
	return own
}

func registerNames(t *testing.T, n *quorumlock.Node, job string) (names []string) {
	registers, err := door.Jobs(n).RegistersOf(t.Context(), job)
	require.NoError(t, err)
	for _, r := range registers {
		names = append(names, r.Name)
	}
	return names
}

func TestRegistersOfJobAtAnInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := locktest.New(t, locktest.Config{Instances: 1, Seed: testenv.Seed(t)}).Node(1)
		own := claimSimilarJobs(t, n)
		require.Equal(t, own, registerNames(t, n, "tenant"))
		require.Empty(t, registerNames(t, n, "ten"))
	})
}

func TestRegistersOfJobAcrossGroupsNeedOnlyTheJobsPermission(t *testing.T) {
	simtest.RunWithClientsOf(t, 3, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		l.Caller = link.Caller{Authorize: func(_ context.Context, verb, name string) error {
			if verb == link.VerbList && name != "tenant" {
				return errors.New("not for you")
			}
			return nil
		}}
		own := claimSimilarJobs(t, l.Node(1))
		require.Equal(t, own, registerNames(t, l.Node(2), "tenant"))
		c := client()
		require.Equal(t, own, registerNames(t, c, "tenant"))
		_, err := door.Jobs(c).RegistersOf(t.Context(), "tenant/1")
		require.ErrorIs(t, err, quorumlock.ErrDenied)
	})
}
