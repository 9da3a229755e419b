package nettest

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestReadyIsLoggedOnceForAllGroups(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c, log := testcluster.New(t, testcluster.Peers(3)), &testenv.Lines{}
		c.Each(func(r *testcluster.Node) { r.Options.Groups = 4 })
		c.Nodes[0].Options.Logger = slog.New(slog.NewTextHandler(log, nil))
		c.Up().Settle()
		synctest.Wait()
		require.Equal(t, 1, log.Count("msg=ready"), log)
	})
}

// The leader finds a session overdue at each check until its expiry is committed.
func TestExpiryIsLoggedOnceWhileCommitsAreSlow(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c, log := newProxiedCluster(t), &testenv.Lines{}
		c.Each(func(r *testcluster.Node) { r.Options.Logger = slog.New(slog.NewTextHandler(log, nil)) })
		leader, followers := c.Up().Settle().Roles()
		followers[0].Hold("name")
		slowDown(leader, 3*election/2)
		time.Sleep(10 * election)
		followers[0].Host.Crash()
		leader.Hold("name")
		synctest.Wait()
		require.Equal(t, 1, log.Count("session lease expired"), log)
	})
}
