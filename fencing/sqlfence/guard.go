package sqlfence

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/fencing"
)

// Guard returns a fencing.Guard that admits each token in a separate short transaction, so the tokens outlive the
// process. Use it for a check before a request is handled, as in httpfence.Handler.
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
	tx, err := g.db.BeginTx(ctx, nil)
	if err != nil {
		return fmt.Errorf("sqlfence: begin: %w", err)
	}
	// The last argument is the strategy for MySQL; other databases ignore it. Fence.Admit would also check that MySQL's
	// repeatable-read view of the data is current. That is unnecessary here, since tx touches nothing but the token.
	if err := g.fence.admit(ctx, tx, resource, t, g.fence.admitMySQL); err != nil {
		_ = tx.Rollback() // nothing was written, and err is the more useful error
		return err
	}
	if err := tx.Commit(); err != nil {
		return fmt.Errorf("sqlfence: commit: %w", err)
	}
	return nil
}
