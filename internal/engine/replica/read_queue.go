package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// maxReadsInFlight bounds a replica's ReadIndex requests in flight. It is divided among the groups, but each group gets
// at least one.
const maxReadsInFlight = 16

// A readQueue limits the ReadIndex requests of one group. Each request costs the leader a heartbeat to every voter, so
// unlimited reads would saturate a slow network and delay all other messages without bound. Callers beyond the limit
// share the next request. That is linearizable, because the request is sent after all of them have called.
type readQueue struct {
	read    func(context.Context) error // makes one request, with its own timeout
	overdue func() time.Duration        // time after which a request in flight is presumed lost
	permits chan struct{}               // semaphore for the requests in flight

	mu       sync.Mutex
	next     *readBatch                 // the batch that is waiting for a permit, or nil
	inFlight []*context.CancelCauseFunc // ends each request in flight, oldest first
}

// A readBatch is a request that several callers share.
type readBatch struct {
	callers int // guarded by readQueue.mu
	cancel  context.CancelFunc
	done    chan struct{}
	err     error
}

func newReadQueue(groups int, read func(context.Context) error, overdue func() time.Duration) *readQueue {
	return &readQueue{read: read, overdue: overdue, permits: make(chan struct{}, max(1, maxReadsInFlight/groups))}
}

// do returns the result of a ReadIndex request that was sent after do was called.
func (q *readQueue) do(ctx context.Context) error {
	select {
	case q.permits <- struct{}{}:
		defer func() { <-q.permits }()
		return q.request(ctx)
	default:
	}
	b := q.join()
	defer q.leave(b)
	select {
	case <-b.done:
		return b.err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", raft.ErrOutcomeUnknown, ctx.Err()) // the general error for an abandoned request
	}
}

var errOvertaken = errors.New("a later ReadIndex request has succeeded")

// request makes one request. It also succeeds once a later one does, which was sent after this call too. When one
// heartbeat confirms several requests of followers, dragonboat answers only the last.
func (q *readQueue) request(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	q.mu.Lock()
	q.inFlight = append(q.inFlight, &cancel)
	q.mu.Unlock()
	err := q.read(ctx)

	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.inFlight, &cancel)
	if err == nil {
		for _, cancelEarlier := range q.inFlight[:i] {
			(*cancelEarlier)(errOvertaken)
		}
	}
	if q.inFlight = slices.Delete(q.inFlight, i, i+1); context.Cause(ctx) == errOvertaken {
		return nil
	}
	return err
}

func (q *readQueue) join() *readBatch {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.next == nil {
		ctx, cancel := context.WithCancel(context.Background())
		q.next = &readBatch{cancel: cancel, done: make(chan struct{})}
		go q.send(ctx, q.next)
	}
	q.next.callers++
	return q.next
}

// leave removes a caller from b. The last caller cancels the request, so that a lost request does not delay retries.
func (q *readQueue) leave(b *readBatch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if b.callers--; b.callers == 0 {
		q.sealLocked(b)
		b.cancel()
	}
}

// sealLocked closes b to new callers. The caller must hold q.mu.
func (q *readQueue) sealLocked(b *readBatch) {
	if q.next == b {
		q.next = nil
	}
}

// send makes the request for b once a permit is free. It proceeds without a permit when the requests in flight are
// overdue, because a lost request keeps its permit until it times out.
func (q *readQueue) send(ctx context.Context, b *readBatch) {
	overdue := time.NewTimer(q.overdue())
	defer overdue.Stop()
	select {
	case q.permits <- struct{}{}:
		defer func() { <-q.permits }()
	case <-overdue.C:
	case <-ctx.Done():
		return
	}
	q.mu.Lock()
	q.sealLocked(b)
	q.mu.Unlock()
	b.err = q.request(ctx)
	close(b.done)
}
