package certmagiclock

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/caddyserver/certmagic"

	"github.com/quorumlock/quorumlock"
)

const (
	// prefix is prepended to all lock names, so that they do not collide with the application's own.
	prefix = "certmagic/"
	// unlockTimeout bounds how long Unlock waits for the release to be confirmed.
	unlockTimeout = 5 * time.Second
)

var (
	_ certmagic.Storage   = (*Storage)(nil)
	_ certmagic.TryLocker = (*Storage)(nil)
)

// A Storage is a certmagic.Storage that takes its locks in a quorumlock cluster.
type Storage struct {
	certmagic.Storage // stores the certificates
	node              *quorumlock.Node

	// mu is a pointer because the method Store, in pairs.go, has a value receiver, which existing callers rely on.
	mu *sync.Mutex
	// holds maps certmagic's lock names to holds (acquired cluster locks), oldest first. A name has several holds only
	// if all but the last were lost and have not been unlocked yet.
	holds map[string][]*quorumlock.Hold
	// certmagic writes a private key and then its certificate, or an account and then its private key. pendingFiles
	// keeps the first of the two files, by directory, until the second is written. See Store.
	pendingFiles map[string][]pendingFile
}

// NewStorage returns a Storage that takes its locks through node and stores its files in certificates, which all
// replicas must share.
func NewStorage(node *quorumlock.Node, certificates certmagic.Storage) *Storage {
	return &Storage{Storage: certificates, node: node, mu: new(sync.Mutex), holds: make(map[string][]*quorumlock.Hold), pendingFiles: make(map[string][]pendingFile)}
}

// Lock takes the named lock, waiting in arrival order until it is free or ctx ends.
func (s *Storage) Lock(ctx context.Context, name string) error {
	h, err := s.node.Acquire(ctx, prefix+name)
	if err == nil {
		s.addHold(name, h)
	}
	return err
}

// TryLock takes the named lock if it is free.
func (s *Storage) TryLock(ctx context.Context, name string) (bool, error) {
	h, err := s.node.TryAcquire(ctx, prefix+name)
	if errors.Is(err, quorumlock.ErrHeld) {
		return false, nil
	}
	if err == nil {
		s.addHold(name, h)
	}
	return err == nil, err
}

func (s *Storage) addHold(name string, h *quorumlock.Hold) {
	_, _ = h.Context(context.Background()) // marks the hold as in use until its release, so that Node.Shutdown waits for Unlock
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holds[name] = append(s.holds[name], h)
}

// Unlock releases the named lock, and always returns nil. A release that is not confirmed continues in the background.
func (s *Storage) Unlock(ctx context.Context, name string) error {
	if h := s.popOldestHold(name); h != nil {
		ctx, cancel := context.WithTimeout(ctx, unlockTimeout)
		defer cancel()
		_ = h.Release(ctx)
	}
	return nil
}

// popOldestHold removes and returns the oldest hold of a name, or nil. Taking the oldest keeps the late Unlock of a
// holder that lost the lock from releasing its successor's hold.
func (s *Storage) popOldestHold(name string) *quorumlock.Hold {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.holds[name]
	switch len(all) {
	case 0:
		return nil
	case 1:
		delete(s.holds, name)
	default:
		s.holds[name] = all[1:]
	}
	return all[0]
}
