package nettest

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestReadyIsLoggedOnceForAllGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, log := newCluster(t, newNetwork(), "production", 3), &testenv.Lines{}
		c.each(func(r *replica) { r.options.Groups = 4 })
		c.replicas[0].options.Logger = slog.New(slog.NewTextHandler(log, nil))
		c.up()
		synctest.Wait()
		require.Equal(t, 1, log.Count("msg=ready"), log)
	})
}

// The leader finds a session overdue at each check until its expiry is committed.
func TestExpiryIsLoggedOnceWhileCommitsAreSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, log := newProxiedCluster(t), &testenv.Lines{}
		c.each(func(r *replica) { r.options.Logger = slog.New(slog.NewTextHandler(log, nil)) })
		leader, followers := c.up().roles()
		followers[0].hold("name")
		leader.slowDown(3 * election / 2)
		time.Sleep(10 * election)
		followers[0].host.Crash()
		leader.hold("name")
		synctest.Wait()
		require.Equal(t, 1, log.Count("session lease expired"), log)
	})
}
