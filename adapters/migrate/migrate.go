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

// Do runs fn while it holds the named lock. The name must be the same on all replicas and different for each database.
// fn should build a migrate.Migrate from the driver that it receives, and must not retain that driver. The driver
// starts no migration once the lock is lost or ctx has ended. Its Lock and Unlock do not reach the database, because
// the cluster lock replaces the driver's own.
//
// Do returns fn's error, except that it returns nil for migrate.ErrNoChange, which means that another replica migrated
// first. For the lock's errors, see quorumlock.Node.Do. Do does not close the driver.
func Do(ctx context.Context, node *quorumlock.Node, name string, driver database.Driver, fn func(database.Driver) error) error {
	return node.Do(ctx, name, func(ctx context.Context, _ fencing.Token) error {
		if err := fn(&guardedDriver{Driver: driver, holdCtx: ctx}); !errors.Is(err, migrate.ErrNoChange) {
			return err
		}
		return nil
	})
}

// A guardedDriver checks that the cluster lock is still held. It checks at three points: in its Lock method, before
// each migration, and before Drop. Its other methods do not check.
type guardedDriver struct {
	database.Driver
	holdCtx context.Context // canceled when the cluster lock is lost or Do's ctx ends
	locked  atomic.Bool     // set between Lock and Unlock
}

// Lock skips the driver's own lock. PostgreSQL's advisory lock belongs to a session, so behind a pooler Unlock may
// reach a different session and leave the lock held.
func (d *guardedDriver) Lock() error {
	if d.holdCtx.Err() != nil {
		return context.Cause(d.holdCtx)
	}
	if !d.locked.CompareAndSwap(false, true) {
		return database.ErrLocked
	}
	return nil
}

func (d *guardedDriver) Unlock() error {
	if !d.locked.CompareAndSwap(true, false) {
		return database.ErrNotLocked
	}
	return nil
}

// SetVersion records the version. migrate calls it with dirty set before each migration, and with dirty cleared
// afterward. Only the call with dirty set checks the lock, so that a completed migration is always recorded.
func (d *guardedDriver) SetVersion(version int, dirty bool) error {
	if dirty && d.holdCtx.Err() != nil {
		return context.Cause(d.holdCtx)
	}
	return d.Driver.SetVersion(version, dirty)
}

func (d *guardedDriver) Drop() error {
	if d.holdCtx.Err() != nil {
		return context.Cause(d.holdCtx)
	}
	return d.Driver.Drop()
}
