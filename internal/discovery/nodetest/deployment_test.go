package discovery_test

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// holdBoth takes a lock of each tier, and returns a check that both are still held.
func holdBoth(in *testcluster.Node) (requireHeld func()) {
	in.Cluster.T.Helper()
	holds := []*quorumlock.Hold{in.Hold(in.Name), in.Hold(quorumlock.FastPrefix + in.Name)}
	return func() {
		in.Cluster.T.Helper()
		for _, hold := range holds {
			require.NoError(in.Cluster.T, hold.Err())
			require.NoError(in.Cluster.T, hold.Validate(testenv.Within(in.Cluster.T, time.Minute)))
		}
	}
}

// requireWaits checks that for a minute the instance grants nothing, and that its status and errors then contain text.
func requireWaits(in *testcluster.Node, text string) {
	in.Cluster.T.Helper()
	_, err := in.Acquire(testenv.Within(in.Cluster.T, time.Minute), "never")
	require.ErrorIs(in.Cluster.T, err, context.DeadlineExceeded)
	require.False(in.Cluster.T, in.Status().Ready)
	testenv.Await(in.Cluster.T, 5*time.Second, func() error {
		if h := in.Status().Health; !strings.Contains(h.Summary, text) {
			return fmt.Errorf("%s: %v", in.Address, h)
		}
		if _, err := in.Acquire(testenv.Within(in.Cluster.T, time.Millisecond), "never"); !strings.Contains(err.Error(), text) {
			return err
		}
		return nil
	})
}
