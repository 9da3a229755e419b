package gooselock_test

import (
	"context"
	"database/sql"
	"io/fs"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	gooselock "github.com/quorumlock/quorumlock/adapters/goose"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

const lock = "migrations/billing"

// openNodes opens five replicas. A slow machine costs none of them its locks.
func openNodes(t *testing.T) *locktest.Cluster {
	return testcluster.Locktest(t, locktest.Config{})
}

// provider returns one with a connection of its own to a database, as each process has one.
func provider(t *testing.T, node *quorumlock.Node, file string, opts ...goose.ProviderOption) (*goose.Provider, *sql.DB) {
	t.Helper()
	db, err := sql.Open("sqlite", file+"?_pragma=busy_timeout(60000)")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	files, err := fs.Sub(migrations, "testdata")
	require.NoError(t, err)
	store, err := database.NewStore(goose.DialectSQLite3, goose.DefaultTablename)
	require.NoError(t, err)
	p, err := gooselock.NewProvider(node, lock, store, db, files, opts...)
	require.NoError(t, err)
	return p, db
}

func balance(t *testing.T, db *sql.DB) (balance int) {
	t.Helper()
	require.NoError(t, db.QueryRowContext(t.Context(), "SELECT balance FROM accounts").Scan(&balance))
	return balance
}

// Five replicas start at once, and each migration is run once.
func TestFiveReplicasMigrateOnce(t *testing.T) {
	nodes, file := openNodes(t), filepath.Join(t.TempDir(), "billing.db")
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	var replicas errgroup.Group
	var applied atomic.Int64
	var db *sql.DB
	for i := range 5 {
		var p *goose.Provider
		p, db = provider(t, nodes.Node(uint64(i+1)), file)
		replicas.Go(func() error {
			results, err := p.Up(ctx)
			applied.Add(int64(len(results)))
			return err
		})
	}
	require.NoError(t, replicas.Wait())
	require.EqualValues(t, 2, applied.Load())
	require.Equal(t, 101, balance(t, db))

	p, _ := provider(t, nodes.Node(1), file)
	_, err := p.DownTo(ctx, 1)
	require.NoError(t, err)
	require.Equal(t, 100, balance(t, db))
}

// A replica loses its lock in the middle of a migration, which is rolled back. The next replica runs it.
func TestALostLockRollsBack(t *testing.T) {
	nodes, file := openNodes(t), filepath.Join(t.TempDir(), "billing.db")
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	bonus := func(during func()) goose.ProviderOption {
		return goose.WithGoMigrations(goose.NewGoMigration(3, &goose.GoFunc{RunTx: func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "UPDATE accounts SET balance = balance + 1000")
			during()
			return err
		}}, nil))
	}
	first, db := provider(t, nodes.Node(1), file, bonus(func() { _ = nodes.Crash(1) }))
	_, err := first.Up(ctx)
	require.ErrorIs(t, err, quorumlock.ErrLost)
	require.Equal(t, 101, balance(t, db))

	require.NoError(t, nodes.Restart(1)) // so that nobody has to wait until its lease ends
	second, _ := provider(t, nodes.Node(2), file, bonus(func() {}))
	_, err = second.Up(ctx)
	require.NoError(t, err)
	require.Equal(t, 1101, balance(t, db))
}

// A call whose ctx ends in the wait queue leaves nothing behind.
func TestAnEndedCtx(t *testing.T) {
	nodes, file := openNodes(t), filepath.Join(t.TempDir(), "billing.db")
	hold, err := nodes.Node(2).Acquire(t.Context(), lock)
	require.NoError(t, err)
	p, db := provider(t, nodes.Node(1), file)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	_, err = p.Up(ctx)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.NoError(t, hold.Release(t.Context()))
	_, err = p.Up(t.Context())
	require.NoError(t, err)
	require.Equal(t, 101, balance(t, db))
}
