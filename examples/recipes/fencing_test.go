package recipes

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/httpfence"
	"github.com/quorumlock/quorumlock/fencing/sqlfence"
	"github.com/quorumlock/quorumlock/locktest"
)

// This file contains the code of docs/FENCING.md. internal/testing/guidetest compares the two, and TestRecipes runs it.

func createFence(ctx context.Context, db *sql.DB) (*sqlfence.Fence, error) {
	fence, err := sqlfence.New(sqlfence.PostgreSQL)
	if err != nil {
		return nil, err
	}
	return fence, fence.CreateTable(ctx, db) // harmless if the table exists
}

func pay(ctx context.Context, node *quorumlock.Node, db *sql.DB, fence *sqlfence.Fence, invoice string) error {
	name := "invoice/" + invoice
	return node.Do(ctx, name, func(ctx context.Context, token fencing.Token) error {
		return fence.Transact(ctx, db, nil, func(tx *sql.Tx) error {
			if err := fence.Admit(ctx, tx, name, token); err != nil {
				return err // matches fencing.ErrStale if a newer holder was admitted
			}
			_, err := tx.ExecContext(ctx, "INSERT INTO payments (invoice) VALUES ($1) ON CONFLICT DO NOTHING", invoice)
			return err
		})
	})
}

func createFenceWithPgx(ctx context.Context, pool *pgxpool.Pool) (*sqlfence.Fence, error) {
	fence, err := sqlfence.New(sqlfence.PostgreSQL)
	if err != nil {
		return nil, err
	}
	return fence, sqlfence.CreateTablePgx(ctx, fence, pool)
}

func copyPayments(ctx context.Context, node *quorumlock.Node, pool *pgxpool.Pool, fence *sqlfence.Fence, rows [][]any) error {
	return node.Do(ctx, "payments", func(ctx context.Context, token fencing.Token) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if err := sqlfence.AdmitPgx(ctx, fence, tx, "payments", token); err != nil {
				return err // matches fencing.ErrStale if a newer holder was admitted
			}
			_, err := tx.CopyFrom(ctx, pgx.Identifier{"payments"}, []string{"id", "amount"}, pgx.CopyFromRows(rows))
			return err
		})
	})
}

func put(ctx context.Context, url, name string, token fencing.Token, body io.Reader) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, url, body)
	if err != nil {
		return err
	}
	httpfence.Set(req.Header, name, token)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= 300 {
		return errors.Join(errors.New(resp.Status), httpfence.Check(resp)) // matches fencing.ErrStale if the token was stale
	}
	return nil
}

func route(mux *http.ServeMux, fence *sqlfence.Fence, db *sql.DB, update http.Handler) {
	resource := func(r *http.Request) string { return "invoice/" + r.PathValue("id") }
	mux.Handle("PUT /invoices/{id}", httpfence.Handler(fence.Guard(db), resource, update))
}

var _ = idempotent

func idempotent(req *http.Request, invoice string) {
	req.Header.Set("Idempotency-Key", fencing.IdempotencyKey("payout", invoice))
}

func tryFencing(ctx context.Context, t *testing.T, c *locktest.Cluster) {
	address := os.Getenv("QUORUMLOCK_TEST_POSTGRES")
	if address == "" {
		t.Skip("QUORUMLOCK_TEST_POSTGRES is not set: see fencing/sqlfence/dbtest/services.sh")
	}
	db, err := sql.Open("pgx", address)
	require.NoError(t, err)
	defer db.Close()
	// The page uses the default table. Temporary tables keep it apart from other tests, and need a single connection.
	db.SetMaxOpenConns(1)
	_, err = db.ExecContext(ctx, "SET search_path = pg_temp; CREATE TABLE payments (invoice TEXT PRIMARY KEY)")
	require.NoError(t, err)
	fence, err := createFence(ctx, db)
	require.NoError(t, err)

	require.NoError(t, pay(ctx, c.Node(1), db, fence, "4711"))
	require.NoError(t, pay(ctx, c.Node(2), db, fence, "4711"), "fencing admits the next holder")
	require.NoError(t, fence.Guard(db).Admit(ctx, "invoice/4712", sqlfence.MaxToken)) // as if a newer holder had been here
	require.ErrorIs(t, pay(ctx, c.Node(1), db, fence, "4712"), fencing.ErrStale)
	var payments int
	require.NoError(t, db.QueryRowContext(ctx, "SELECT count(*) FROM payments").Scan(&payments))
	require.Equal(t, 1, payments)

	mux := http.NewServeMux()
	route(mux, fence, db, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server := httptest.NewServer(mux)
	defer server.Close()
	require.NoError(t, put(ctx, server.URL+"/invoices/1", "invoice/1", 34, nil))
	require.ErrorIs(t, put(ctx, server.URL+"/invoices/1", "invoice/1", 33, nil), fencing.ErrStale)
	require.EqualError(t, put(ctx, server.URL+"/unknown", "invoice/1", 34, nil), "404 Not Found")
}

func tryPgx(ctx context.Context, t *testing.T, c *locktest.Cluster) {
	address := os.Getenv("QUORUMLOCK_TEST_POSTGRES")
	if address == "" {
		t.Skip("QUORUMLOCK_TEST_POSTGRES is not set: see fencing/sqlfence/dbtest/services.sh")
	}
	config, err := pgxpool.ParseConfig(address)
	require.NoError(t, err)
	config.MaxConns = 1 // for temporary tables, as in tryFencing
	pool, err := pgxpool.NewWithConfig(ctx, config)
	require.NoError(t, err)
	defer pool.Close()
	_, err = pool.Exec(ctx, "SET search_path = pg_temp; CREATE TABLE payments (id BIGINT PRIMARY KEY, amount BIGINT)")
	require.NoError(t, err)
	fence, err := createFenceWithPgx(ctx, pool)
	require.NoError(t, err)

	require.NoError(t, copyPayments(ctx, c.Node(1), pool, fence, [][]any{{1, 100}, {2, 200}}))
	require.NoError(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		return sqlfence.AdmitPgx(ctx, fence, tx, "payments", sqlfence.MaxToken) // as if a newer holder had been here
	}))
	require.ErrorIs(t, copyPayments(ctx, c.Node(1), pool, fence, [][]any{{3, 300}}), fencing.ErrStale)
	var sum int
	require.NoError(t, pool.QueryRow(ctx, "SELECT sum(amount) FROM payments").Scan(&sum))
	require.Equal(t, 300, sum)
}
