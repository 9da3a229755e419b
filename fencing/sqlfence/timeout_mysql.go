package sqlfence

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// MySQL has no settings that end with a transaction, and a sql.Tx gives no access to its connection afterward. So
// Transact reserves a connection, lowers the session's timeouts, and restores them.
//
// Only MariaDB runs the comment. Its three variables override wait_timeout unless they are zero.
const (
	readSettingsMySQL = `SELECT @@innodb_rollback_on_timeout, @@innodb_lock_wait_timeout,
@@wait_timeout AS wait_timeout, @@net_read_timeout AS net_read_timeout, @@net_write_timeout AS net_write_timeout
/*M!100300 , @@idle_transaction_timeout AS idle_transaction_timeout,
@@idle_write_transaction_timeout AS idle_write_transaction_timeout,
@@idle_readonly_transaction_timeout AS idle_readonly_transaction_timeout */`
	setLockWaitMySQL = `SET SESSION innodb_lock_wait_timeout = %d`
)

// lockWaitTimeout matches the drivers' messages for error 1205.
var lockWaitTimeout = regexp.MustCompile(`Error 1205\b|Lock wait timeout exceeded`)

// mysqlSessions has an entry for each open transaction of Transact. It is global because several Fences may share a
// transaction.
var mysqlSessions sync.Map // *sql.Tx to *mysqlSession

// mysqlSession holds a connection's settings from before Transact.
type mysqlSession struct {
	rollbackOnTimeout bool
	lockWait          int64            // seconds
	timeouts          map[string]int64 // seconds, by variable
}

func (f *Fence) transactMySQL(ctx context.Context, db *sql.DB, opts *sql.TxOptions, fn func(*sql.Tx) error) error {
	conn, err := db.Conn(ctx)
	if err != nil {
		return fmt.Errorf("sqlfence: begin: %w", err)
	}
	defer conn.Close()
	session, err := readMySQLSession(ctx, conn)
	if err != nil {
		return fmt.Errorf("sqlfence: read the session's timeouts: %w", err)
	}
	lower, restore := session.statements(ceilSeconds(f.idleTimeout))
	defer func() {
		if _, err := conn.ExecContext(ctx, restore); err != nil {
			_ = conn.Raw(func(any) error { return driver.ErrBadConn }) // keeps it out of the pool
		}
	}()
	if _, err := conn.ExecContext(ctx, lower); err != nil {
		return fmt.Errorf("sqlfence: set the session's timeouts: %w", err)
	}
	return transact(ctx, conn, opts, func(tx *sql.Tx) error {
		mysqlSessions.Store(tx, session)
		defer mysqlSessions.Delete(tx)
		return fn(tx)
	})
}

func readMySQLSession(ctx context.Context, conn *sql.Conn) (*mysqlSession, error) {
	rows, err := conn.QueryContext(ctx, readSettingsMySQL)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	names, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	values, targets := make([]int64, len(names)), make([]any, len(names))
	for i := range values {
		targets[i] = &values[i]
	}
	rows.Next() // Scan reports a failure
	if err := rows.Scan(targets...); err != nil {
		return nil, err
	}
	s := &mysqlSession{rollbackOnTimeout: values[0] != 0, lockWait: values[1], timeouts: map[string]int64{}}
	for i := 2; i < len(names); i++ {
		s.timeouts[names[i]] = values[i]
	}
	return s, nil
}

// statements returns one statement that lowers the timeouts to limit seconds, and one that restores them. The latter
// includes the lock wait, which an interrupted lockMySQL leaves lowered.
func (s *mysqlSession) statements(limit int64) (lower, restore string) {
	var lowered []string
	restored := []string{fmt.Sprintf(setLockWaitMySQL, s.lockWait)}
	for _, name := range slices.Sorted(maps.Keys(s.timeouts)) {
		lowered = append(lowered, fmt.Sprintf("%s = %d", name, min(s.timeouts[name], limit)))
		restored = append(restored, fmt.Sprintf("%s = %d", name, s.timeouts[name]))
	}
	return "SET SESSION " + strings.Join(lowered, ", "), strings.Join(restored, ", ")
}

// lockMySQL calls lock, which locks a resource's rows. In Transact it splits the session's lock wait into short
// attempts, so that a dead client's transactions leave the queue. Each would otherwise hold the row for a whole timeout.
func (f *Fence) lockMySQL(ctx context.Context, tx *sql.Tx, lock func() error) error {
	entry, isFromTransact := mysqlSessions.Load(tx)
	if !isFromTransact {
		if f.isIdleTimeoutSet {
			return errors.New("in MySQL and MariaDB, IdleTimeout needs a transaction from this fence's Transact")
		}
		return lock() // an ORM or the caller has begun tx, which is fenced all the same
	}
	session, attempt := entry.(*mysqlSession), max(1, ceilSeconds(f.idleTimeout)/2)
	// If a timeout rolled back all of tx, the next attempt and the caller's writes would autocommit, unfenced.
	if session.rollbackOnTimeout || session.lockWait <= attempt {
		return lock()
	}
	var err error
	for left := session.lockWait; left > 0; left -= attempt {
		if _, err := tx.ExecContext(ctx, fmt.Sprintf(setLockWaitMySQL, min(attempt, left))); err != nil {
			return err
		}
		if err = lock(); err == nil || !lockWaitTimeout.MatchString(err.Error()) {
			break
		}
	}
	_, restoreErr := tx.ExecContext(ctx, fmt.Sprintf(setLockWaitMySQL, session.lockWait))
	if err != nil {
		return err
	}
	return restoreErr
}
