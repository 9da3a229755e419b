package node_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestHostedRouteIsOnlyForItsOwnCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := door.Core(testcluster.New(t, testcluster.Discover(1)).Up().Running()[0].Node)
		testenv.Eventually(t, "a route for its own cluster", func() bool {
			return node.ProbeHasHostedRoute(n, protocol.FormatID(n.Parts().Local.ClusterIdentity().ID))
		})
		require.False(t, node.ProbeHasHostedRoute(n, strings.Repeat("ab", 16)))
		require.False(t, node.ProbeHasHostedRoute(n, ""))
	})
}
