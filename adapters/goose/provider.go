package gooselock

import (
	"context"
	"database/sql"
	"errors"
	"io/fs"
	"sync"
	"time"

	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"
	"github.com/pressly/goose/v3/lock"

	"github.com/quorumlock/quorumlock"
)

// unlockTimeout bounds how long a provider waits for its release to be confirmed.
const unlockTimeout = 5 * time.Second

// NewProvider is like goose.NewProvider, but the provider migrates under the named lock. The name must be the same on
// all replicas and different for each database. store determines the dialect and the name of goose's table: see
// database.NewStore. opts must not include goose.WithStore, WithLocker or WithSessionLocker.
func NewProvider(node *quorumlock.Node, name string, store database.Store, db *sql.DB, files fs.FS, opts ...goose.ProviderOption) (*goose.Provider, error) {
	if store == nil {
		return nil, errors.New("gooselock: store must not be nil")
	}
	l := &locker{node: node, name: name}
	p, err := goose.NewProvider(goose.DialectCustom, db, files, append([]goose.ProviderOption{goose.WithSessionLocker(l), goose.WithStore(guardedStore{store, l})}, opts...)...)
	if err != nil {
		return nil, err
	}
	l.unversioned = isUnversioned(p)
	return p, nil
}

// isUnversioned reports whether p has goose.WithDisableVersioning. Options are opaque, but such a provider fails
// GetDBVersion before it checks ctx. Any other provider fails on the canceled ctx, before it connects.
func isUnversioned(p *goose.Provider) bool {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_, err := p.GetDBVersion(ctx)
	return !errors.Is(err, context.Canceled)
}

var _ lock.SessionLocker = (*locker)(nil)

// A locker is one provider's lock.SessionLocker.
type locker struct {
	node *quorumlock.Node
	name string
	// unversioned is set if versioning is disabled. goose then never calls the store, so guardedStore cannot check the
	// lock.
	unversioned bool
	// mu is held from SessionLock to SessionUnlock, because a provider can start its next call before the previous one
	// has unlocked.
	mu   sync.Mutex
	hold *quorumlock.Hold // guarded by mu
}

// SessionLock acquires the cluster lock. conn is the connection on which goose migrates; no database lock is taken on
// it.
func (l *locker) SessionLock(ctx context.Context, conn *sql.Conn) (err error) {
	l.mu.Lock()
	if l.hold, err = l.node.Acquire(ctx, l.name); err != nil {
		l.mu.Unlock()
		return err
	}
	_, _ = l.hold.Context(context.Background()) // marks the hold as in use until its release, so that Node.Shutdown waits for the migration
	if l.unversioned {
		go closeOnLoss(l.hold, conn)
	}
	return nil
}

// closeOnLoss closes conn if the lock is lost, so that all later transactions and statements fail. Close cannot
// interrupt one that is in progress.
func closeOnLoss(hold *quorumlock.Hold, conn *sql.Conn) {
	<-hold.Done()
	if errors.Is(hold.Err(), quorumlock.ErrLost) {
		_ = conn.Close()
	}
}

// SessionUnlock releases the cluster lock. It reports a lost lock only if versioning is disabled, since otherwise
// guardedStore has already failed any migration that tried to record its version after the loss. An unconfirmed release
// continues in the background.
func (l *locker) SessionUnlock(ctx context.Context, _ *sql.Conn) error {
	defer l.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, unlockTimeout)
	defer cancel()
	if err := l.hold.Release(ctx); l.unversioned && errors.Is(err, quorumlock.ErrLost) {
		return err
	}
	return nil
}

// A guardedStore records or deletes a version only while the lock is held. goose calls it in the migration's
// transaction, so its error rolls the migration back.
type guardedStore struct {
	database.Store
	locker *locker
}

func (s guardedStore) Insert(ctx context.Context, db database.DBTxConn, r database.InsertRequest) error {
	if r.Version != 0 { // version 0 is inserted with the table, which HasPending creates without the lock
		if err := s.locker.hold.Err(); err != nil {
			return err
		}
	}
	return s.Store.Insert(ctx, db, r)
}

func (s guardedStore) Delete(ctx context.Context, db database.DBTxConn, version int64) error {
	if err := s.locker.hold.Err(); err != nil {
		return err
	}
	return s.Store.Delete(ctx, db, version)
}

// TableExists forwards an optional method that goose looks for on a database.Store. Without it, goose finds out by a
// query that fails if the table is missing.
func (s guardedStore) TableExists(ctx context.Context, db database.DBTxConn) (bool, error) {
	if store, ok := s.Store.(database.StoreExtender); ok {
		return store.TableExists(ctx, db)
	}
	return false, errors.ErrUnsupported
}
