package nettest

import (
	"crypto/sha256"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A client and a hosted session each need an entry in every group, which must not take a round trip apiece.
func TestCallersOfManyGroupsOnLongPaths(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(3))
		c.Each(func(r *testcluster.Node) { r.Options.Groups = 24 })
		_, followers := c.Up().Settle().Roles()
		c.Each(func(r *testcluster.Node) { r.Host.SetRoundTrip(election / 5) })
		r := followers[0]

		hosting := simtest.ServiceCaller(r.Node, &link.Caller{MaxClients: 1})
		_, _, err := hosting.Open(testenv.Within(t, 2*election), "worker", 10*time.Second)
		require.NoError(t, err)

		links := simtest.NewLinks(map[uint64]*quorumlock.Node{1: r.Node})
		links.Way.SetReachable(1)
		defer links.Serving.Wait()
		secret := sha256.Sum256([]byte("worker"))
		identity := &link.Identity{Secret: secret[:], Remember: func([]byte) error { return nil }}
		client, err := simtest.ConnectClient(testenv.Within(t, 4*election), quorumlock.Options{}, link.Route{Dial: links.Dial, Identity: identity})
		require.NoError(t, err)
		require.NoError(t, client.Close())
	})
}
