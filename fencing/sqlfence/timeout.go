package sqlfence

import (
	"fmt"
	"time"
)

const (
	// defaultIdleTimeout frees the row within about a minute, and usually before MySQL's default lock wait of 50 s ends.
	// It outlasts a call with the common timeout of 30 s.
	defaultIdleTimeout = 45 * time.Second

	minIdleTimeout = time.Second // MySQL and TCP keepalives count in seconds
	maxIdleTimeout = 12 * time.Hour
)

// IdleTimeout sets how long the client of a fenced transaction may be silent. The database then rolls the transaction
// back, and closes its connection. The default is 45 s. If a holder's machine dies after Admit, the resource is free about
// 1.5 times d after the death at the latest.
//
// Raise d if a healthy transaction pauses for longer between two statements. A slow loop over a query's rows counts as one
// pause, in PostgreSQL too: once the rows are buffered, reading them sends nothing to the database.
//
// In MySQL and MariaDB, the timeout applies only to a transaction from [Fence.Transact]. If you set this option, Admit
// fails in any other transaction.
//
// The timeout does not bound:
//
//   - a statement that still runs, or waits for another lock. Set a statement timeout.
//   - a death partway through a request or COPY, behind a proxy to PostgreSQL. Set keepalives in the proxy. For
//     PgBouncer: tcp_keepidle = 5, tcp_keepintvl = 2, tcp_keepcnt = 3.
//   - a process that freezes partway through a request to PostgreSQL. Set transaction_timeout (PostgreSQL 17).
//   - a death during a large result, if PostgreSQL is older than 12 or not on Linux. Lower the system's TCP
//     retransmission limit.
//   - waiting transactions under innodb_rollback_on_timeout, each of which adds d. Lower innodb_lock_wait_timeout.
//
// d must be between one second and 12 hours, and is rounded up to whole seconds. It limits each pause that the
// database sees, not the time in which the database executes a statement. Stricter limits of the session stay in force,
// and other transactions on the same connection are not affected.
//
// In SQLite the timeout has no effect, since a process's locks end with it.
//
// In PostgreSQL, also behind PgBouncer in transaction mode, it lowers idle_in_transaction_session_timeout,
// tcp_user_timeout, tcp_keepalives_idle and tcp_keepalives_interval. In MySQL and MariaDB it lowers wait_timeout,
// net_read_timeout, net_write_timeout and the idle transaction timeouts.
// A holder that pauses too long gets SQLSTATE 25P03, error 4031 or a broken
// connection.
//
// After waiting for half of d, Admit retries, and others can overtake it. So choose over twice the usual wait for the
// row. PostgreSQL logs the retry as an error that quotes "sqlfence: retrying after a long lock wait".
func IdleTimeout(d time.Duration) Option {
	return func(f *Fence) { f.idleTimeout, f.isIdleTimeoutSet = d, true }
}

// applyIdleTimeout validates the timeout, and adds the statements that it needs.
func (f *Fence) applyIdleTimeout() error {
	if d := f.idleTimeout; d < minIdleTimeout || d > maxIdleTimeout {
		return fmt.Errorf("sqlfence: IdleTimeout is %v, but must be between %v and %v", d, minIdleTimeout, maxIdleTimeout)
	}
	if f.dialect == PostgreSQL {
		d := time.Duration(ceilSeconds(f.idleTimeout)) * time.Second
		f.sql.setTimeouts = fmt.Sprintf(setTimeoutsPostgreSQL, d.Milliseconds(), ceilSeconds(d/2), ceilSeconds(d/4))
		f.sql.hasWaitedLong = fmt.Sprintf(hasWaitedLongPostgreSQL, d.Milliseconds()/2)
		f.sql.timedUpsert = fmt.Sprintf(timedUpsertPostgreSQL, f.sql.upsert, f.sql.hasWaitedLong)
	}
	return nil
}

func ceilSeconds(d time.Duration) int64 { return int64((d + time.Second - 1) / time.Second) }
