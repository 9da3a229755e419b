//go:build unix

package poolertest

import (
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/sqlfence"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func testIdleTimeout(t *testing.T, p *pooler) {
	testenv.SkipRealTime(t)
	ctx := testenv.Within(t, 30*time.Second)
	admit := func(timeout time.Duration, resource string, token fencing.Token) *sql.Tx {
		fence, err := sqlfence.New(sqlfence.PostgreSQL, sqlfence.IdleTimeout(timeout))
		require.NoError(t, err)
		require.NoError(t, fence.CreateTable(ctx, p.pooled))
		tx, err := p.pooled.BeginTx(ctx, nil)
		require.NoError(t, err)
		require.NoError(t, fence.Admit(ctx, tx, resource, token))
		return tx
	}
	silent := admit(2*time.Second, "a", 1)
	successor := admit(time.Minute, "a", 2)
	const query = `SELECT pg_backend_pid(), count(*) FROM pg_settings WHERE source = 'session' AND name ~ '^(tcp|idle)_'`
	var fencedSession, session, settings int
	require.NoError(t, successor.QueryRowContext(ctx, query).Scan(&fencedSession, &settings))
	require.NotZero(t, settings)
	require.NoError(t, successor.Commit())
	require.Error(t, silent.Commit())

	other := connect(t, p.address)
	for session != fencedSession {
		require.NoError(t, other.QueryRowContext(ctx, query).Scan(&session, &settings))
		require.Zero(t, settings, "a setting reached another client")
	}
}
