package main

import (
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock/fencing"
)

// eachDatabase runs a test with SQLite and PostgreSQL. Each call of empty returns a LEDGER without tables.
func eachDatabase(t *testing.T, test func(t *testing.T, empty func() string)) {
	t.Run("SQLite", func(t *testing.T) { test(t, func() string { return filepath.Join(t.TempDir(), "ledger.db") }) })
	t.Run("PostgreSQL", func(t *testing.T) {
		url := os.Getenv("QUORUMLOCK_TEST_POSTGRES")
		if url == "" {
			t.Skip("needs QUORUMLOCK_TEST_POSTGRES: see fencing/sqlfence/dbtest/services.sh")
		}
		db := must(sql.Open("pgx", url))
		schema := fmt.Sprint("service_", os.Getpid())
		t.Cleanup(func() {
			must(db.Exec("DROP SCHEMA " + schema + " CASCADE"))
			require.NoError(t, db.Close())
		})
		test(t, func() string {
			must(db.Exec("DROP SCHEMA IF EXISTS " + schema + " CASCADE; CREATE SCHEMA " + schema))
			return url + "?search_path=" + schema
		})
	})
}

// Five processes that start together all get the ledger.
func TestLedgerIsCreatedByFiveAtOnce(t *testing.T) {
	eachDatabase(t, func(t *testing.T, empty func() string) {
		for range 50 {
			source := empty()
			var all errgroup.Group
			for range 5 {
				all.Go(func() error {
					l := must(openLedger(source))
					defer l.db.Close()
					return l.createTables(t.Context())
				})
			}
			require.NoError(t, all.Wait())
		}
	})
}

func TestLedgerPaysOnceAndRefusesFormerHolders(t *testing.T) {
	eachDatabase(t, func(t *testing.T, empty func() string) {
		const first fencing.Token = 1766329200000001
		ctx := t.Context()
		l := must(openLedger(empty()))
		defer l.db.Close()
		require.Zero(t, must(l.payment(ctx, "invoice/1")))
		require.NoError(t, l.pay(ctx, "invoice/1", first))
		require.NoError(t, l.pay(ctx, "invoice/1", first+1))
		require.Equal(t, first, must(l.payment(ctx, "invoice/1")))
		require.ErrorIs(t, l.pay(ctx, "invoice/1", first), fencing.ErrStale)

		require.NoError(t, l.export(ctx, "exporter", first+1))
		require.ErrorIs(t, l.export(ctx, "exporter", first), fencing.ErrStale)
		var exports, payments int
		require.NoError(t, l.db.QueryRowContext(ctx, "SELECT count(*), max(payments) FROM exports").Scan(&exports, &payments))
		require.Equal(t, []int{1, 1}, []int{exports, payments})
	})
}

func TestLedgerTakesNoServerForAFile(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, source := range []string{"host=db user=app", "mysql://db/app", "app:secret@tcp(db)"} {
		_, err := openLedger(source)
		require.ErrorContains(t, err, "must begin with postgres://", source)
	}
}
