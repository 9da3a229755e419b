// Package redistier implements locks on Redis. After a Redis failover, two callers may hold the same lock.
//
// It is for teams that already run Redis, and for work that can occasionally be done twice, such as rebuilding a cache
// entry. Where two holders at once would be worse than none, use quorumlock itself, which has the same methods and
// never has two holders.
//
//	redis, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{"redis-1:6379"}})
//	locks, err := redistier.New(map[string]rueidis.Client{"redis-1": redis}, redistier.Options{})
//	defer locks.Shutdown(context.Background())
//
//	err = locks.Do(ctx, "cache/products", func(ctx context.Context, _ fencing.Token) error {
//		return rebuild(ctx) // ctx ends if the lock is lost
//	})
//
// The interface Locks lets the same code use either this package or quorumlock: *Locker implements it, and FromNode
// adapts a quorumlock.Node. Both return errors that match quorumlock.ErrHeld, ErrLost, ErrNotHeld, ErrClosed and
// ErrInvalid. The error matches ErrNoQuorum if Redis does not respond or fails the command.
//
// # Guarantees
//
//   - One holder at a time, as long as Redis keeps its data.
//   - A holder detects the expiry of its lease by its own clock, without a message, before the lock expires in Redis.
//     Its clock may run up to one eighth slower than the clock of Redis.
//   - Waiters are served in arrival order, across all processes. A release passes the lock directly to the next waiter
//     and notifies it. A waiter whose connection breaks may lose its place.
//   - If a process dies, its locks are free within the TTL.
//
// # Limitations
//
// A primary acknowledges a lock before its replicas have it. If it then dies, or is partitioned from the replica that
// is promoted, the new primary grants the lock again while the first holder still has it. The same happens when Redis
// restarts without its data, or evicts the key: set maxmemory-policy noeviction. The first holder then learns that it
// has lost the lock only at its next renewal, within a quarter of the TTL.
//
// A fencing token is the time of the grant, in microseconds, by the clock of the Redis machine. So a name's tokens
// increase, even across a failover, unless a clock is set back or the new primary's clock is behind.
//
// Take care when you move a lock from Redis to a quorumlock cluster. A cluster's tokens start at the time of its
// bootstrap. If Redis granted the lock after that bootstrap, its token is higher than the cluster's. A database that
// has seen that token then rejects the cluster's tokens as stale, until you call quorumlock.Admin.RaiseTokens.
//
// # Permissions
//
// With the default Prefix, the Redis user needs the keys ~quorumlock:*, the channels &quorumlock:*, the commands for
// scripts, Pub/Sub, strings, sorted sets and expiry, and TIME. In Redis 7 a new user has no channels. While Redis
// denies SUBSCRIBE, Acquire and Do fail with its reply and ErrNoQuorum, and TryAcquire works. If it denies PUBLISH, the
// next waiter learns of a release up to one TTL late.
//
// # Shards
//
// Each lock name is assigned to one shard by rendezvous hashing of the lock name and the shard's name. A shard is a
// single primary, with or without replicas and Sentinel. If a shard does not respond, only its names are unavailable.
//
// New rejects a Redis Cluster, unless Options.Prefix has a hash tag such as "{quorumlock}:", which puts all locks on
// one of its nodes. Even then, a waiter that is subscribed at another node loses its place at a release, and retries
// only when the previous lease would have expired.
//
// All processes must use the same shards. Adding or removing one of n shards moves one name in n. While processes
// disagree, and for as long as locks acquired before the change are held, a name that moves can have two holders: one
// on its old shard and one on its new shard. If that matters, stop all processes first. The address behind a shard's
// name may change at any time.
package redistier
