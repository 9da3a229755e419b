package metrics_test

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/metrics"
)

func TestDeprecatedMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := open(t)
		r := gather(t, metrics.New(n, metrics.WithNames()))
		_, err := n.Acquire(t.Context(), "a")
		require.NoError(t, err)
		var waiter sync.WaitGroup
		t.Cleanup(waiter.Wait)
		waiter.Go(func() { _, _ = n.Acquire(t.Context(), "a") }) // waits until the test ends
		testenv.Eventually(t, "the second acquire waits", func() bool { return n.Status().Groups[0].Waiting == 1 })
		require.NoError(t, testutil.GatherAndCompare(r, strings.NewReader(`
# HELP quorumlock_busiest_calls Acquires of the most requested lock names in this process; older calls count for less.
# TYPE quorumlock_busiest_calls gauge
quorumlock_busiest_calls{name="a"} 2
# HELP quorumlock_claims Deprecated: use quorumlock_holds + quorumlock_waits.
# TYPE quorumlock_claims gauge
quorumlock_claims 2
# HELP quorumlock_members Deprecated: use quorumlock_voters.
# TYPE quorumlock_members gauge
quorumlock_members 1
`), "quorumlock_busiest_calls", "quorumlock_claims", "quorumlock_members"))
	})
}
