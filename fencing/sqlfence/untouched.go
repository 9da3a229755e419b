package sqlfence

import (
	"context"
	"database/sql"
	"errors"
	"runtime"
	"sync"
	"weak"
)

// Reading from a snapshot takes one if there is none, and the caller may rely on
// there being none: a transaction that locks a row and then reads for the first time
// sees all that the row's earlier owners wrote. So Admit leaves out its check for an
// untouched transaction, one that is known to have no snapshot. The snapshot that it
// takes later is newer than the resource's lock.
//
// MySQL and MariaDB do not tell an ordinary user whether there is a snapshot, but two
// counters of the session can prove that there is none. Without that proof, Admit
// checks.
const (
	// A SAVEPOINT adds one for each storage engine that takes part in the transaction.
	// InnoDB does from the first use of one of its tables.
	countSavepoints = `SHOW SESSION STATUS LIKE 'Handler_savepoint'`
	// Each statement of the client adds one.
	countStatements = `SHOW SESSION STATUS LIKE 'Questions'`

	setSavepoint = `SAVEPOINT quorumlock_sqlfence`
)

// leftUntouched has the count of statements at the end of the last Admit, for each
// transaction that had no snapshot then. It is common to all fences, as a transaction
// may be. The keys are weak because nothing reports the end of a transaction.
var leftUntouched sync.Map // weak.Pointer[sql.Tx] to int64

// lockUntouched calls lock, and reports whether tx is known to have no snapshot.
func lockUntouched(ctx context.Context, tx *sql.Tx, lock func() error) (bool, error) {
	if then, ok := leftUntouched.LoadAndDelete(weak.Make(tx)); ok {
		now, err := sessionCounter(ctx, tx, countStatements)
		if err != nil {
			return false, err
		}
		return now == then.(int64)+1, lock() // the query counts itself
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
	if after == 0 {
		// A server or proxy that does not count proves nothing. One that does
		// counts now, since InnoDB has the lock.
		after, err = countAfterSavepoint(ctx, tx)
	}
	return after > 0, err
}

// leaveUntouched lets the next Admit know that tx has no snapshot, provided that no
// statement comes between.
func leaveUntouched(ctx context.Context, tx *sql.Tx) error {
	now, err := sessionCounter(ctx, tx, countStatements)
	if err != nil {
		return err
	}
	key := weak.Make(tx)
	leftUntouched.Store(key, now)
	runtime.AddCleanup(tx, func(key weak.Pointer[sql.Tx]) { leftUntouched.Delete(key) }, key)
	return nil
}

func countAfterSavepoint(ctx context.Context, tx *sql.Tx) (int64, error) {
	if _, err := tx.ExecContext(ctx, setSavepoint); err != nil {
		return 0, err
	}
	return sessionCounter(ctx, tx, countSavepoints)
}

// sessionCounter returns 0 for a counter that the server does not have.
func sessionCounter(ctx context.Context, tx *sql.Tx, query string) (n int64, err error) {
	var name string
	if err = tx.QueryRowContext(ctx, query).Scan(&name, &n); errors.Is(err, sql.ErrNoRows) {
		return 0, nil
	}
	return n, err
}
