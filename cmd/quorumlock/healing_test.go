package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// An empty directory says what it waits for, and hides no replica that is behind it in -url.
func TestReplicaWithoutAnID(t *testing.T) {
	c := testcluster.NewListed(t)
	c.Open(0)
	c.AwaitSummary(0, quorumlock.HealthStarting, c.Options[4].Address)
	empty := serve(t, c.Nodes[0]).URL

	code, out, _ := tried(t, "status", "-url", empty)
	require.Equal(t, exitFailed, code)
	require.Regexp(t, `no id +starting\nwarning: `+empty+`: .*`+c.Options[4].Address, out)
	for _, command := range [][]string{{"members"}, {"members", "remove", "1"}, {"locks"}, {"watch"}} {
		code, out, errs := tried(t, append(command, "-url", empty)...)
		require.Equal(t, exitFailed, code, command)
		require.Empty(t, out)
		require.Contains(t, errs, "has no id yet")
		require.Contains(t, errs, c.Options[4].Address)
	}

	other := serve(t, testcluster.Single(t, quorumlock.Options{})).URL
	awaitOutput(t, "leader", "members", "-url", empty, "-url", other)
	code, _, errs := tried(t, "locks", "-url", empty, "-url", other)
	require.Zero(t, code, errs)
}

func TestStatusShowsTheRecoveryCommand(t *testing.T) {
	c := testcluster.OpenListed(t)
	c.Wipe(0, 1, 2)
	c.Open(0, 1, 2)
	empty := serve(t, c.Nodes[0]).URL
	testenv.Eventually(t, "status shows the command", func() bool {
		code, out, _ := tried(t, "status", "-url", empty)
		require.Equal(t, exitFailed, code)
		require.NotContains(t, out, "replica 0")
		return strings.Contains(out, "no majority") && strings.Contains(out, "quorumlock backup -dir ")
	})
}
