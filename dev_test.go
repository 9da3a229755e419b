package quorumlock_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The clock of a synctest bubble shows the year 2000, so this test needs the real one.
func TestDevTokensGrowButStayBelowProduction(t *testing.T) {
	testenv.SkipRealTime(t)
	t.Parallel()
	ctx := testenv.Within(t, time.Minute)
	oldProduction := fencing.Token(time.Now().AddDate(-29, 0, 0).UnixMicro())
	var last fencing.Token
	check := func(node *quorumlock.Node) {
		t.Helper()
		hold, err := node.Acquire(ctx, "invoice/4711")
		require.NoError(t, err)
		require.NoError(t, hold.Release(ctx))
		require.Greater(t, hold.Token(), last)
		require.Less(t, hold.Token(), oldProduction)
		last = hold.Token()
	}
	var backup bytes.Buffer
	for run := range 3 {
		opts := quorumlock.Dev()
		opts.SessionTTL = time.Second // a restore waits that long
		if run == 2 {
			opts.Restore = filepath.Join(t.TempDir(), "backup")
			require.NoError(t, os.WriteFile(opts.Restore, backup.Bytes(), 0o600))
		}
		node, err := quorumlock.Open(opts)
		require.NoError(t, err)
		t.Cleanup(func() { _ = node.Close() })
		check(node)
		if run == 0 {
			_, err := node.Admin().RaiseTokens(ctx, quorumlock.Audit{By: "developer", Reason: "test"})
			require.NoError(t, err)
			check(node)
			require.NoError(t, node.Admin().Backup(ctx, &backup))
		}
		require.NoError(t, node.Close())
	}
}
