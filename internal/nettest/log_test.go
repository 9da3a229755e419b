package nettest

import (
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testenv"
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
