package discovery_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A replica that promoted itself would be retired, and come back under another ID.
func TestNonVoterServesRemoteClientsAndResumesWithoutAVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ctx := testcluster.New(t, testcluster.Discover(2)).Up(), testenv.Within(t, time.Minute)
		voter := d.Voters()[0]
		nonVoter := d.Except(voter)[0]
		before, err := voter.Admin().Members(ctx)
		require.NoError(t, err)
		for _, in := range []*testcluster.Node{nonVoter, voter} {
			d.Crash(in)
			in.Start()
			time.Sleep(5 * time.Second)
			require.NoError(t, d.CheckHealthy())
			after, err := voter.Admin().Members(ctx)
			require.NoError(t, err)
			require.Equal(t, before, after)
		}

		client, err := connect(nonVoter, quorumlock.Options{})
		require.NoError(t, err)
		requireHeld := holdBoth((&testcluster.Node{Node: client, Cluster: d, Name: "remote"}))
		time.Sleep(12 * time.Second) // longer than any lease
		requireHeld()
		require.Zero(t, slotsOwnedBy(nonVoter))
		require.Empty(t, nonVoter.Status().Warnings)
	})
}
