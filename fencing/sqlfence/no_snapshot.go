package sqlfence

import (
	"context"
	"database/sql"
	"errors"
	"runtime"
	"sync"
	"weak"
)

// This file detects MySQL transactions that have not taken a snapshot yet.
//
// A plain read takes a snapshot if the transaction has none, and the caller may depend on there being none: a
// transaction that locks a row before its first read sees the writes of all transactions that locked the row before it.
// Admit's check for an outdated snapshot is such a read, so Admit skips it if the transaction is known to have no
// snapshot. That is safe, because any snapshot taken later is newer than the lock on the resource's row.
//
// MySQL and MariaDB do not tell an unprivileged user whether a snapshot exists, but two session counters can prove that
// none does. Without that proof, Admit runs the check.
const (
	// A SAVEPOINT increments this counter once per storage engine in the transaction. InnoDB joins the transaction at
	// the first use of one of its tables.
	countSavepoints = `SHOW SESSION STATUS LIKE 'Handler_savepoint'`
	// Each client statement increments this counter.
	countStatements = `SHOW SESSION STATUS LIKE 'Questions'`

	setSavepoint = `SAVEPOINT quorumlock_sqlfence`
)

// noSnapshotTxs maps each transaction that had no snapshot at the end of its last Admit to the statement count at that
// time. It is global because several Fences may share a transaction. The keys are weak because database/sql does not
// report the end of a transaction.
var noSnapshotTxs sync.Map // weak.Pointer[sql.Tx] to int64

// lockAndTryToProveNoSnapshot calls lock, which locks the resource's rows, and reports whether tx is known to have no
// snapshot. That is known if no statement has run since rememberNoSnapshot or, without such a record, if a savepoint
// shows that tx has used no table yet.
func lockAndTryToProveNoSnapshot(ctx context.Context, tx *sql.Tx, lock func() error) (bool, error) {
	if previous, ok := noSnapshotTxs.LoadAndDelete(weak.Make(tx)); ok {
		now, err := sessionCounter(ctx, tx, countStatements)
		if err != nil {
			return false, err
		}
		return now == previous.(int64)+1, lock() // the query counts itself
	}
	before, err := sessionCounter(ctx, tx, countSavepoints)
	if err != nil {
		return false, err
	}
	after, err := countAfterSavepoint(ctx, tx)
	if err != nil {
		return false, err
	}
	if err := lock(); err != nil || after != before {
		return false, err
	}
	// The savepoint was not counted, so tx had used no table, provided that the server or proxy counts savepoints at
	// all. A nonzero counter shows that it does.
	count := after
	if count == 0 {
		// Try again: a working counter must rise now, since the lock made InnoDB join the transaction.
		count, err = countAfterSavepoint(ctx, tx)
	}
	counterWorks := count > 0
	return counterWorks, err
}

// rememberNoSnapshot records for the next Admit that tx has no snapshot. The record is valid only if no statement runs
// in between.
func rememberNoSnapshot(ctx context.Context, tx *sql.Tx) error {
	now, err := sessionCounter(ctx, tx, countStatements)
	if err != nil {
		return err
	}
	key := weak.Make(tx)
	noSnapshotTxs.Store(key, now)
	runtime.AddCleanup(tx, func(key weak.Pointer[sql.Tx]) { noSnapshotTxs.Delete(key) }, key)
	return nil
}

// countAfterSavepoint sets a savepoint and returns the new value of Handler_savepoint.
func countAfterSavepoint(ctx context.Context, tx *sql.Tx) (int64, error) {
	if _, err := tx.ExecContext(ctx, setSavepoint); err != nil {
		return 0, err
	}
	return sessionCounter(ctx, tx, countSavepoints)
}

// sessionCounter reads a session status counter. It returns 0 if the server does not have the counter.
func sessionCounter(ctx context.Context, tx *sql.Tx, query string) (n int64, err error) {
	var name string
	if err = tx.QueryRowContext(ctx, query).Scan(&name, &n); errors.Is(err, sql.ErrNoRows) {
		return 0, nil
	}
	return n, err
}
