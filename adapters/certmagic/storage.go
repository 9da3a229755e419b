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
	// prefix begins the names of all locks, so that they do not meet the application's own.
	prefix = "certmagic/"
	// unlockWait bounds how long Unlock waits until the release is confirmed.
	unlockWait = 5 * time.Second
)

var (
	_ certmagic.Storage   = (*Storage)(nil)
	_ certmagic.TryLocker = (*Storage)(nil)
)

// A Storage is a certmagic.Storage whose locks are those of a quorumlock cluster.
type Storage struct {
	certmagic.Storage // has the certificates
	node              *quorumlock.Node

	mu *sync.Mutex // a pointer: Store is in the method set of the value, as in earlier releases
	// holds are the locks by the name that certmagic gives, the oldest first. A name has several only if all but
	// the last were lost, and each has its Unlock still to come.
	holds map[string][]*quorumlock.Hold
	// firsts are the pairs that are half stored, by directory.
	firsts map[string][]file
}

// NewStorage returns a Storage that keeps the certificates in another one, which all replicas must share.
func NewStorage(node *quorumlock.Node, certificates certmagic.Storage) *Storage {
	return &Storage{Storage: certificates, node: node, mu: new(sync.Mutex), holds: make(map[string][]*quorumlock.Hold), firsts: make(map[string][]file)}
}

// Lock takes the lock of a name, and waits in arrival order until it is free or ctx ends.
func (s *Storage) Lock(ctx context.Context, name string) error {
	h, err := s.node.Acquire(ctx, prefix+name)
	if err == nil {
		s.keep(name, h)
	}
	return err
}

// TryLock takes the lock of a name if it is free.
func (s *Storage) TryLock(ctx context.Context, name string) (bool, error) {
	h, err := s.node.TryAcquire(ctx, prefix+name)
	if errors.Is(err, quorumlock.ErrHeld) {
		return false, nil
	}
	if err == nil {
		s.keep(name, h)
	}
	return err == nil, err
}

func (s *Storage) keep(name string, h *quorumlock.Hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holds[name] = append(s.holds[name], h)
}

// Unlock gives the lock to the next waiter. A release that is not confirmed continues in the background.
func (s *Storage) Unlock(ctx context.Context, name string) error {
	if h := s.oldest(name); h != nil {
		ctx, cancel := context.WithTimeout(ctx, unlockWait)
		defer cancel()
		_ = h.Release(ctx)
	}
	return nil
}

// oldest forgets and returns the oldest hold of a name. So the late Unlock of a holder that lost the lock does not
// release the next one's.
func (s *Storage) oldest(name string) *quorumlock.Hold {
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
