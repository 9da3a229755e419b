package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// An empty directory says what it waits for, and hides no replica that is behind it in -url.
func TestReplicaWithoutAnID(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5))
		c.Nodes[0].Start()
		testenv.Eventually(t, "it names a missing peer", func() bool {
			h := c.Nodes[0].Status().Health
			return h.Level == quorumlock.HealthStarting && strings.Contains(h.Summary, c.Nodes[4].Address)
		})
		empty := serve(t, c.Nodes[0].Node).URL

		code, out, _ := tried(t, "status", "-url", empty)
		require.Equal(t, exitFailed, code)
		require.Regexp(t, `no id +starting\nwarning: `+empty+`: .*`+c.Nodes[4].Address, out)
		for _, command := range [][]string{{"members"}, {"members", "remove", "1"}, {"locks"}, {"watch"}} {
			code, out, errs := tried(t, append(command, "-url", empty)...)
			require.Equal(t, exitFailed, code, command)
			require.Empty(t, out)
			require.Contains(t, errs, "has no id yet")
			require.Contains(t, errs, c.Nodes[4].Address)
		}

		other := serve(t, testcluster.Locktest(t, locktest.Config{Replicas: 1}).Node(1)).URL
		awaitOutput(t, "leader", "members", "-url", empty, "-url", other)
		code, _, errs := tried(t, "locks", "-url", empty, "-url", other)
		require.Zero(t, code, errs)
	})
}

func TestStatusShowsTheRecoveryCommand(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5)).Up()
		for _, n := range c.Nodes[:3] {
			n.Wipe()
		}
		c.Start(c.Nodes[:3]...)
		empty := serve(t, c.Nodes[0].Node).URL
		testenv.Eventually(t, "status shows the command", func() bool {
			code, out, _ := tried(t, "status", "-url", empty)
			require.Equal(t, exitFailed, code)
			require.NotContains(t, out, "replica 0")
			return strings.Contains(out, "no majority") && strings.Contains(out, "quorumlock backup -dir ")
		})
	})
}
