package nettest

import (
	"crypto/sha256"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/simtest"
)

// A client and a hosted session each need an entry in every group, which must not take a round trip apiece.
func TestCallersOfManyGroupsOnLongPaths(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 3)
		c.each(func(r *replica) { r.options.Groups = 24 })
		_, followers := c.up().roles()
		c.each(func(r *replica) { r.host.SetRoundTrip(election / 5) })
		r := followers[0]

		hosting := link.HostSessions(r.Node, &link.Caller{MaxClients: 1})
		_, _, err := hosting.Open(r.within(2*election), "worker", 10*time.Second)
		require.NoError(t, err)

		links := simtest.NewLinks(map[uint64]*quorumlock.Node{1: r.Node})
		links.Way.Reach(1)
		defer links.Served.Wait()
		secret := sha256.Sum256([]byte("worker"))
		identity := &link.Identity{Secret: secret[:], Remember: func([]byte) error { return nil }}
		client, err := simtest.ConnectClient(r.within(4*election), quorumlock.Options{}, link.Route{Dial: links.Dial, Identity: identity})
		require.NoError(t, err)
		require.NoError(t, client.Close())
	})
}
