package dbtest

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/sqlfence"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

var (
	execModes = []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
		pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
	}
	pgxLevels = []pgx.TxIsoLevel{pgx.ReadUncommitted, pgx.ReadCommitted, pgx.RepeatableRead, pgx.Serializable}
)

// A pgxClient uses a database through pgx's own API.
type pgxClient struct {
	*database
	pool *pgxpool.Pool
}

// viaPgx returns a client with a pool of its own. configure may be nil.
func (d *database) viaPgx(t testing.TB, configure func(*pgx.ConnConfig)) pgxClient {
	config, err := pgxpool.ParseConfig(cmp.Or(os.Getenv("QUORUMLOCK_TEST_POSTGRES"), localPostgres))
	must(t, err)
	config.MaxConns = 20
	config.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false } // a ping would count as a round trip
	if configure != nil {
		configure(config.ConnConfig)
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	must(t, err)
	t.Cleanup(pool.Close)
	return pgxClient{d, pool}
}

// onPgx runs a test on PostgreSQL.
func onPgx(t *testing.T, test func(*testing.T, pgxClient)) {
	test(t, openPostgres(t, pgx.QueryExecModeCacheStatement).viaPgx(t, nil))
}

func (c pgxClient) beginPgx(t *testing.T, level pgx.TxIsoLevel) pgx.Tx {
	tx, err := c.pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: level})
	must(t, err)
	t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	return tx
}

func (c pgxClient) writePgx(ctx context.Context, tx pgx.Tx, resource int, token fencing.Token) error {
	_, err := tx.Exec(ctx, "INSERT INTO "+c.ledger+" (resource, token) VALUES ($1, $2)", resource, int64(token))
	return err
}

// fencedPgx admits the token, and writes it to the ledger, in a transaction of its own.
func (c pgxClient) fencedPgx(ctx context.Context, f *sqlfence.Fence, resource string, token fencing.Token) error {
	return pgx.BeginFunc(ctx, c.pool, func(tx pgx.Tx) error {
		if err := sqlfence.AdmitPgx(ctx, f, tx, resource, token); err != nil {
			return err
		}
		return c.writePgx(ctx, tx, 0, token)
	})
}

// awaitWaiter returns when a statement on the fence's table waits for a lock in PostgreSQL.
func (d *database) awaitWaiter(t *testing.T) {
	testenv.Eventually(t, "a statement waits for the row", func() (waits bool) {
		const query = `SELECT EXISTS (SELECT FROM pg_locks AS used JOIN pg_locks AS wanted USING (pid)
			WHERE used.relation = to_regclass($1) AND NOT wanted.granted)`
		must(t, d.QueryRowContext(t.Context(), query, d.quote(d.table)).Scan(&waits))
		return waits
	})
}

func TestPgxSharesAResourceWithDatabaseSQL(t *testing.T) {
	onPgx(t, func(t *testing.T, c pgxClient) {
		for _, mode := range execModes {
			t.Run(mode.String(), func(t *testing.T) {
				c := c.viaPgx(t, func(config *pgx.ConnConfig) { config.DefaultQueryExecMode = mode })
				ctx, name := t.Context(), mode.String()
				must(t, c.fencedPgx(ctx, c.fence, name, 33))
				must(t, c.fencedPgx(ctx, c.fence, name, 33))
				refused(t, c.fencedPgx(ctx, c.fence, name, 32), name, 32, 33)
				refused(t, c.admit(t, name, 32), name, 32, 33)
				must(t, c.admit(t, name, 34))
				refused(t, c.fencedPgx(ctx, c.fence, name, 33), name, 33, 34)
				must(t, c.fencedPgx(ctx, c.fence, name, sqlfence.MaxToken))
				refused(t, c.fencedPgx(ctx, c.fence, name, sqlfence.MaxToken-1), name, sqlfence.MaxToken-1, sqlfence.MaxToken)
			})
		}
		require.Len(t, c.entries(t), 3*len(execModes))
	})
}

func TestPgxResourceNamesAreBytes(t *testing.T) {
	onPgx(t, func(t *testing.T, c pgxClient) {
		for i, name := range []string{
			"a", "A", "a ", "a\x00", "\xff", "o'brien; --", `\x61`, "$1", "%s", "61", strings.Repeat("é", fencing.MaxResourceLen/2),
			"sqlfence: retrying after a long lock wait", "sqlfence: stale token, the table has 7",
		} {
			token := fencing.Token(100 - i) // it would be stale if the name shared a row with an earlier one
			must(t, c.fencedPgx(t.Context(), c.fence, name, token))
			refused(t, c.admit(t, name, 1), name, 1, token)
			refused(t, c.fencedPgx(t.Context(), c.fence, name, 1), name, 1, token)
		}
	})
}

