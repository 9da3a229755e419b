//go:build unix

package poolertest

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/sqlfence"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func (p *pooler) pgxPool(t *testing.T, mode string) *pgxpool.Pool {
	pool, err := pgxpool.New(t.Context(), "postgres://test@"+p.address+"/postgres?sslmode=disable&default_query_exec_mode="+mode)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

func pgxFence(t *testing.T, pool *pgxpool.Pool, opts ...sqlfence.Option) *sqlfence.Fence {
	fence, err := sqlfence.New(sqlfence.PostgreSQL, append(opts, sqlfence.Table("pgx_fencing"))...)
	require.NoError(t, err)
	require.NoError(t, sqlfence.CreateTablePgx(t.Context(), fence, pool))
	return fence
}

// Each transaction runs in another session, so a prepared statement would be missing there.
func testPgx(t *testing.T, p *pooler) {
	ctx := t.Context()
	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"} {
		pool := p.pgxPool(t, mode)
		fence := pgxFence(t, pool)
		admit := func(token fencing.Token) error {
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return sqlfence.AdmitPgx(ctx, fence, tx, mode, token) })
		}
		require.NoError(t, admit(34), mode)
		require.NoError(t, admit(34), mode)
		want := &fencing.StaleError{Resource: mode, Presented: 33, Admitted: 34}
		require.Equal(t, want, admit(33))
		require.Equal(t, want, fence.Guard(p.pooled).Admit(ctx, mode, 33))
	}
}

func testPgxIdleTimeout(t *testing.T, p *pooler) {
	testenv.SkipRealTime(t)
	ctx, pool := testenv.Within(t, 30*time.Second), p.pgxPool(t, "exec")
	admit := func(timeout time.Duration, token fencing.Token) pgx.Tx {
		fence := pgxFence(t, pool, sqlfence.IdleTimeout(timeout))
		tx, err := pool.Begin(ctx)
		require.NoError(t, err)
		t.Cleanup(func() { _ = tx.Rollback(ctx) })
		require.NoError(t, sqlfence.AdmitPgx(ctx, fence, tx, "a", token))
		return tx
	}
	silent := admit(3*time.Second, 1)
	successor := admit(4*time.Second, 2) // it waits for more than half of that, and so has to retry
	const query = `SELECT pg_backend_pid(), count(*) FROM pg_settings WHERE source = 'session' AND name ~ '^(tcp|idle)_'`
	var fencedSession, session, settings int
	require.NoError(t, successor.QueryRow(ctx, query).Scan(&fencedSession, &settings))
	require.NotZero(t, settings)
	require.NoError(t, successor.Commit(ctx))
	require.Error(t, silent.Commit(ctx))

	for session != fencedSession {
		require.NoError(t, pool.QueryRow(ctx, query).Scan(&session, &settings))
		require.Zero(t, settings, "a setting reached another client")
	}
}
