package nettest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
)

// The isolation lets the holder expire, while the waiting call renews its own session.
func TestIsolatedOnlyVoterGrantsNothingToAWaitingCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ctx := newDeployment(t, newNetwork()).up(2), within(t, time.Hour)
		time.Sleep(30 * time.Second) // no cache explains a list that lacks the voter
		cut := d.voters()[0]
		other, service := d.except(cut)[0], link.HostSessions(cut.Node, remoteCaller())
		cut.hold("name")
		id, _, err := service.Open(ctx, "python", 0)
		require.NoError(t, err)

		d.partition(cut)
		d.listOnly(other)
		sent := time.Now()
		grant, err := service.Acquire(ctx, id, "name", time.Minute, []quorumlock.AcquireOption(nil))
		other.hold("name")
		require.Negative(t, time.Until(sent.Add(grant.Lease)))
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
	})
}
