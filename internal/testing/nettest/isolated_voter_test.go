package nettest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

func TestIsolatedOnlyVoterStopsServingOpenRemoteLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(2)
		time.Sleep(30 * time.Second) // no cache explains a list that lacks the voter
		cut := d.voters()[0]
		client, err := cut.connect(quorumlock.Options{})
		require.NoError(t, err)
		remote, other := &instance{Node: client, d: d}, d.except(cut)[0]
		holds := []*quorumlock.Hold{remote.hold("name"), remote.hold(quorumlock.FastPrefix + "name")}

		d.partition(cut)
		d.listOnly(other)
		for _, hold := range holds {
			other.hold(hold.Name())
			require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
		}
	})
}
