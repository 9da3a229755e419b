package main

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync/atomic"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	_ "modernc.org/sqlite"             // the driver "sqlite"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/sqlfence"
)

// A ledger is the database that all processes share.
type ledger struct {
	db    *sql.DB
	fence *sqlfence.Fence

	hasTables atomic.Bool
}

const schema = `CREATE TABLE IF NOT EXISTS payments (invoice TEXT PRIMARY KEY, token BIGINT NOT NULL);
CREATE TABLE IF NOT EXISTS exports (token BIGINT NOT NULL, payments BIGINT NOT NULL)`

// openLedger opens PostgreSQL at a URL, or else a SQLite file, which only the processes of one machine can share. It does not
// connect: a process must start and vote even while the database is down.
func openLedger(source string) (_ *ledger, err error) {
	driver, dialect := "pgx", sqlfence.PostgreSQL
	if !strings.HasPrefix(source, "postgres://") && !strings.HasPrefix(source, "postgresql://") {
		if strings.Contains(source, "://") || strings.ContainsAny(source, "=@") { // as a file, each machine would have its own
			return nil, errors.New("LEDGER looks like a database server's address: it must begin with postgres://, or be the path of a SQLite file")
		}
		driver, dialect, source = "sqlite", sqlfence.SQLite, "file:"+source+"?_pragma=busy_timeout(10000)&_txlock=immediate"
	}
	l := new(ledger)
	if l.fence, err = sqlfence.New(dialect); err != nil {
		return nil, err
	}
	l.db, err = sql.Open(driver, source)
	return l, err
}

// createTables runs before each use of the database, until it has succeeded once.
func (l *ledger) createTables(ctx context.Context) error {
	if l.hasTables.Load() {
		return nil
	}
	_, err := l.db.ExecContext(ctx, schema)
	if err != nil {
		_, err = l.db.ExecContext(ctx, schema) // PostgreSQL fails all but one of the processes that create a table at once
	}
	if err == nil {
		err = l.fence.CreateTable(ctx, l.db)
	}
	l.hasTables.CompareAndSwap(false, err == nil)
	return err
}

// pay records the payment of an invoice, unless it is paid already.
func (l *ledger) pay(ctx context.Context, invoice string, token fencing.Token) error {
	return l.write(ctx, invoice, token, `INSERT INTO payments VALUES ($1, $2) ON CONFLICT DO NOTHING`, invoice, int64(token))
}

// payment returns the token with which an invoice was paid, or zero.
func (l *ledger) payment(ctx context.Context, invoice string) (token fencing.Token, err error) {
	if err := l.createTables(ctx); err != nil {
		return 0, err
	}
	err = l.db.QueryRowContext(ctx, `SELECT token FROM payments WHERE invoice = $1`, invoice).Scan(&token)
	if errors.Is(err, sql.ErrNoRows) {
		return 0, nil
	}
	return token, err
}

// export records the number of payments.
func (l *ledger) export(ctx context.Context, lock string, token fencing.Token) error {
	return l.write(ctx, lock, token, `INSERT INTO exports SELECT CAST($1 AS BIGINT), count(*) FROM payments`, int64(token))
}

// write runs a statement, unless a later holder of the lock has written. The error then matches fencing.ErrStale.
func (l *ledger) write(ctx context.Context, lock string, token fencing.Token, statement string, args ...any) error {
	if err := l.createTables(ctx); err != nil {
		return err
	}
	tx, err := l.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := l.fence.Admit(ctx, tx, lock, token); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, statement, args...); err != nil {
		return err
	}
	return tx.Commit()
}
