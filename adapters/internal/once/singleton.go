package once

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
)

// A Singleton keeps the runs of one job from overlapping in the cluster, by holding a lock during each run. Begin a run
// only after Claims.Claim has reserved that run for this replica. Otherwise a replica that will not run the job could
// hold the lock when the replica that runs it needs the lock.
type Singleton struct {
	node    *quorumlock.Node
	job     string
	lock    string
	timeout time.Duration
	onLost  func(error)
}

// NewSingleton returns the Singleton for a job. timeout bounds TryBegin and the wait for a release. If the lock is lost
// during a run, onLost is called immediately, from another goroutine, with an error that matches quorumlock.ErrLost.
func NewSingleton(node *quorumlock.Node, job string, timeout time.Duration, onLost func(error)) *Singleton {
	return &Singleton{node: node, job: job, lock: singletonLock(job), timeout: timeout, onLost: onLost}
}

// singletonLock returns the name of a job's lock. It normally starts with the job's name, since permissions and quotas
// apply by prefix. It differs from the job's name, since the job may take a lock of that name itself.
func singletonLock(job string) string {
	// The lock must stay out of the fast tier, whose locks are not replicated. That tier reserves two prefixes:
	// FastPrefix ("fast/") for its locks, and "fast tier/" for internal use. The suffix has no slash, so that a job
	// named "fast" does not produce such a prefix.
	const suffix = cron.LockSuffix
	head := job
	if strings.HasPrefix(job, quorumlock.FastPrefix) || strings.HasPrefix(job, "fast tier/") {
		head = "singleton-job/" + job
	} else if len(job+suffix) <= quorumlock.MaxNameLen {
		return job + suffix
	}
	tail := fmt.Sprintf("%s-%x", suffix, sha256.Sum256([]byte(job)))
	head = head[:min(len(head), quorumlock.MaxNameLen-len(tail))]
	return strings.ToValidUTF8(head, "") + tail // truncation may have split a character
}

// TryBegin begins a run, which lasts until end is called. The error matches quorumlock.ErrHeld if another run is in
// progress. The user has asked for that skip, so the adapters pass it to no callback.
//
// After an error, the run is reported as skipped, unless IsRefusal leaves that to the caller.
func (s *Singleton) TryBegin(ctx context.Context) (end func(context.Context) error, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	for {
		hold, err := s.node.TryAcquire(ctx, s.lock)
		if !errors.Is(err, quorumlock.ErrNoQuorum) || ctx.Err() != nil {
			return s.watchHold(hold, err)
		}
		// The run is claimed, so no other process makes it up. It is worth waiting for the end of an outage.
		select {
		case <-time.After(retryDelay):
		case <-ctx.Done():
		}
	}
}

// Begin is like TryBegin, but waits for the other runs until ctx ends.
func (s *Singleton) Begin(ctx context.Context) (end func(context.Context) error, err error) {
	return s.watchHold(s.node.Acquire(ctx, s.lock))
}

// IsRefusal reports whether err means that this process may not take the lock. The caller must then call Abandon.
func IsRefusal(err error) bool {
	return errors.Is(err, quorumlock.ErrDenied) || errors.Is(err, quorumlock.ErrQuota)
}

// watchHold takes the result of an acquire, watches the hold for a loss, and returns the function that ends the run.
func (s *Singleton) watchHold(hold *quorumlock.Hold, err error) (func(context.Context) error, error) {
	if err != nil {
		if !IsRefusal(err) {
			s.Abandon(err)
		}
		return nil, err
	}
	_, endUse := hold.Context(context.Background()) // Shutdown would free a lock without a context while the job still runs
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		select {
		case <-hold.Done():
		case <-stop:
		}
		if err := hold.Err(); errors.Is(err, quorumlock.ErrLost) {
			s.onLost(fmt.Errorf("another run may overlap this one: %w", err))
		}
	}()
	return func(ctx context.Context) error {
		defer endUse()
		close(stop)
		<-stopped
		ctx, cancel := context.WithTimeout(ctx, s.timeout) // after that the release continues in the background
		defer cancel()
		return hold.Release(ctx)
	}, nil
}
