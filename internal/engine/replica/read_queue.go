package replica

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// maxReadsInFlight is how many ReadIndex requests a replica may have in flight. The groups share it, but each may have one.
const maxReadsInFlight = 16

// A readQueue limits the ReadIndex requests of one group. Each costs the leader a heartbeat to every voter, so unlimited reads
// would fill a narrow path, and delay all other messages without bound. Callers beyond the limit share the next request.
// That is linearizable, since it is sent after all of them have called.
type readQueue struct {
	read    func(context.Context) error // makes one request, and has a timeout of its own
	overdue func() time.Duration        // after how long a request in flight was probably lost
	permits chan struct{}               // has a token for each request in flight

	mu   sync.Mutex
	next *readBatch // not sent yet; nil if nobody waits for a slot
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

// do returns the result of a request that was sent after the call.
func (q *readQueue) do(ctx context.Context) error {
	select {
	case q.permits <- struct{}{}:
		defer func() { <-q.permits }()
		return q.read(ctx)
	default:
	}
	b := q.join()
	defer q.leave(b)
	select {
	case <-b.done:
		return b.err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", raft.ErrUnknown, ctx.Err())
	}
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

// leave cancels a batch with its last caller, so that a lost request does not hold up their retries.
func (q *readQueue) leave(b *readBatch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if b.callers--; b.callers == 0 {
		q.sealLocked(b)
		b.cancel()
	}
}

// sealLocked has later callers form another batch.
func (q *readQueue) sealLocked(b *readBatch) {
	if q.next == b {
		q.next = nil
	}
}

// send waits for a slot, but not for requests that are overdue: a lost one keeps its slot until it times out.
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
	b.err = q.read(ctx)
	close(b.done)
}