// The old holder's transaction and snapshot are older than the new holder's commit, for which it also has to wait.
func TestPgxHolderThatWasOvertakenCannotWrite(t *testing.T) {
	onPgx(t, func(t *testing.T, c pgxClient) {
		ctx := t.Context()
		for _, level := range pgxLevels {
			for _, hasRow := range []bool{false, true} {
				name := fmt.Sprint(level, hasRow)
				if hasRow {
					must(t, c.admit(t, name, 33))
				}
				old, successor := c.beginPgx(t, level), c.begin(t, sql.LevelDefault)
				must(t, c.fence.Admit(ctx, successor, name, 34))
				verdict := make(chan error, 1)
				go func() { verdict <- sqlfence.AdmitPgx(ctx, c.fence, old, name, 33) }()
				c.awaitWaiter(t)
				must(t, successor.Commit())
				if err := <-verdict; level == pgx.RepeatableRead || level == pgx.Serializable {
					require.True(t, isConflict(err), "%s: %v", name, err)
					require.NotErrorIs(t, err, fencing.ErrStale)
				} else {
					refused(t, err, name, 33, 34)
				}
				require.Error(t, c.writePgx(ctx, old, 0, 33), "a caller that ignores the error still cannot write")
				require.ErrorIs(t, old.Commit(ctx), pgx.ErrTxCommitRollback)
			}
		}
		require.Empty(t, c.entries(t))
	})
}

func TestPgxHoldsTheRowUntilTheOuterTransactionEnds(t *testing.T) {
	onPgx(t, func(t *testing.T, c pgxClient) {
		ctx := t.Context()
		must(t, c.admit(t, "a", 33))
		outer := c.beginPgx(t, pgx.ReadCommitted)
		must(t, pgx.BeginFunc(ctx, outer, func(nested pgx.Tx) error { return sqlfence.AdmitPgx(ctx, c.fence, nested, "a", 33) }))
		successor := make(chan error, 1)
		go func() { successor <- c.fenced(ctx, c.fence, 34, nil) }()
		c.awaitWaiter(t)
		must(t, c.writePgx(ctx, outer, 0, 33))
		must(t, outer.Commit(ctx))
		must(t, <-successor)
		require.Equal(t, []entry{{0, 33}, {0, 34}}, c.entries(t))
	})
}

func TestPgxNestedRollbackUndoesOnlyItsOwnAdmission(t *testing.T) {
	onPgx(t, func(t *testing.T, c pgxClient) {
		ctx, failed := t.Context(), errors.New("failed")
		must(t, c.admit(t, "taken", 34))
		outer := c.beginPgx(t, pgx.ReadCommitted)
		must(t, sqlfence.AdmitPgx(ctx, c.fence, outer, "kept", 33))
		err := pgx.BeginFunc(ctx, outer, func(nested pgx.Tx) error { return sqlfence.AdmitPgx(ctx, c.fence, nested, "taken", 33) })
		refused(t, err, "taken", 33, 34)
		err = pgx.BeginFunc(ctx, outer, func(nested pgx.Tx) error {
			return cmp.Or(sqlfence.AdmitPgx(ctx, c.fence, nested, "undone", 33), failed)
		})
		require.Equal(t, failed, err)
		must(t, outer.Commit(ctx))
		refused(t, c.admit(t, "kept", 1), "kept", 1, 33)
		must(t, c.admit(t, "undone", 1))
	})
}

func TestPgxSerializableTransactionsOfDifferentResourcesCommit(t *testing.T) {
	onPgx(t, func(t *testing.T, c pgxClient) {
		ctx := t.Context()
		for range 2 { // without rows, and with them
			first, second := c.beginPgx(t, pgx.Serializable), c.beginPgx(t, pgx.Serializable)
			must(t, sqlfence.AdmitPgx(ctx, c.fence, first, "a", 1))
			must(t, sqlfence.AdmitPgx(ctx, c.fence, second, "b", 1))
			must(t, sqlfence.AdmitPgx(ctx, c.fence, first, "c", 1))
			must(t, first.Commit(ctx))
			must(t, second.Commit(ctx))
		}
	})
}

func TestPgxPoolsAndConnectionsDoNotCompile(t *testing.T) {
	parameter := reflect.TypeOf(sqlfence.AdmitPgx[pgconn.CommandTag]).In(2)
	require.True(t, reflect.TypeFor[pgx.Tx]().AssignableTo(parameter))
	require.True(t, reflect.TypeFor[*pgxpool.Tx]().AssignableTo(parameter))
	require.False(t, reflect.TypeFor[*pgxpool.Pool]().AssignableTo(parameter))
	require.False(t, reflect.TypeFor[*pgxpool.Conn]().AssignableTo(parameter))
	require.False(t, reflect.TypeFor[*pgx.Conn]().AssignableTo(parameter))
}

// autocommit looks like a transaction, as an application's wrapper of "a pool or a transaction" may.
type autocommit struct{ *pgxpool.Pool }

