package nettest

import (
	"crypto/sha256"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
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

		hosting := link.HostSessions(r.Node, &link.Caller{MaxClients: 1})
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

// The owner of a slot renews the wait of a session without numbers while the call lasts. If the replica that relays the call
// crashes, its link stays open for two seconds, which a short election timeout makes longer than the lapse.
func TestRelayedWaitLapsesWhenTheRelayCrashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const name, timeout = "fast/job", 300 * time.Millisecond
		c := testcluster.New(t, testcluster.Peers(3))
		c.Each(func(r *testcluster.Node) { r.Options.ElectionTimeout = timeout })
		leader, followers := c.Up().Settle().Roles()
		leader.Hold(name)
		owner := simtest.SlotOwner(leader.Node, shard.SlotOf(name))
		relay := followers[slices.IndexFunc(followers, func(r *testcluster.Node) bool { return r.Status().ReplicaID != owner })]
		waiters := func() int {
			info, err := leader.Describe(testenv.Within(t, election), name)
			require.NoError(t, err)
			return len(info.Waiters)
		}

		hosting := link.HostSessions(relay.Node, &link.Caller{MaxClients: 1})
		ctx := testenv.Within(t, time.Hour)
		session, _, err := hosting.Open(ctx, "worker", time.Minute)
		require.NoError(t, err)
		go func() { _, _ = hosting.Acquire(ctx, session, name, time.Hour, []quorumlock.AcquireOption(nil)) }()
		time.Sleep(20 * timeout)
		require.Equal(t, 1, waiters(), "the wait outlasts its lapse while the relay is alive")

		relay.Host.Crash()
		time.Sleep(4*timeout + timeout/2)
		require.Zero(t, waiters())
	})
}
