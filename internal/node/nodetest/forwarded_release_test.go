package node_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A second copy would report ErrNotHeld after a success.
func TestForwardedReleaseIsSentOnce(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Discover(quorumlock.MaxVoters+1)).Up()
		testenv.Eventually(t, "all votes are given", func() bool { return len(c.Voters()) == quorumlock.MaxVoters })
		voters := c.Voters()
		in, claim := c.Except(voters...)[0], link.Claim{Name: "name", Number: 1}
		ctx, service := testenv.Within(t, time.Minute), door.Core(in.Node).LockService(&link.Caller{MaxClients: 10})
		id, _, err := service.OpenNumbered(ctx, "", 0)
		require.NoError(t, err)
		grant, err := service.AcquireClaim(ctx, id, claim, 0, with())
		require.NoError(t, err)

		serving := voters[slices.IndexFunc(voters, func(n *testcluster.Node) bool { return n.Stats().Hosted == 1 })]
		defer c.Net.Cut(serving.Host, in.Host)() // only the response is lost
		released := make(chan error, 1)
		go func() { released <- service.ReleaseClaim(ctx, id, claim, grant.Token) }()
		serving.Hold(claim.Name)
		require.Empty(t, released)
		err = <-released
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.ErrorContains(t, err, serving.Address+"), and may or may not have taken effect")
	})
}
