package dbtest

import (
	"context"
	"database/sql"
	"os"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/sqlfence"
)

// underBothLocks is the code of docs/MIGRATING.md.
func underBothLocks(ctx context.Context, node *quorumlock.Node, db *sql.DB, fence *sqlfence.Fence, name string, key int, write func(context.Context, *sql.Tx) error) error {
	return node.Do(ctx, name, func(ctx context.Context, token fencing.Token) error {
		return fence.Transact(ctx, db, nil, func(tx *sql.Tx) error {
			if err := fence.Admit(ctx, tx, name, token); err != nil { // first, so that the idle timeout covers both locks
				return err
			}
			if _, err := tx.ExecContext(ctx, "SELECT pg_advisory_xact_lock($1)", key); err != nil { // remove in rollout 3
				return err
			}
			return write(ctx, tx)
		})
	})
}

func TestBothLocksExcludeBothVersions(t *testing.T) {
	d, key := openPostgres(t, pgx.QueryExecModeCacheStatement), os.Getpid()
	node, err := quorumlock.Open(quorumlock.Dev())
	require.NoError(t, err)
	defer node.Close()
	tryEach := func() (granted [2]bool) {
		require.NoError(t, d.QueryRowContext(t.Context(), "SELECT pg_try_advisory_xact_lock($1)", key).Scan(&granted[0]))
		_, err := node.TryAcquire(t.Context(), "invoice")
		granted[1] = err == nil
		return granted
	}
	require.NoError(t, underBothLocks(t.Context(), node, d.DB, d.fence, "invoice", key, func(context.Context, *sql.Tx) error {
		require.Equal(t, [2]bool{false, false}, tryEach())
		return nil
	}))
	require.Equal(t, [2]bool{true, true}, tryEach())
}
