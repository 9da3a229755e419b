package discovery_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The isolation lets the holder expire, while the waiting call renews its own session.
func TestIsolatedOnlyVoterGrantsNothingToAWaitingCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ctx := testcluster.New(t, testcluster.Discover(2)).Up(), testenv.Within(t, time.Hour)
		time.Sleep(30 * time.Second) // no cache explains a list that lacks the voter
		cut := d.Voters()[0]
		other, service := d.Except(cut)[0], simtest.ServiceCaller(cut.Node, remoteCaller())
		cut.Hold("name")
		id, _, err := service.Open(ctx, "python", 0)
		require.NoError(t, err)

		d.Partition(cut)
		listOnly(d, other)
		sent := time.Now()
		grant, err := service.Acquire(ctx, id, "name", time.Minute, []quorumlock.AcquireOption(nil))
		other.Hold("name")
		require.Negative(t, time.Until(sent.Add(grant.Lease)))
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
	})
}
