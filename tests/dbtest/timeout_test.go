package dbtest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/sqlfence"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// idle is the timeout of the tests that wait for it.
const idle = 2 * time.Second

func TestMain(m *testing.M) {
	testenv.WaitInParallel()
	m.Run()
}

// onServers runs a test that waits on both servers, in parallel.
func onServers(t *testing.T, test func(*testing.T, *database)) {
	testenv.SkipRealTime(t)
	t.Parallel()
	t.Run("PostgreSQL", func(t *testing.T) { t.Parallel(); test(t, openPostgres(t, pgx.QueryExecModeCacheStatement)) })
	t.Run("MySQL", func(t *testing.T) { t.Parallel(); test(t, openMySQL(t, func(*mysql.Config) {})) })
}

// bounded returns a fence with IdleTimeout on the table of d.fence.
func (d *database) bounded(t *testing.T, timeout time.Duration) *sqlfence.Fence {
	f, err := sqlfence.New(d.dialect, sqlfence.Table(d.table), sqlfence.IdleTimeout(timeout))
	must(t, err)
	return f
}

// fenced admits the token for "a", writes to the ledger, and calls then before it commits.
func (d *database) fenced(ctx context.Context, f *sqlfence.Fence, token fencing.Token, then func(*sql.Tx) error) error {
	return f.Transact(ctx, d.DB, nil, func(tx *sql.Tx) error {
		if err := f.Admit(ctx, tx, "a", token); err != nil {
			return err
		}
		if err := d.write(ctx, tx, 0, token); err != nil || then == nil {
			return err
		}
		return then(tx)
	})
}

func (d *database) pick(postgres, mysql string) string {
	if d.dialect == sqlfence.MySQL {
		return mysql
	}
	return postgres
}

func (d *database) timeouts(t *testing.T, queryRow func(string, ...any) *sql.Row) (values string) {
	must(t, queryRow(d.pick(
		`SELECT concat_ws(' ', current_setting('idle_in_transaction_session_timeout'), current_setting('tcp_user_timeout'),
			current_setting('tcp_keepalives_idle'), current_setting('tcp_keepalives_interval'))`,
		`SELECT concat_ws(' ', @@wait_timeout, @@net_read_timeout, @@net_write_timeout, @@innodb_lock_wait_timeout)`,
	)).Scan(&values))
	return values
}

func TestTransact(t *testing.T) {
	on(t, func(t *testing.T, d *database) {
		ctx, f, failed := t.Context(), d.bounded(t, 12*time.Hour), errors.New("failed")
		must(t, d.fenced(ctx, f, 2, nil))
		must(t, d.fenced(ctx, f, 2, nil))
		require.Equal(t, failed, d.fenced(ctx, f, 3, func(*sql.Tx) error { return failed }))
		require.Panics(t, func() { _ = d.fenced(ctx, f, 3, func(*sql.Tx) error { panic(failed) }) })
		refused(t, d.fenced(ctx, f, 1, nil), "a", 1, 2)
		refused(t, f.Guard(d.DB).Admit(ctx, "a", 1), "a", 1, 2)
		require.Equal(t, []entry{{0, 2}, {0, 2}}, d.entries(t))
	})
}

func TestSuccessorOfASilentHolderWrites(t *testing.T) {
	onServers(t, func(t *testing.T, d *database) {
		d.exec(t, "/*M! SET idle_transaction_timeout = 600, idle_write_transaction_timeout = 600 */") // override wait_timeout
		ctx := testenv.Within(t, 30*time.Second)
		err := d.fenced(ctx, d.bounded(t, idle), 1, func(*sql.Tx) error {
			must(t, d.fence.CreateTable(ctx, d.DB))
			must(t, d.fenced(ctx, d.bounded(t, time.Minute), 2, nil))
			return nil
		})
		require.ErrorContains(t, err, "sqlfence: commit: ")
		require.NotErrorIs(t, err, fencing.ErrStale)
		t.Log(err)
		require.Equal(t, []entry{{0, 2}}, d.entries(t))
	})
}

// The server has sent all rows, so it cannot tell a slow reader from a silent holder.
func TestReadingBufferedRowsCountsAsSilence(t *testing.T) {
	onServers(t, func(t *testing.T, d *database) {
		ctx := testenv.Within(t, 30*time.Second)
		err := d.fenced(ctx, d.bounded(t, idle), 1, func(tx *sql.Tx) error {
			rows, err := tx.QueryContext(ctx, "SELECT 1 UNION ALL SELECT 2")
			must(t, err)
			defer func() { _ = rows.Close() }()
			require.True(t, rows.Next())
			must(t, d.fenced(ctx, d.bounded(t, time.Minute), 2, nil)) // waits until the server ends the reader's transaction
			require.True(t, rows.Next())
			return rows.Err()
		})
		require.ErrorContains(t, err, "sqlfence: commit: ")
		require.Equal(t, []entry{{0, 2}}, d.entries(t))
	})
}

