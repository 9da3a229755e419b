package gooselock_test

import (
	"context"
	"database/sql"
	"embed"
	"io/fs"
	"log"
	"time"

	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"
	_ "modernc.org/sqlite"

	"github.com/quorumlock/quorumlock"
	gooselock "github.com/quorumlock/quorumlock/adapters/goose"
)

//go:embed testdata
var migrations embed.FS

// Every replica of the application does this when it starts.
func ExampleNewProvider() {
	var node *quorumlock.Node // from quorumlock.Open

	db, err := sql.Open("sqlite", "/var/lib/billing/billing.db")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	files, err := fs.Sub(migrations, "testdata")
	if err != nil {
		log.Fatal(err)
	}
	if err := migrate(context.Background(), node, db, files); err != nil {
		log.Print(err)
	}
}

// migrate retries a failed migration. If every instance exited instead, the cluster could lose its quorum.
func migrate(ctx context.Context, node *quorumlock.Node, db *sql.DB, files fs.FS) error {
	up := func() error {
		store, err := database.NewStore(goose.DialectSQLite3, goose.DefaultTablename)
		if err != nil {
			return err
		}
		// Each attempt needs a new provider, because a provider tries only once to create goose's own table.
		provider, err := gooselock.NewProvider(node, "migrations/billing", store, db, files)
		if err != nil {
			return err
		}
		_, err = provider.Up(ctx)
		return err
	}
	for err := up(); err != nil; err = up() {
		log.Printf("the migration failed, and will be retried: %v", err)
		select {
		case <-time.After(10 * time.Second):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
