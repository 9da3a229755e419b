package sqlfence

import (
	"context"
	"database/sql"
	"errors"

	"github.com/quorumlock/quorumlock/fencing"
)

// Guard returns a fencing.Guard that admits each token in a separate short transaction, so the tokens outlive the
// process. Use it for a check before a request is handled, as in httpfence.Handler. Concurrent checks of one resource
// take turns, whatever the database's default isolation level.
//
// The check commits before anything is written, so a newer token may be admitted in between. To protect a write to the
// same database, also call [Fence.Admit] with the writing transaction.
func (f *Fence) Guard(db *sql.DB) fencing.Guard { return guard{f, db} }

type guard struct {
	fence *Fence
	db    *sql.DB
}

func (g guard) Admit(ctx context.Context, resource string, t fencing.Token) (err error) {
	// Validate first, to avoid taking a connection for a call that cannot succeed.
	if err := fencing.Check(ctx, resource, t); err != nil {
		return err
	}
	if g.db == nil {
		return errors.New("sqlfence: nil database")
	}
	return g.fence.Transact(ctx, g.db, &sql.TxOptions{Isolation: g.isolation()}, func(tx *sql.Tx) error {
		return g.fence.admit(ctx, tx, resource, t, g.admitMySQL)
	})
}

// isolation returns a level at which an admission waits for a concurrent one. At the database's default, it might fail.
func (g guard) isolation() sql.IsolationLevel {
	switch g.fence.dialect {
	case PostgreSQL:
		return sql.LevelReadCommitted
	case MySQL:
		return sql.LevelRepeatableRead // at read committed, a server with binlog_format = STATEMENT refuses to write
	}
	return sql.LevelDefault
}

// admitMySQL skips the snapshot check of Fence.Admit, since tx touches nothing but the token.
func (g guard) admitMySQL(ctx context.Context, tx *sql.Tx, resource string, t fencing.Token) error {
	return g.fence.lockMySQL(ctx, tx, func() error { return g.fence.admitMySQL(ctx, tx, resource, t) })
}
