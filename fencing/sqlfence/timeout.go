package sqlfence

import (
	"fmt"
	"time"
)

const (
	minIdleTimeout = time.Second // MySQL and TCP keepalives count in seconds
	maxIdleTimeout = 12 * time.Hour
)

// IdleTimeout makes the database roll back a fenced transaction, and close its connection, once the client has been
// silent for d. Without it, a holder whose machine dies after Admit can block the next holder for hours. With it, the
// resource is free about 1.5 times d after the death at the latest. docs/FENCING.md lists the exceptions.
//
// d must be between one second and 12 hours, and is rounded up to whole seconds. It limits each pause, not the length
// of a statement or of the transaction. Stricter limits of the session stay in force, and other transactions on the
// same connection are not affected.
//
// PostgreSQL must be version 9.6 or later. In MySQL and MariaDB, the transaction must come from [Fence.Transact], or
// Admit fails. In SQLite the option has no effect, since a process's locks end with it.
func IdleTimeout(d time.Duration) Option {
	return func(f *Fence) { f.idleTimeout = &d }
}

// applyIdleTimeout validates the option, and adds the statements that it needs.
func (f *Fence) applyIdleTimeout() error {
	if f.idleTimeout == nil {
		return nil
	}
	if d := *f.idleTimeout; d < minIdleTimeout || d > maxIdleTimeout {
		return fmt.Errorf("sqlfence: IdleTimeout is %v, but must be between %v and %v", d, minIdleTimeout, maxIdleTimeout)
	}
	if f.dialect == PostgreSQL {
		d := time.Duration(ceilSeconds(*f.idleTimeout)) * time.Second
		f.sql.setTimeouts = fmt.Sprintf(setTimeoutsPostgreSQL, d.Milliseconds(), ceilSeconds(d/2), ceilSeconds(d/4))
		f.sql.timedUpsert = fmt.Sprintf(timedUpsertPostgreSQL, f.sql.upsert, d.Milliseconds()/2)
	}
	return nil
}

func ceilSeconds(d time.Duration) int64 { return int64((d + time.Second - 1) / time.Second) }
