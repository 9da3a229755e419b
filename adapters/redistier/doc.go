// Package redistier keeps locks in Redis: after a failover, two callers may hold the same lock.
//
// It is for teams that have Redis already, and for work that may rarely be done twice, such as
// rebuilding a cache entry. Where two holders at once would be worse than none, use quorumlock itself:
// the same verbs, and never two holders.
//
//	redis, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{"redis-1:6379"}})
//	locks, err := redistier.New(map[string]rueidis.Client{"redis-1": redis}, redistier.Options{})
//	defer locks.Shutdown(context.Background())
//
//	err = locks.Do(ctx, "cache/products", func(ctx context.Context, _ fencing.Token) error {
//		return rebuild(ctx) // ctx ends if the lock is lost
//	})
//
// Code that takes a Locks runs on both: a *Locker is one, and FromNode makes one of a quorumlock.Node.
// The same errors match with errors.Is: quorumlock.ErrHeld, ErrLost, ErrNotHeld, ErrClosed and
// ErrInvalid, and ErrNoQuorum if Redis does not answer or cannot do it.
//
// # What is promised
//
//   - One holder at a time, as long as Redis keeps its data.
//   - A holder learns of a loss by its own clock, without a message, before Redis gives the lock to
//     anyone else. Its clock may run slower than that of Redis by up to one eighth.
//   - Waiters are served in the order in which they came, across all processes. The lock goes from the
//     one who releases it straight to the next waiter, who is notified. A waiter whose connection
//     breaks may lose its place.
//   - If a process dies, its locks are free within the TTL.
//
// # What is not
//
// A primary acknowledges a lock before its replicas have it. If it dies then, or is cut off from the
// replica that is promoted, the new primary grants the lock again while the first holder still has it.
// The same happens when Redis restarts without its data, or evicts it: set maxmemory-policy noeviction.
// The first holder learns of it at its next renewal, within a quarter of the TTL.
//
// A token is the time of the grant, in microseconds, by the clock of the Redis machine. So tokens of a name grow, after a
// failover too, unless a clock is set back or the new primary's is behind. If a store has seen tokens of Redis, it
// refuses those of a quorumlock cluster that was bootstrapped before.
//
// # Permissions
//
// With the default Prefix, the user needs the keys ~quorumlock:*, the channels &quorumlock:*, and the commands
// of scripts, Pub/Sub, strings, sorted sets and expiry, and TIME. A new user of Redis 7 has no channels. While
// Redis refuses SUBSCRIBE, Acquire and Do fail with its answer and ErrNoQuorum, and TryAcquire works. If
// it refuses PUBLISH, the next waiter learns of a release up to a TTL late.
//
// # Shards
//
// Each name has its home on one of the primaries, by a hash of the name and the shard's name
// (rendezvous hashing). Each is a single primary, with or without replicas and Sentinel. If one
// does not answer, only its names cannot be locked.
//
// New refuses a Redis Cluster, unless Options.Prefix has a hash tag such as "{quorumlock}:", which puts all
// locks on one of its nodes. Even then, a waiter that is subscribed at another node loses its place at a
// release, and asks again only when the former lease would have ended.
//
// All processes must have the same shards. When you add or remove one of n, one name in n moves, and
// the others stay. While processes disagree, and for as long as locks that were taken before are held,
// a name that moves can have two holders: one on its old shard, and one on its new. If that matters,
// stop all processes first. The address behind a shard's name may change at any time.
package redistier
