package discovery_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

func TestIsolatedOnlyVoterStopsServingOpenRemoteLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(2)).Up()
		time.Sleep(30 * time.Second) // no cache explains a list that lacks the voter
		cut := d.Voters()[0]
		client, err := connect(cut, quorumlock.Options{})
		require.NoError(t, err)
		remote, other := &testcluster.Node{Node: client, Cluster: d}, d.Except(cut)[0]
		holds := []*quorumlock.Hold{remote.Hold("name"), remote.Hold(quorumlock.FastPrefix + "name")}

		d.Partition(cut)
		listOnly(d, other)
		for _, hold := range holds {
			other.Hold(hold.Name())
			require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
		}
	})
}
