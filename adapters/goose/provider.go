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

// unlockWait bounds how long a provider waits until its release is confirmed.
const unlockWait = 5 * time.Second

// NewProvider is goose.NewProvider with a lock, whose name must be the same on all replicas and another one
// for each database. The store has the dialect and the name of goose's table: see database.NewStore. The
// options may not include goose.WithStore, WithLocker and WithSessionLocker.
func NewProvider(node *quorumlock.Node, name string, store database.Store, db *sql.DB, files fs.FS, opts ...goose.ProviderOption) (*goose.Provider, error) {
	if store == nil {
		return nil, errors.New("gooselock: store must not be nil")
	}
	l := &locker{node: node, name: name}
	p, err := goose.NewProvider(goose.DialectCustom, db, files, append([]goose.ProviderOption{goose.WithSessionLocker(l), goose.WithStore(guarded{store, l})}, opts...)...)
	if err != nil {
		return nil, err
	}
	l.unversioned = isUnversioned(p)
	return p, nil
}

// isUnversioned reports whether p has goose.WithDisableVersioning. Options are opaque, but such a provider refuses
// GetDBVersion before it looks at ctx. Any other stops at the canceled ctx, before it connects.
func isUnversioned(p *goose.Provider) bool {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_, err := p.GetDBVersion(ctx)
	return !errors.Is(err, context.Canceled)
}

var _ lock.SessionLocker = (*locker)(nil)

// A locker is the lock of one provider.
type locker struct {
	node *quorumlock.Node
	name string
	// unversioned says that goose never calls the store, which therefore cannot check the lock.
	unversioned bool
	// turn is held from SessionLock to SessionUnlock: a provider begins its next call before it has unlocked after the last.
	turn sync.Mutex
	hold *quorumlock.Hold // guarded by turn
}

// SessionLock is given the connection on which goose migrates, and takes no lock in the database.
func (l *locker) SessionLock(ctx context.Context, conn *sql.Conn) (err error) {
	l.turn.Lock()
	if l.hold, err = l.node.Acquire(ctx, l.name); err != nil {
		l.turn.Unlock()
		return err
	}
	if l.unversioned {
		go closeAtLoss(l.hold, conn)
	}
	return nil
}

// closeAtLoss makes all later transactions and statements on conn fail. Close cannot end the one under way.
func closeAtLoss(hold *quorumlock.Hold, conn *sql.Conn) {
	<-hold.Done()
	if errors.Is(hold.Err(), quorumlock.ErrLost) {
		_ = conn.Close()
	}
}

// SessionUnlock reports a loss only without versioning: with it, the store has refused every later migration. A
// release that is not confirmed continues in the background.
func (l *locker) SessionUnlock(ctx context.Context, _ *sql.Conn) error {
	defer l.turn.Unlock()
	ctx, cancel := context.WithTimeout(ctx, unlockWait)
	defer cancel()
	if err := l.hold.Release(ctx); l.unversioned && errors.Is(err, quorumlock.ErrLost) {
		return err
	}
	return nil
}

// A guarded store records no version without the lock. The error rolls the migration back, whose transaction this is.
type guarded struct {
	database.Store
	locker *locker
}

func (s guarded) Insert(ctx context.Context, db database.DBTxConn, r database.InsertRequest) error {
	if r.Version != 0 { // which comes with the table: HasPending makes it too, without the lock
		if err := s.locker.hold.Err(); err != nil {
			return err
		}
	}
	return s.Store.Insert(ctx, db, r)
}

func (s guarded) Delete(ctx context.Context, db database.DBTxConn, version int64) error {
	if err := s.locker.hold.Err(); err != nil {
		return err
	}
	return s.Store.Delete(ctx, db, version)
}

// TableExists saves goose a query that fails. It looks for this method beside those of a database.Store.
func (s guarded) TableExists(ctx context.Context, db database.DBTxConn) (bool, error) {
	if store, ok := s.Store.(database.StoreExtender); ok {
		return store.TableExists(ctx, db)
	}
	return false, errors.ErrUnsupported
}
