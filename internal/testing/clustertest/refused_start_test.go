package clustertest

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestRefusedStartLeavesDirectoryEmpty(t *testing.T) {
	var log testenv.Lines
	c := testcluster.Open(t, func(o *quorumlock.Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	ctx := patiently(t)
	for _, id := range c.IDs() {
		testenv.Eventually(t, "all storages are paired", func() bool {
			_, paired := probe.Host(c.Node(id)).DiskIDs()
			return len(paired) == 5
		})
	}
	c.CloseNodes(2)
	o := c.Options[2]
	o.Dir = t.TempDir()
	command := fmt.Sprintf("quorumlock members replace -reason lost-disk 2 6 %s", o.Address)
	for range 2 {
		n, err := quorumlock.Open(o)
		if err == nil { // the others were slow to answer
			err = n.Ready(ctx)
			require.NoError(t, n.Close())
		}
		require.ErrorIs(t, err, quorumlock.ErrWiped)
		require.ErrorContains(t, err, command)
		left, err := os.ReadDir(o.Dir)
		require.NoError(t, err)
		require.Empty(t, left)
	}

	o.ReplicaID, o.Members, o.Join, o.Contacts = 6, nil, true, map[uint64]string{1: c.Options[1].Address}
	n, err := quorumlock.Open(o)
	require.NoError(t, err)
	defer n.Close()
	testenv.Eventually(t, "it names the command", func() bool { return strings.Contains(n.Status().Health.Summary, command) })
	testenv.Eventually(t, "so does a member", func() bool { return log.Has("call ReplaceReplica", command) })
	require.ErrorContains(t, c.Node(1).Admin().AddReplica(ctx, 6, o.Address), command)
	c.AwaitDead(1, 2)
	require.NoError(t, c.Replace(ctx, 1, quorumlock.Replacement{Dead: 2, ID: 6, Address: o.Address}))
	require.NoError(t, n.Ready(ctx))
}
