package replica_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestIdleNodeWarnsOfAFullVolume(t *testing.T) {
	for _, deployment := range []testcluster.Deployment{testcluster.Members(1), testcluster.Discover(1)} {
		synctest.Test(t, func(t *testing.T) {
			c := testcluster.New(t, deployment)
			n, log := c.Nodes[0], new(testenv.Lines)
			volume := lab.NewVolume(n.Options.Dir, 16_000_000)
			probe.Overrides(&n.Options).Platform.Disk = volume
			n.Options.Logger = log.Logger()
			warns := func() bool { return strings.Contains(n.Warnings(), "free space") }
			c.Up().Settle()
			require.False(t, warns())

			volume.Resize(4_500_000)
			testenv.Eventually(t, "the node warns", warns)
			require.Contains(t, n.Warnings(), n.Options.Dir)
			require.Regexp(t, `has only 4\.\d MB of free space.* by 12 MB or more`, n.Warnings())
			c.Settle().Settle()
			require.Equal(t, 1, log.Count("WARN", "short of space", n.Options.Dir, "enlarge the volume"))
			n.RequireLocks(testenv.Patience)

			volume.Resize(4_500_000 + 12_000_000)
			testenv.Eventually(t, "the warning ends", func() bool { return !warns() })
		})
	}
}
