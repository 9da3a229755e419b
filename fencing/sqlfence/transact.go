package sqlfence

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
)

// Transact runs fn once, in a new transaction, and commits if fn returns nil. fn calls [Fence.Admit] first, and must not
// end the transaction. If fn fails or panics, or ctx ends, the transaction is rolled back. An error of fn is returned
// unchanged, and the driver's errors are wrapped. opts may be nil.
//
// It works with every dialect. In MySQL and MariaDB, only a transaction of Transact has [IdleTimeout]. Their timeouts
// belong to the session, so Transact restores them before the connection returns to the pool, or else closes it. fn must
// not change them.
func (f *Fence) Transact(ctx context.Context, db *sql.DB, opts *sql.TxOptions, fn func(*sql.Tx) error) error {
	if ctx == nil || db == nil || fn == nil {
		return errors.New("sqlfence: transact: nil context, database or function")
	}
	if f.dialect == MySQL {
		return f.transactMySQL(ctx, db, opts, fn)
	}
	return transact(ctx, db, opts, fn)
}

// A txBeginner is a *sql.DB or a *sql.Conn.
type txBeginner interface {
	BeginTx(context.Context, *sql.TxOptions) (*sql.Tx, error)
}

func transact(ctx context.Context, db txBeginner, opts *sql.TxOptions, fn func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, opts)
	if err != nil {
		return fmt.Errorf("sqlfence: begin: %w", err)
	}
	defer func() { _ = tx.Rollback() }()
	if err := fn(tx); err != nil {
		return err
	}
	if err := tx.Commit(); err != nil {
		return fmt.Errorf("sqlfence: commit: %w", err)
	}
	return nil
}
