//go:build unix

package poolertest

import (
	"context"
	"testing"
	"testing/fstest"

	"github.com/golang-migrate/migrate/v4"
	"github.com/golang-migrate/migrate/v4/database"
	_ "github.com/golang-migrate/migrate/v4/database/pgx"
	pgx5 "github.com/golang-migrate/migrate/v4/database/pgx/v5"
	"github.com/golang-migrate/migrate/v4/source/iofs"
	"github.com/pressly/goose/v3"
	goosedb "github.com/pressly/goose/v3/database"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	gooselock "github.com/quorumlock/quorumlock/adapters/goose"
	migratelock "github.com/quorumlock/quorumlock/adapters/migrate"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

const (
	lock          = "migrations/billing"
	replicas      = 3
	advisoryLocks = "pg_locks WHERE locktype = 'advisory' AND granted"
)

// migrations, for both tools, leave one row in a new table.
func migrations(table string) fstest.MapFS {
	return fstest.MapFS{
		"1_create.up.sql": {Data: []byte("-- +goose Up\nCREATE TABLE " + table + " (id int);")},
		"2_insert.up.sql": {Data: []byte("-- +goose Up\nINSERT INTO " + table + " VALUES (1);")},
	}
}

func up(table string) func(database.Driver) error {
	return func(driver database.Driver) error {
		files, err := iofs.New(migrations(table), ".")
		if err != nil {
			return err
		}
		m, err := migrate.NewWithInstance("iofs", files, "billing", driver)
		if err != nil {
			return err
		}
		return m.Up()
	}
}

// The subtests share the servers, and run in order.
func TestBehindPgBouncer(t *testing.T) {
	nodes, p := testcluster.Locktest(t, locktest.Config{Replicas: replicas}), startPooler(t)
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	// migrateAll starts all replicas at once.
	migrateAll := func(t *testing.T, table string, start func(replica uint64) error) {
		var all errgroup.Group
		for _, id := range nodes.Replicas() {
			all.Go(func() error { return start(id) })
		}
		require.NoError(t, all.Wait())
		require.Equal(t, 1, p.count(t, table))
		require.Zero(t, p.count(t, advisoryLocks))
	}

	var drivers []database.Driver
	for range replicas { // while the pooler has one session, in which advisory locks work
		driver, err := pgx5.WithInstance(connect(t, p.address), &pgx5.Config{})
		require.NoError(t, err)
		drivers = append(drivers, driver)
	}
	p.grow(t, 11) // more than the transactions between a lock and its unlock

	t.Run("migrate takes no advisory lock", func(t *testing.T) {
		migrateAll(t, "a", func(id uint64) error { return migratelock.Do(ctx, nodes.Node(id), lock, drivers[id-1], up("a")) })
	})
	t.Run("migrate opens its driver as the package doc says", func(t *testing.T) {
		url := "pgx4://test@" + p.address + "/postgres?sslmode=disable&x-migrations-table=b_versions&x-lock-strategy=table&prefer_simple_protocol=true"
		migrateAll(t, "b", func(id uint64) error {
			var driver database.Driver
			err := nodes.Node(id).Do(ctx, lock, func(context.Context, fencing.Token) (err error) {
				driver, err = database.Open(url)
				return err
			})
			if err != nil {
				return err
			}
			defer driver.Close()
			return migratelock.Do(ctx, nodes.Node(id), lock, driver, up("b"))
		})
	})
	t.Run("goose", func(t *testing.T) {
		store, err := goosedb.NewStore(goose.DialectPostgres, goose.DefaultTablename)
		require.NoError(t, err)
		migrateAll(t, "c", func(id uint64) error {
			provider, err := gooselock.NewProvider(nodes.Node(id), lock, store, p.pooled, migrations("c"))
			if err == nil {
				_, err = provider.Up(ctx)
			}
			return err
		})
	})
	t.Run("sqlfence ends a silent holder's transaction", func(t *testing.T) { testIdleTimeout(t, p) })
	t.Run("sqlfence fences pgx", func(t *testing.T) { testPgx(t, p) })
	t.Run("sqlfence ends a silent holder's pgx transaction", func(t *testing.T) { testPgxIdleTimeout(t, p) })
	// If this fails after an update of migrate, the package doc of migratelock can drop its warning.
	t.Run("opening pgx/v5 leaks an advisory lock", func(t *testing.T) {
		require.Zero(t, p.count(t, advisoryLocks))
		_, err := pgx5.WithInstance(p.pooled, &pgx5.Config{})
		require.NoError(t, err)
		require.Equal(t, 1, p.count(t, advisoryLocks))
	})
}
