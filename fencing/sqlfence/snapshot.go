package sqlfence

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"errors"

	"github.com/quorumlock/quorumlock/fencing"
)

// ErrOutdatedSnapshot is returned by Admit in MySQL and MariaDB when another
// transaction was admitted for the resource and committed after tx's snapshot
// was taken, so that tx would not see its writes. The token is not stale. Roll
// back, and run the whole transaction again while you hold the lock.
var ErrOutdatedSnapshot = errors.New("the transaction's snapshot is older than the last admission: roll back and retry")

// At repeatable read, InnoDB lets a transaction lock and change a row that is newer than its snapshot, while its plain
// reads still use the snapshot. To detect that, Admit reads the resource's state twice, with and without a lock, and
// compares the results.
//
// This requires every admission to change the state, but admitting the same token again does not change the stored
// token. Such repeat admissions are therefore counted. The counter is a second row rather than a column, so that
// existing tables need no migration.
//
// lockRowsMySQL creates or locks both rows. It must not change an existing row, since a transaction sees its own
// changes regardless of its snapshot.
//
// readRowsMySQL reads both rows with a self-join, which does two lookups by primary key. With an IN condition on the
// two keys instead, the server might scan a small table and lock the rows of other resources. In the query, "held" is
// the alias of the token's row.
const (
	lockRowsMySQL = `INSERT INTO %s (resource, token) VALUES (?, ?), (?, 0)
ON DUPLICATE KEY UPDATE token = token`
	readRowsMySQL = `SELECT held.token, counter.token FROM %[1]s AS held, %[1]s AS counter
WHERE held.resource = ? AND counter.resource = ?`
	setCounterMySQL = `UPDATE %s SET token = ? WHERE resource = ?`
)

// state is a resource's token and repeat counter. Every committed admission changes one of them.
type state struct {
	token   int64
	repeats int64 // changes with each admission that does not raise the token
}

// nextRepeat returns the next value of the repeat counter. Only a change of the value matters. So the counter may jump,
// and with a token near the int64 limit it may harmlessly overflow to a negative number.
//
// The counter starts at 0, and a repeat raises it to at least the token. The reason is that the counter is stored in
// the token column, and an operator may prune the table with DELETE WHERE token < N. If that keeps the resource's token
// row, it must also keep the counter for that token.
func (s state) nextRepeat() int64 {
	if 0 <= s.repeats && s.repeats < s.token {
		return s.token
	}
	return s.repeats + 1
}

// counterKey returns the key of the row that holds a resource's repeat counter. It is a hash because the name alone may
// fill the column.
func counterKey(resource string) []byte {
	sum := sha256.Sum256([]byte(resource))
	return hex.AppendEncode([]byte("sqlfence:"), sum[:])
}

// admitMySQLWithSnapshotCheck admits t in MySQL, but only if tx's plain reads see every transaction that was admitted
// before it.
func (f *Fence) admitMySQLWithSnapshotCheck(ctx context.Context, tx *sql.Tx, resource string, t fencing.Token) error {
	name, counter := []byte(resource), counterKey(resource)
	// A transaction takes its snapshot at its first plain read. If tx has provably taken none when it gets the row
	// lock, its snapshot cannot be outdated, and the check below is skipped.
	provenNoSnapshot, err := lockAndTryToProveNoSnapshot(ctx, tx, func() error {
		return f.lockMySQL(ctx, tx, func() error {
			_, err := tx.ExecContext(ctx, f.sql.lockRows, name, int64(t), counter)
			return err
		})
	})
	if err != nil {
		return err
	}
	var newest, seen state
	if err := tx.QueryRowContext(ctx, f.sql.readRows+" FOR UPDATE", name, counter).Scan(&newest.token, &newest.repeats); err != nil {
		return err
	}
	if admitted := fencing.Token(newest.token); admitted > t {
		return &fencing.StaleError{Resource: resource, Presented: t, Admitted: admitted}
	}
	if !provenNoSnapshot {
		// If tx has no snapshot after all, this read takes one, so it must come after the wait for the row lock.
		err := tx.QueryRowContext(ctx, f.sql.readRows, name, counter).Scan(&seen.token, &seen.repeats)
		switch {
		case errors.Is(err, sql.ErrNoRows), err == nil && seen != newest:
			return ErrOutdatedSnapshot
		case err != nil:
			return err
		}
	}
	if newest.token < int64(t) {
		err = f.admitMySQL(ctx, tx, resource, t)
	} else {
		_, err = tx.ExecContext(ctx, f.sql.setCounter, newest.nextRepeat(), counter)
	}
	if err != nil || !provenNoSnapshot {
		return err
	}
	return rememberNoSnapshot(ctx, tx) // lets the next Admit skip the check too, if tx runs no statement in between
}
