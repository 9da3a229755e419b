package replica_test

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestRefusedStartLeavesDirectoryEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log testenv.Lines
		c := testcluster.New(t, testcluster.Members(5), func(o *quorumlock.Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) }).Up()
		ctx := testenv.Within(t, testenv.Patience)
		for _, id := range c.IDs() {
			testenv.Eventually(t, "all storages are paired", func() bool {
				_, paired := probe.Host(c.Replica(id).Node).DiskIDs()
				return len(paired) == 5
			})
		}
		c.StopReplicas(2)
		o := c.Replica(2).Options
		o.Dir = c.NewDir()
		command := fmt.Sprintf("quorumlock members replace -reason lost-disk 2 6 %s", o.Address)
		for range 2 {
			err := c.StartError(ctx, o)
			require.ErrorIs(t, err, quorumlock.ErrWiped)
			require.ErrorContains(t, err, command)
			left, err := os.ReadDir(o.Dir)
			require.NoError(t, err)
			require.Empty(t, left)
		}

		o.ReplicaID, o.Members, o.Join, o.Contacts = 6, nil, true, map[uint64]string{1: c.Replica(1).Address}
		n, err := c.Open(o)
		require.NoError(t, err)
		testenv.Eventually(t, "it names the command", func() bool { return strings.Contains(n.Status().Health.Summary, command) })
		testenv.Eventually(t, "so does a member", func() bool { return log.Has("call ReplaceReplica", command) })
		require.ErrorContains(t, c.Replica(1).Admin().AddReplica(ctx, 6, o.Address), command)
		c.Replica(1).AwaitDead(2)
		require.NoError(t, c.Replica(1).Replace(ctx, quorumlock.Replacement{Dead: 2, ID: 6, Address: o.Address}))
		require.NoError(t, n.Ready(ctx))
	})
}
