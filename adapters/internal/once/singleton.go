package once

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock"
)

// A Singleton keeps the runs of one job from overlapping in the cluster, by a lock
// that is held during each. Begin a run only after its time was claimed: replicas
// that would lose the claim must not make the winner find the lock held.
type Singleton struct {
	node     *quorumlock.Node
	lock     string
	patience time.Duration
}

// NewSingleton makes the Singleton of a job. A request that does not wait for
// another run is given up after patience.
func NewSingleton(node *quorumlock.Node, job string, patience time.Duration) *Singleton {
	// The job's own name is left to the job, which may well take a lock of that name.
	const prefix = "singleton-job/"
	lock := prefix + job
	if len(lock) > quorumlock.MaxNameLen {
		lock = fmt.Sprintf("%s%x", prefix, sha256.Sum256([]byte(job)))
	}
	return &Singleton{node: node, lock: lock, patience: patience}
}

// TryBegin begins a run, which lasts until end is called. The error matches
// quorumlock.ErrHeld if another is under way.
func (s *Singleton) TryBegin(ctx context.Context) (end func(context.Context) error, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.patience)
	defer cancel()
	return s.begun(s.node.TryAcquire(ctx, s.lock))
}

// Begin is like TryBegin, but waits for the other runs until ctx ends.
func (s *Singleton) Begin(ctx context.Context) (end func(context.Context) error, err error) {
	return s.begun(s.node.Acquire(ctx, s.lock))
}

func (s *Singleton) begun(hold *quorumlock.Hold, err error) (func(context.Context) error, error) {
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, s.patience) // the release then goes on in the background
		defer cancel()
		return hold.Release(ctx)
	}, nil
}
