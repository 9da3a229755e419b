package nettest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

// A replica that promoted itself would be retired, and come back under another ID.
func TestNonVoterServesRemoteClientsAndResumesWithoutAVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ctx := newDeployment(t, newNetwork()).up(2), within(t, time.Minute)
		voter := d.voters()[0]
		nonVoter := d.except(voter)[0]
		before, err := voter.Admin().Members(ctx)
		require.NoError(t, err)
		for _, in := range []*instance{nonVoter, voter} {
			d.crash(in)
			in.start()
			time.Sleep(5 * time.Second)
			require.NoError(t, d.checkHealthy())
			after, err := voter.Admin().Members(ctx)
			require.NoError(t, err)
			require.Equal(t, before, after)
		}

		client, err := nonVoter.connect(quorumlock.Options{})
		require.NoError(t, err)
		requireHeld := (&instance{Node: client, d: d, name: "remote"}).holdBoth()
		time.Sleep(12 * time.Second) // longer than any lease
		requireHeld()
		require.Zero(t, slotsOwnedBy(nonVoter))
		require.Empty(t, nonVoter.Status().Warnings)
	})
}
