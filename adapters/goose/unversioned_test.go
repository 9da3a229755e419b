package gooselock_test

import (
	"context"
	"database/sql"
	"io/fs"
	"path/filepath"
	"testing"

	"github.com/pressly/goose/v3"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

var unversioned = goose.WithDisableVersioning(true)

func addToBalance(amount int, after func(ctx context.Context)) *goose.GoFunc {
	return &goose.GoFunc{RunTx: func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "UPDATE accounts SET balance = balance + ?", amount)
		after(ctx)
		return err
	}}
}

func TestUnversionedReportsALoss(t *testing.T) {
	nodes := openNodes(t)
	last := goose.NewGoMigration(3, addToBalance(1000, func(context.Context) { _ = nodes.Crash(1) }), nil)
	p, _ := provider(t, nodes.Node(1), filepath.Join(t.TempDir(), "billing.db"), unversioned, goose.WithGoMigrations(last))
	_, err := p.Up(t.Context())
	require.ErrorIs(t, err, quorumlock.ErrLost)
}

func TestUnversionedStopsAfterALoss(t *testing.T) {
	nodes := openNodes(t)
	lose := goose.NewGoMigration(3, &goose.GoFunc{RunDB: func(ctx context.Context, db *sql.DB) error {
		info, err := nodes.Node(1).Describe(ctx, lock)
		require.NoError(t, err)
		require.NoError(t, nodes.Node(1).Admin().ForceRelease(ctx, lock, info.Holders[0].Token, quorumlock.Audit{By: "test", Reason: "test"}))
		testenv.Eventually(t, "the provider's connection is closed", func() bool { return db.Stats().InUse == 0 })
		return nil
	}}, nil)
	next := goose.NewGoMigration(4, addToBalance(1000, func(context.Context) {}), nil)
	p, db := provider(t, nodes.Node(1), filepath.Join(t.TempDir(), "billing.db"), unversioned, goose.WithGoMigrations(lose, next))
	_, err := p.Up(t.Context())
	require.ErrorIs(t, err, quorumlock.ErrLost)
	require.Equal(t, 101, balance(t, db))

	_, err = p.ApplyVersion(t.Context(), 4, true)
	require.NoError(t, err, "the next call has a lock and a connection of its own")
	require.Equal(t, 1101, balance(t, db))
}

// The package doc recommends this where the migration under way has to be rolled back.
func TestUnversionedWithinDoRollsBack(t *testing.T) {
	nodes := openNodes(t)
	db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "billing.db")+"?_pragma=busy_timeout(60000)")
	require.NoError(t, err)
	defer db.Close()
	files, err := fs.Sub(migrations, "testdata")
	require.NoError(t, err)
	p, err := goose.NewProvider(goose.DialectSQLite3, db, files, unversioned, goose.WithGoMigrations(
		goose.NewGoMigration(3, addToBalance(1000, func(ctx context.Context) {
			_ = nodes.Crash(1)
			<-ctx.Done()
		}), nil)))
	require.NoError(t, err)
	err = nodes.Node(1).Do(t.Context(), lock, func(ctx context.Context, _ fencing.Token) error {
		_, err := p.Up(ctx)
		return err
	})
	require.ErrorIs(t, err, quorumlock.ErrLost)
	require.Equal(t, 101, balance(t, db))
}
