package redistier

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/redis/rueidis"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/holdctx"
)

const minTTL = 100 * time.Millisecond

// Options configure a Locker. The zero value selects the defaults. All processes must use the same TTL and Prefix.
type Options struct {
	// TTL is the length of a lock's lease. It bounds how long a lock stays held after its holder has died. At least 100
	// ms. Default: 10 s.
	TTL time.Duration
	// Prefix is the prefix of all keys and channels in Redis. Default: "quorumlock:".
	Prefix string
	// Owner identifies this process to others as the holder. Default: hostname/pid.
	Owner string
}

// A Locker takes locks in Redis. It is safe for concurrent use.
type Locker struct {
	shards     []*shard        // ordered by name
	ctx        context.Context // canceled by Shutdown
	cancel     context.CancelFunc
	lockerID   string // random; the prefix of every request ID
	owner      string
	requestSeq atomic.Uint64
}

// New returns a Locker that uses the primaries in shards, keyed by shard name. The names determine which shard stores a
// lock, so they must be the same in all processes, and must not change when an address does. The caller still owns the
// clients, and closes them after Shutdown. A Redis Cluster client is rejected with quorumlock.ErrInvalid, unless Prefix
// has a hash tag.
func New(shards map[string]rueidis.Client, o Options) (*Locker, error) {
	host, _ := os.Hostname()
	o.TTL = cmp.Or(o.TTL, quorumlock.DefaultSessionTTL)
	o.Prefix = cmp.Or(o.Prefix, "quorumlock:")
	o.Owner = cmp.Or(o.Owner, host+"/"+strconv.Itoa(os.Getpid()))
	if len(shards) == 0 {
		return nil, &quorumlock.InvalidError{What: "shards", Value: "none", Rule: "must have at least one Redis"}
	}
	if o.TTL < minTTL {
		return nil, &quorumlock.InvalidError{What: "TTL", Value: o.TTL.String(), Rule: "must be at least " + minTTL.String()}
	}
	for name, client := range shards {
		if err := checkClient(name, client, o.Prefix); err != nil {
			return nil, err
		}
	}
	l := &Locker{lockerID: rand.Text(), owner: o.Owner}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	for name, client := range shards {
		l.shards = append(l.shards, newShard(name, client, l.lockerID, o))
	}
	slices.SortFunc(l.shards, func(a, b *shard) int { return cmp.Compare(a.name, b.name) })
	for _, s := range l.shards {
		go s.listen(l.ctx)
		var renewing context.Context // outlasts l.ctx while Shutdown waits for work
		renewing, s.stopRenewals = context.WithCancel(context.Background())
		go s.renewLoop(renewing)
	}
	return l, nil
}

// checkClient rejects a nil client, and a Redis Cluster unless all keys hash to one slot: rueidis panics on a script
// whose keys span slots.
func checkClient(shard string, client rueidis.Client, prefix string) error {
	_, rest, _ := strings.Cut(prefix, "{")
	hashTag := strings.Index(rest, "}") > 0
	switch {
	case client == nil:
		return &quorumlock.InvalidError{What: "shard", Value: fmt.Sprintf("%.64q", shard), Rule: "must have a client"}
	case client.Mode() == rueidis.ClientModeCluster && !hashTag:
		return &quorumlock.InvalidError{What: "shard", Value: fmt.Sprintf("%.64q", shard),
			Rule: `must not be a Redis Cluster, unless Prefix has a hash tag such as "{quorumlock}:"`}
	}
	return nil
}

// Acquire implements Locks.
func (l *Locker) Acquire(ctx context.Context, name string) (Hold, error) {
	return l.acquire(ctx, name, true /* wait */)
}

// TryAcquire implements Locks.
func (l *Locker) TryAcquire(ctx context.Context, name string) (Hold, error) {
	return l.acquire(ctx, name, false /* wait */)
}

// Do implements Locks.
func (l *Locker) Do(ctx context.Context, name string, fn func(ctx context.Context, token fencing.Token) error) (err error) {
	if fn == nil {
		return &quorumlock.InvalidError{What: "fn", Value: "nil", Rule: "must not be nil"}
	}
	h, err := l.Acquire(ctx, name)
	if err != nil {
		return err
	}
	held, cancel := h.Context(ctx)
	defer func() {
		cancel()
		if lost := h.Release(ctx); errors.Is(lost, quorumlock.ErrLost) {
			err = holdctx.JoinLoss(ctx, err, lost)
		}
	}()
	if err := h.Err(); err != nil { // the hold was idle until it had a context, so Shutdown may have freed its lock
		return err
	}
	return fn(held, h.Token())
}

func (l *Locker) acquire(ctx context.Context, name string, wait bool) (Hold, error) {
	if name == "" || len(name) > quorumlock.MaxNameLen || !utf8.ValidString(name) {
		return nil, &quorumlock.InvalidError{What: "name", Value: strconv.Quote(name[:min(len(name), 64)]),
			Rule: fmt.Sprintf("must be 1 to %d bytes of UTF-8", quorumlock.MaxNameLen)}
	}
	s := l.shardOf(name)
	// The request ID ends with the owner's name, so that other processes can report who holds the lock.
	h := &hold{shard: s, name: name, id: fmt.Sprintf("%s.%d %s", l.lockerID, l.requestSeq.Add(1), l.owner)}
	if wait {
		if s.isHeldByCaller(ctx, name) {
			return nil, &quorumlock.InvalidError{What: "name", Value: fmt.Sprintf("%.64q", name),
				Rule: "is already held by the caller, which would wait for itself: locks are not reentrant"}
		}
		s.addWaiter(h)
		defer s.removeWaiter(h)
	}
	for {
		if l.ctx.Err() != nil {
			h.releaseInBackground()
			return nil, quorumlock.ErrClosed
		}
		res, err := h.sendAcquire(ctx, wait)
		switch {
		case err != nil:
			h.releaseInBackground()
			return nil, err
		case res.token > 0:
			if h.activate(res) { // marks the lock as held, and starts renewing it
				return h, nil
			}
			continue // the reply took so long that the lock may have expired, or Shutdown has started
		case !wait:
			return nil, res.heldError(name, nil /* ctxErr */)
		}
		expiry := time.NewTimer(res.holderLeaseLeft)
		select {
		case <-h.wake:
		case <-expiry.C: // the holder may have died
		case <-l.ctx.Done():
		case <-ctx.Done():
			h.releaseInBackground()
			return nil, res.heldError(name, ctx.Err())
		}
		expiry.Stop()
	}
}

// isHeldByCaller reports whether ctx ends with a hold of the lock. A call that waits for that lock can never succeed.
func (s *shard) isHeldByCaller(ctx context.Context, name string) bool {
	for outer := range holdctx.Holds(ctx) {
		if h, ok := outer.(*hold); ok && h.shard == s && h.name == name && h.Err() == nil && holdctx.EndsWith(ctx, h) {
			return true
		}
	}
	return false
}

// shardOf returns the shard that stores a lock, by rendezvous hashing.
func (l *Locker) shardOf(name string) *shard {
	return slices.MaxFunc(l.shards, func(a, b *shard) int { return cmp.Compare(a.weight(name), b.weight(name)) })
}
