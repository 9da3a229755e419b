package migratelock_test

import (
	"context"
	"database/sql"
	"io"
	"path/filepath"
	"testing"
	"time"

	"github.com/golang-migrate/migrate/v4"
	"github.com/golang-migrate/migrate/v4/database"
	"github.com/golang-migrate/migrate/v4/database/sqlite"
	"github.com/golang-migrate/migrate/v4/source/iofs"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	migratelock "github.com/quorumlock/quorumlock/adapters/migrate"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

const lock = "migrations/billing"

// openNodes opens five replicas. A slow machine costs none of them its locks.
func openNodes(t *testing.T) *locktest.Cluster {
	return testcluster.Locktest(t, locktest.Config{})
}

// open returns a driver of its own for a database, as each process has one.
func open(t *testing.T, file string) (database.Driver, *sql.DB) {
	t.Helper()
	db, err := sql.Open("sqlite", file+"?_pragma=busy_timeout(60000)")
	require.NoError(t, err)
	driver, err := sqlite.WithInstance(db, &sqlite.Config{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, driver.Close()) })
	return driver, db
}

func up(driver database.Driver) error {
	files, err := iofs.New(migrations, "testdata")
	if err != nil {
		return err
	}
	m, err := migrate.NewWithInstance("iofs", files, "billing", driver)
	if err != nil {
		return err
	}
	return m.Up()
}

func balance(t *testing.T, db *sql.DB) (balance int) {
	t.Helper()
	require.NoError(t, db.QueryRowContext(t.Context(), "SELECT balance FROM accounts").Scan(&balance))
	return balance
}

// Five replicas start at once, and each migration is run once. SQLite's driver has no lock between processes.
func TestFiveReplicasMigrateOnce(t *testing.T) {
	nodes, file := openNodes(t), filepath.Join(t.TempDir(), "billing.db")
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	drivers := make([]database.Driver, 5)
	var db *sql.DB
	for i := range drivers {
		drivers[i], db = open(t, file)
	}
	var replicas errgroup.Group
	for i, driver := range drivers {
		replicas.Go(func() error { return migratelock.Do(ctx, nodes.Node(uint64(i+1)), lock, driver, up) })
	}
	require.NoError(t, replicas.Wait())
	require.Equal(t, 102, balance(t, db))
}

// stopping is a driver during whose next migration something happens.
type stopping struct {
	database.Driver
	during func()
}

func (d *stopping) Run(migration io.Reader) error {
	if d.during != nil {
		d.during()
		d.during = nil
	}
	return d.Driver.Run(migration)
}

// A replica loses its lock in the middle of the first migration. It records that one and begins no other, and
// the next replica does the rest.
func TestALostLockEndsAfterTheMigrationUnderWay(t *testing.T) {
	nodes, file := openNodes(t), filepath.Join(t.TempDir(), "billing.db")
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	first, db := open(t, file)
	err := migratelock.Do(ctx, nodes.Node(1), lock, &stopping{first, func() { _ = nodes.Crash(1) }}, up)
	require.ErrorIs(t, err, quorumlock.ErrLost)
	require.Equal(t, 100, balance(t, db))

	require.NoError(t, nodes.Restart(1)) // so that nobody has to wait until its lease ends
	second, _ := open(t, file)
	require.NoError(t, migratelock.Do(ctx, nodes.Node(2), lock, second, up))
	require.Equal(t, 102, balance(t, db))
}

func TestAnEndedCtx(t *testing.T) {
	nodes, file := openNodes(t), filepath.Join(t.TempDir(), "billing.db")
	driver, db := open(t, file)

	ctx, cancel := context.WithCancel(t.Context())
	err := migratelock.Do(ctx, nodes.Node(1), lock, &stopping{driver, cancel}, up)
	require.ErrorIs(t, err, context.Canceled)
	require.Equal(t, 100, balance(t, db))

	// In the wait queue.
	hold, err := nodes.Node(2).Acquire(t.Context(), lock)
	require.NoError(t, err)
	ctx, cancel = context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, migratelock.Do(ctx, nodes.Node(1), lock, driver, up), context.DeadlineExceeded)
	require.NoError(t, hold.Release(t.Context()))
	require.Equal(t, 100, balance(t, db))
	require.NoError(t, migratelock.Do(t.Context(), nodes.Node(1), lock, driver, up))
	require.Equal(t, 102, balance(t, db))
}

// Force records a clean version without a migration before it.
func TestForceNeedsTheLock(t *testing.T) {
	nodes := openNodes(t)
	driver, _ := open(t, filepath.Join(t.TempDir(), "billing.db"))
	files, err := iofs.New(migrations, "testdata")
	require.NoError(t, err)
	err = migratelock.Do(t.Context(), nodes.Node(1), lock, driver, func(driver database.Driver) error {
		m, err := migrate.NewWithInstance("iofs", files, "billing", driver)
		require.NoError(t, err)
		require.NoError(t, m.Force(1))
		require.NoError(t, nodes.Crash(1))
		return m.Force(2)
	})
	require.ErrorIs(t, err, quorumlock.ErrLost)
	version, _, err := driver.Version()
	require.NoError(t, err)
	require.Equal(t, 1, version)
}
