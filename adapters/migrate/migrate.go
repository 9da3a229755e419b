package migratelock

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/golang-migrate/migrate/v4"
	"github.com/golang-migrate/migrate/v4/database"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
)

// Do runs fn while it holds the lock of a name, which must be the same on all replicas and another one for
// each database. fn makes a migrate.Migrate of the driver that it is given, and calls its methods. That
// driver begins no migration once the lock is lost or ctx has ended. Do not keep it. Its Lock and
// Unlock do not reach the database: this lock replaces the driver's own.
//
// Do returns fn's error, except that migrate.ErrNoChange is none: another replica was first. For the errors
// of the lock see quorumlock.Node.Do. It does not close the driver.
func Do(ctx context.Context, node *quorumlock.Node, name string, driver database.Driver, fn func(database.Driver) error) error {
	return node.Do(ctx, name, func(ctx context.Context, _ fencing.Token) error {
		if err := fn(&guarded{Driver: driver, held: ctx}); !errors.Is(err, migrate.ErrNoChange) {
			return err
		}
		return nil
	})
}

// A guarded driver asks whether the lock is held before anything begins.
type guarded struct {
	database.Driver
	held   context.Context
	locked atomic.Bool
}

// Lock leaves out the driver's own lock. That of PostgreSQL belongs to a session, so behind a pooler Unlock may reach
// another session and leave it held.
func (d *guarded) Lock() error {
	if d.held.Err() != nil {
		return context.Cause(d.held)
	}
	if !d.locked.CompareAndSwap(false, true) {
		return database.ErrLocked
	}
	return nil
}

func (d *guarded) Unlock() error {
	if !d.locked.CompareAndSwap(true, false) {
		return database.ErrNotLocked
	}
	return nil
}

// SetVersion is called with dirty before each migration, and without it afterwards: what has been run is
// recorded in any case.
func (d *guarded) SetVersion(version int, dirty bool) error {
	if dirty && d.held.Err() != nil {
		return context.Cause(d.held)
	}
	return d.Driver.SetVersion(version, dirty)
}

func (d *guarded) Drop() error {
	if d.held.Err() != nil {
		return context.Cause(d.held)
	}
	return d.Driver.Drop()
}