// Neither a long statement nor a long wait for the row is silence.
func TestBusyHolderAndItsSuccessorCommit(t *testing.T) {
	onServers(t, func(t *testing.T, d *database) {
		f, successor := d.bounded(t, idle), make(chan error, 1)
		must(t, d.fenced(t.Context(), f, 1, func(tx *sql.Tx) error {
			go func() { successor <- d.fenced(t.Context(), f, 2, nil) }()
			_, err := tx.Exec(fmt.Sprintf(d.pick("SELECT pg_sleep(%v)", "DO SLEEP(%v)"), idle.Seconds()+0.5))
			return err
		}))
		must(t, <-successor)
		require.Equal(t, []entry{{0, 1}, {0, 2}}, d.entries(t))
	})
}

func TestTimeoutsEndWithTheTransaction(t *testing.T) {
	onServers(t, func(t *testing.T, d *database) {
		d.SetMaxOpenConns(1)
		f, before := d.bounded(t, 20*time.Second), d.timeouts(t, d.QueryRow)
		for name, end := range map[string]func(cancel func()) error{
			"commit":   func(func()) error { return nil },
			"rollback": func(func()) error { return errors.New("failed") },
			"cancel":   func(cancel func()) error { cancel(); return nil },
		} {
			ctx, cancel := context.WithCancel(t.Context())
			err := d.fenced(ctx, f, 1, func(tx *sql.Tx) error {
				require.Equal(t, d.pick("20s 20000 10 5", "20 20 20 50"), d.timeouts(t, tx.QueryRow))
				return end(cancel)
			})
			cancel()
			require.Equal(t, name == "commit", err == nil, "%s: %v", name, err)
			require.Equal(t, before, d.timeouts(t, d.QueryRow), name)
		}
		must(t, d.fenced(t.Context(), d.fence, 1, func(tx *sql.Tx) error {
			require.Equal(t, d.pick("45s 45000 23 12", "45 30 45 50"), d.timeouts(t, tx.QueryRow), "without the option")
			return nil
		}))
		require.Equal(t, before, d.timeouts(t, d.QueryRow), "without the option")
	})
}

func TestStricterTimeoutsStay(t *testing.T) {
	onServers(t, func(t *testing.T, d *database) {
		d.SetMaxOpenConns(1)
		d.exec(t, d.pick(`SET idle_in_transaction_session_timeout = '1min';
			SET tcp_keepalives_idle = 20; SET tcp_keepalives_interval = 5; SET tcp_keepalives_count = 2`,
			`SET wait_timeout = 60, net_read_timeout = 20, net_write_timeout = 9000, innodb_lock_wait_timeout = 7`))
		before := d.timeouts(t, d.QueryRow)
		must(t, d.fenced(t.Context(), d.bounded(t, time.Hour), 1, func(tx *sql.Tx) error {
			require.Equal(t, d.pick("1min 30000 20 5", "60 20 3600 7"), d.timeouts(t, tx.QueryRow))
			return nil
		}))
		require.Equal(t, before, d.timeouts(t, d.QueryRow))
	})
}

func TestLockWaitTimeoutStays(t *testing.T) {
	onServers(t, func(t *testing.T, d *database) {
		must(t, d.fence.Admit(t.Context(), d.begin(t, sql.LevelDefault), "a", 1))
		ctx := testenv.Within(t, 30*time.Second)
		must(t, d.fence.CreateTable(ctx, d.DB)) // does not wait for the holder
		d.exec(t, d.pick("SET lock_timeout = '2s'", "SET innodb_lock_wait_timeout = 2"))
		require.ErrorContains(t, d.fenced(ctx, d.bounded(t, idle), 2, nil), d.pick("55P03", "1205"))
	})
}

func TestIdleTimeoutNeedsTransactInMySQL(t *testing.T) {
	onMySQL(t, func(t *testing.T, d *database) {
		require.ErrorContains(t, d.bounded(t, idle).Admit(t.Context(), d.begin(t, sql.LevelDefault), "a", 1), "Transact")
		must(t, d.admit(t, "a", 1)) // without the option, any transaction will do
	})
}

func TestIdleTimeoutTakesNoSnapshot(t *testing.T) {
	onMySQL(t, func(t *testing.T, d *database) {
		ctx, f := t.Context(), d.bounded(t, time.Minute)
		must(t, f.Transact(ctx, d.DB, nil, func(tx *sql.Tx) error {
			must(t, f.Admit(ctx, tx, "a", 1))
			must(t, f.Admit(ctx, tx, "b", 1))
			d.pay(t, "c", 7, 1)
			require.Equal(t, 1, d.payments(t, tx, 7))
			d.pay(t, "c", 8, 1)
			require.ErrorIs(t, f.Admit(ctx, tx, "c", 1), sqlfence.ErrOutdatedSnapshot)
			return nil
		}))
	})
}
