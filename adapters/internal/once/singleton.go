package once

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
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
	onLost   func(error)
}

// NewSingleton makes the Singleton of a job. A request that does not wait for
// another run is given up after patience. If the lock is lost during a run, onLost is
// called at once, from another goroutine, with an error that matches quorumlock.ErrLost.
func NewSingleton(node *quorumlock.Node, job string, patience time.Duration, onLost func(error)) *Singleton {
	return &Singleton{node: node, lock: singletonLock(job), patience: patience, onLost: onLost}
}

// singletonLock returns the name of a job's lock. It begins as the job's does, since
// permissions and quotas go by prefix. The job's own name is left to the job, which may
// well take a lock of that name.
func singletonLock(job string) string {
	const suffix = "#singleton" // without a slash, which would turn "fast" into "fast/"
	head := job
	// The lock must be a strict one, and the fast tier keeps "fast tier/" for itself.
	if strings.HasPrefix(job, quorumlock.FastPrefix) || strings.HasPrefix(job, "fast tier/") {
		head = "singleton-job/" + job
	} else if len(job+suffix) <= quorumlock.MaxNameLen {
		return job + suffix
	}
	tail := fmt.Sprintf("%s-%x", suffix, sha256.Sum256([]byte(job)))
	head = head[:min(len(head), quorumlock.MaxNameLen-len(tail))]
	return strings.ToValidUTF8(head, "") + tail // the cut may have split a character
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
	ending, watched := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(watched)
		select {
		case <-hold.Done():
		case <-ending:
		}
		if err := hold.Err(); errors.Is(err, quorumlock.ErrLost) {
			s.onLost(fmt.Errorf("another run may overlap this one: %w", err))
		}
	}()
	return func(ctx context.Context) error {
		close(ending)
		<-watched
		ctx, cancel := context.WithTimeout(ctx, s.patience) // the release then goes on in the background
		defer cancel()
		return hold.Release(ctx)
	}, nil
}