func (autocommit) Commit(context.Context) error   { return nil }
func (autocommit) Rollback(context.Context) error { return nil }

func TestPgxRefusesWhatIsNoOpenTransaction(t *testing.T) {
	onPgx(t, func(t *testing.T, c pgxClient) {
		ctx := t.Context()
		require.ErrorContains(t, sqlfence.AdmitPgx(ctx, c.fence, autocommit{c.pool}, "a", 34), "transaction blocks")
		ended := c.beginPgx(t, pgx.ReadCommitted)
		must(t, ended.Commit(ctx))
		require.ErrorIs(t, sqlfence.AdmitPgx(ctx, c.fence, ended, "a", 34), pgx.ErrTxClosed)
		must(t, c.admit(t, "a", 1))
	})
}

// quotingTx adds the query to each error, as some tracing wrappers do.
type quotingTx struct{ pgx.Tx }

func (q quotingTx) Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error) {
	tag, err := q.Tx.Exec(ctx, query, args...)
	if err != nil {
		err = fmt.Errorf("%s: %w", query, err)
	}
	return tag, err
}

func TestPgxWithoutVerdict(t *testing.T) {
	onPgx(t, func(t *testing.T, c pgxClient) {
		admit := func() error {
			return pgx.BeginFunc(t.Context(), c.pool, func(tx pgx.Tx) error {
				return sqlfence.AdmitPgx(t.Context(), c.fence, quotingTx{tx}, "a", 1)
			})
		}
		// The function lives in the session's temporary schema, and so needs no cleanup.
		c.exec(t, `CREATE FUNCTION pg_temp.skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
			CREATE TRIGGER skip BEFORE INSERT ON `+c.quote(c.table)+` FOR EACH ROW EXECUTE FUNCTION pg_temp.skip()`)
		err := admit()
		require.ErrorContains(t, err, "sqlfence: the table has not stored the token")
		require.NotErrorIs(t, err, fencing.ErrStale)

		c.drop(t, c.table)
		err = admit()
		require.ErrorContains(t, err, "the database has no table")
		require.NotErrorIs(t, err, fencing.ErrStale)
	})
}

func TestPgxRefusesBadInput(t *testing.T) {
	c := openPostgres(t, pgx.QueryExecModeCacheStatement).viaPgx(t, nil)
	ctx, tx := t.Context(), c.beginPgx(t, pgx.ReadCommitted)
	forMySQL, err := sqlfence.New(sqlfence.MySQL)
	must(t, err)
	require.ErrorIs(t, sqlfence.AdmitPgx(ctx, c.fence, tx, "a", 0), fencing.ErrToken)
	require.ErrorIs(t, sqlfence.AdmitPgx(ctx, c.fence, tx, "a", sqlfence.MaxToken+1), fencing.ErrToken)
	require.ErrorIs(t, sqlfence.AdmitPgx(ctx, c.fence, tx, "", 1), fencing.ErrResource)
	require.ErrorContains(t, sqlfence.AdmitPgx(ctx, c.fence, pgx.Tx(nil), "a", 1), "nil transaction")
	require.ErrorContains(t, sqlfence.AdmitPgx(ctx, nil, tx, "a", 1), "nil fence")
	require.ErrorContains(t, sqlfence.AdmitPgx(ctx, forMySQL, tx, "a", 1), "is MySQL, but must be PostgreSQL")
	require.ErrorContains(t, sqlfence.CreateTablePgx(ctx, forMySQL, c.pool), "is MySQL, but must be PostgreSQL")
	require.NoError(t, tx.Commit(ctx), "nothing has reached the database")
}

func TestPgxCreateTable(t *testing.T) {
	c := openPostgres(t, pgx.QueryExecModeCacheStatement).viaPgx(t, nil)
	ctx := t.Context()
	c.drop(t, c.table)
	winner := c.beginPgx(t, pgx.ReadCommitted)
	must(t, sqlfence.CreateTablePgx(ctx, c.fence, winner))
	must(t, sqlfence.AdmitPgx(ctx, c.fence, winner, "a", 34))
	var loser errgroup.Group
	loser.Go(func() error { return sqlfence.CreateTablePgx(ctx, c.fence, c.pool) })
	testenv.Eventually(t, "the second caller has found the table missing", func() (waits bool) {
		const query = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE $1 = ANY (pg_blocking_pids(pid)))"
		must(t, c.pool.QueryRow(ctx, query, winner.Conn().PgConn().PID()).Scan(&waits))
		return waits
	})
	must(t, winner.Commit(ctx))
	must(t, loser.Wait())
	refused(t, c.admit(t, "a", 33), "a", 33, 34)

	misplaced, err := sqlfence.New(sqlfence.PostgreSQL, sqlfence.Table("no_such_schema.fencing"))
	must(t, err)
	require.ErrorContains(t, sqlfence.CreateTablePgx(ctx, misplaced, c.pool), "3F000")
}
