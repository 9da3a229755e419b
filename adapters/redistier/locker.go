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

// Options configure a Locker. The zero value is the default. All processes need the same TTL and Prefix.
type Options struct {
	// TTL is the time within which a lock is free if its holder has died. At least 100 ms.
	// Default: 10 s.
	TTL time.Duration
	// Prefix is what all keys and channels in Redis begin with. Default: "quorumlock:".
	Prefix string
	// Owner is who others see as the holder. Default: hostname/pid.
	Owner string
}

// A Locker takes locks in Redis. It is safe for concurrent use.
type Locker struct {
	shards  []*shard // ordered by name
	ctx     context.Context
	end     context.CancelFunc
	process string // unique, and the beginning of every claim's id
	owner   string
	claims  atomic.Uint64
}

// New returns a Locker over the primaries in shards, by name. Their names decide which lock is
// where, so they must be the same in all processes, and stay when an address changes. The clients
// remain the caller's: close them after Shutdown. A client of a Redis Cluster is refused with
// quorumlock.ErrInvalid, unless Prefix has a hash tag.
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
	l := &Locker{process: rand.Text(), owner: o.Owner}
	l.ctx, l.end = context.WithCancel(context.Background())
	for name, client := range shards {
		l.shards = append(l.shards, newShard(name, client, l.process, o))
	}
	slices.SortFunc(l.shards, func(a, b *shard) int { return cmp.Compare(a.name, b.name) })
	for _, s := range l.shards {
		go s.listen(l.ctx)
		go s.renewUntil(l.ctx)
	}
	return l, nil
}

// checkClient refuses a Redis Cluster unless all keys have one slot: rueidis panics on a script with keys of several.
func checkClient(shard string, client rueidis.Client, prefix string) error {
	_, rest, _ := strings.Cut(prefix, "{")
	hashTag := strings.Index(rest, "}") > 0
	switch {
	case client == nil:
		return &quorumlock.InvalidError{What: "shard", Value: strconv.Quote(shard), Rule: "must have a client"}
	case client.Mode() == rueidis.ClientModeCluster && !hashTag:
		return &quorumlock.InvalidError{What: "shard", Value: strconv.Quote(shard),
			Rule: `must not be a Redis Cluster, unless Prefix has a hash tag such as "{quorumlock}:"`}
	}
	return nil
}

// Shutdown releases all locks and ends all waits. Later calls fail with quorumlock.ErrClosed.
func (l *Locker) Shutdown(ctx context.Context) error {
	l.end()
	errs := make([]error, len(l.shards))
	for i, s := range l.shards {
		errs[i] = s.close(ctx)
	}
	return errors.Join(errs...)
}

// Acquire implements Locks.
func (l *Locker) Acquire(ctx context.Context, name string) (Hold, error) {
	return l.acquire(ctx, name, true)
}

// TryAcquire implements Locks.
func (l *Locker) TryAcquire(ctx context.Context, name string) (Hold, error) {
	return l.acquire(ctx, name, false)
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
	return fn(held, h.Token())
}

func (l *Locker) acquire(ctx context.Context, name string, wait bool) (Hold, error) {
	if name == "" || len(name) > quorumlock.MaxNameLen || !utf8.ValidString(name) {
		return nil, &quorumlock.InvalidError{What: "name", Value: strconv.Quote(name[:min(len(name), 64)]),
			Rule: fmt.Sprintf("must be 1 to %d bytes of UTF-8", quorumlock.MaxNameLen)}
	}
	s := l.shardOf(name)
	h := &hold{shard: s, name: name, id: fmt.Sprintf("%s.%d %s", l.process, l.claims.Add(1), l.owner)}
	if wait {
		s.expect(h)
		defer s.forget(h)
	}
	for {
		if l.ctx.Err() != nil {
			h.abandon()
			return nil, quorumlock.ErrClosed
		}
		a, err := h.ask(ctx, wait)
		switch {
		case err != nil:
			h.abandon()
			return nil, err
		case a.token > 0:
			if h.begin(a) {
				return h, nil
			}
			continue // the answer took longer than the lease, or Shutdown has begun
		case !wait:
			return nil, a.refusal(name, nil)
		}
		expiry := time.NewTimer(a.left)
		select {
		case <-h.wake:
		case <-expiry.C: // the holder may have died
		case <-l.ctx.Done():
		case <-ctx.Done():
			h.abandon()
			return nil, a.refusal(name, ctx.Err())
		}
		expiry.Stop()
	}
}

// shardOf returns where a name is at home.
func (l *Locker) shardOf(name string) *shard {
	return slices.MaxFunc(l.shards, func(a, b *shard) int { return cmp.Compare(a.weight(name), b.weight(name)) })
}
