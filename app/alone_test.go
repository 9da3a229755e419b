package app_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestClusterOfOneWarnsAtEachStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := alone("127.0.0.1:7000", t.TempDir())
		o.ElectionTimeout = quorumlock.Dev().ElectionTimeout
		listed := quorumlock.Options{Address: o.Address, Peers: []string{o.Address}, Dir: o.Dir, ElectionTimeout: o.ElectionTimeout}
		for _, o := range []quorumlock.Options{o, listed, quorumlock.Dev()} {
			var log testenv.Lines
			o.Logger = log.Logger()
			node := openInBubble(t, o)
			testenv.Eventually(t, "it warns", func() bool { return log.Has("cluster of one") })
			require.NoError(t, node.Close())
			require.Equal(t, 1, log.Count("WARN", "cluster of one", o.Address), log.String())
		}
	})
}

func TestLargerClusterDoesNotWarnOfOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log testenv.Lines
		c := testcluster.Locktest(t, locktest.Config{Replicas: 3, Options: func(o *quorumlock.Options) {
			o.Logger = slog.New(slog.NewTextHandler(&log, nil))
		}})
		for id := uint64(1); id <= 3; id++ {
			require.NoError(t, c.Node(id).Close()) // which waits for the log
		}
		require.True(t, log.Has("ready"))
		require.False(t, log.Has("cluster of one"), log.String())
	})
}

func TestOpenDoesNotRepeatTheWarningOfFromEnv(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logged := captureLog(t)
		o, err := fromEnv(vars{"DEV": "1", "ADDRESS": ""})
		require.NoError(t, err)
		o.Logger = slog.Default()
		node := openInBubble(t, o)
		require.NoError(t, node.Ready(t.Context()))
		synctest.Wait()
		require.NoError(t, node.Close())
		require.Equal(t, 1, strings.Count(logged.String(), "cluster of one"), logged)
		for line := range strings.Lines(logged.String()) {
			require.Equal(t, 1, strings.Count(line, "logged_by=quorumlock"), line)
		}
	})
}
