package dbtest

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing/sqlfence"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A countingConn counts round trips. One ends when data arrives after the client has sent some.
type countingConn struct {
	net.Conn
	roundTrips *atomic.Int64
	hasSent    atomic.Bool
}

func (c *countingConn) Write(p []byte) (int, error) {
	c.hasSent.Store(true)
	return c.Conn.Write(p)
}

func (c *countingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 && c.hasSent.Swap(false) {
		c.roundTrips.Add(1)
	}
	return n, err
}

func TestRoundTripsOfAFencedWrite(t *testing.T) {
	d := openPostgres(t, pgx.QueryExecModeCacheStatement)
	ctx, f := t.Context(), d.fence
	var roundTrips atomic.Int64
	counted := func(mode pgx.QueryExecMode) pgxClient {
		return d.viaPgx(t, func(config *pgx.ConnConfig) {
			config.DefaultQueryExecMode = mode
			config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, address)
				return &countingConn{Conn: conn, roundTrips: &roundTrips}, err
			}
		})
	}
	count := func(write func() error) int64 {
		must(t, write()) // connects, and prepares statements
		roundTrips.Store(0)
		must(t, write())
		return roundTrips.Load()
	}
	for _, mode := range execModes {
		want := int64(4) // BEGIN, AdmitPgx, the write and COMMIT
		if mode == pgx.QueryExecModeDescribeExec {
			want++ // in this mode, the application's own write takes two
		}
		c := counted(mode)
		require.Equal(t, want, count(func() error { return c.fencedPgx(ctx, f, "a", 1) }), "%v", mode)
	}

	wrapped := *d
	wrapped.DB = stdlib.OpenDBFromPool(counted(pgx.QueryExecModeCacheStatement).pool)
	defer wrapped.Close()
	require.EqualValues(t, 6, count(func() error { return wrapped.fenced(ctx, f, 1, nil) }), "database/sql")
}

func TestPgxTimeoutsEndWithTheTransaction(t *testing.T) {
	c := openPostgres(t, pgx.QueryExecModeCacheStatement).viaPgx(t, nil)
	ctx := t.Context()
	conn, err := c.pool.Acquire(ctx)
	must(t, err)
	defer conn.Release()
	timeout := func() (value string) {
		must(t, conn.QueryRow(ctx, "SHOW idle_in_transaction_session_timeout").Scan(&value))
		return value
	}
	before := timeout()
	for want, f := range map[string]*sqlfence.Fence{"45s": c.fence, "20s": c.bounded(t, 20*time.Second), "1h": c.bounded(t, time.Hour)} {
		must(t, pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			must(t, sqlfence.AdmitPgx(ctx, f, tx, "a", 1))
			require.Equal(t, want, timeout())
			return nil
		}))
		require.Equal(t, before, timeout())
	}
}

// The successor waits for more than half of its own timeout, and so has to retry.
func TestPgxSuccessorOfASilentHolderWrites(t *testing.T) {
	testenv.SkipRealTime(t)
	t.Parallel()
	c := openPostgres(t, pgx.QueryExecModeCacheStatement).viaPgx(t, nil)
	ctx := testenv.Within(t, 30*time.Second)
	silent, successor := c.beginPgx(t, pgx.ReadCommitted), c.beginPgx(t, pgx.ReadCommitted)
	must(t, sqlfence.AdmitPgx(ctx, c.bounded(t, 2*idle), silent, "a", 1))
	must(t, sqlfence.AdmitPgx(ctx, c.bounded(t, idle), successor, "a", 2))
	var timeout string
	must(t, successor.QueryRow(ctx, "SHOW idle_in_transaction_session_timeout").Scan(&timeout))
	require.Equal(t, idle.String(), timeout, "the retry keeps the timeout")
	must(t, c.writePgx(ctx, successor, 0, 2))
	must(t, successor.Commit(ctx))
	require.Error(t, silent.Commit(ctx))
	require.Equal(t, []entry{{0, 2}}, c.entries(t))
	refused(t, c.admit(t, "a", 1), "a", 1, 2)
}
