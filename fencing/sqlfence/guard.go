package sqlfence

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/fencing"
)

// Guard returns a fencing.Guard that admits each token in a short transaction
// of its own. Its tokens outlive the process. Use it for a check before a
// request is handled, as in httpfence.Handler.
//
// The check ends before anything is written, so a newer token may be admitted
// in between. To protect a write to the same database, call Admit again in its
// transaction.
func (f *Fence) Guard(db *sql.DB) fencing.Guard { return guard{f, db} }

type guard struct {
	fence *Fence
	db    *sql.DB
}

func (g guard) Admit(ctx context.Context, resource string, t fencing.Token) (err error) {
	// Before a connection is taken for what cannot succeed.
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
	// This transaction reads and writes nothing else: its snapshot does not
	// matter, and others have nothing of it to miss.
	if err := g.fence.admit(ctx, tx, resource, t, g.fence.admitByRaising); err != nil {
		_ = tx.Rollback() // there is nothing in it, and err says more
		return err
	}
	if err := tx.Commit(); err != nil {
		return fmt.Errorf("sqlfence: commit: %w", err)
	}
	return nil
}
