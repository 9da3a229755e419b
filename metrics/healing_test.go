package metrics_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/metrics"
)

func memberChanges(each int) *strings.Reader {
	return strings.NewReader(fmt.Sprintf(`
# HELP quorumlock_member_changes_total Membership changes that this replica has seen, by kind: added, removed or has_vote (promoted to voter). Only counted with Options.Peers or Options.Discover.
# TYPE quorumlock_member_changes_total counter
quorumlock_member_changes_total{step="added"} %[1]d
quorumlock_member_changes_total{step="has_vote"} %[1]d
quorumlock_member_changes_total{step="removed"} %[1]d
`, each))
}

// A collector that was made before the node had an id counts a healing.
func TestHealingIsCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5))
		c.Nodes[0].Start()
		r := gather(t, metrics.New(c.Nodes[0].Node))
		require.Zero(t, c.Nodes[0].Status().ReplicaID)
		require.NoError(t, testutil.GatherAndCompare(r, memberChanges(0), "quorumlock_member_changes_total"))
		require.NoError(t, testutil.GatherAndCompare(r, strings.NewReader(`
# HELP quorumlock_is_leader 1 if this replica considers itself the leader.
# TYPE quorumlock_is_leader gauge
quorumlock_is_leader 0
`), "quorumlock_is_leader"), "its id and the leader's are both 0")

		c.Up().AwaitHealed()
		c.Nodes[4].Wipe()
		c.Up().AwaitHealed()
		testenv.Eventually(t, "each step is counted once", func() bool {
			return testutil.GatherAndCompare(r, memberChanges(1), "quorumlock_member_changes_total") == nil
		})
	})
}
