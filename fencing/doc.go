// Package fencing lets a store reject writes from a holder that lost its lock without noticing.
//
// A lock alone does not protect a store. A process may be frozen for a minute between its last check of the lock and
// its write. By then its lease has expired, another holder has acquired the lock and written, and the late write
// destroys that work. No clock or lease can stop a process that is not running, but the store can:
//
//   - every grant of a lock carries a [Token], which only increases for that lock name;
//   - the holder sends the token with every write;
//   - the store remembers the highest token it has admitted for each resource, and rejects older ones with [ErrStale].
//
// [Guard] is the interface for this check. The check and the write must be atomic. Otherwise a newer token can be
// admitted between the check of an older token and its write. The options, in order of preference:
//
//   - the store is a SQL database: package fencing/sqlfence admits the token
//     inside the transaction that writes;
//   - the store is in this process: [MemGuard.Do];
//   - the store is your own HTTP service: package fencing/httpfence carries the token there, and the service then uses
//     one of the two options above;
//   - the store belongs to a third party, such as a payment provider, and cannot check a token: send an
//     [IdempotencyKey], so that the provider does the work once, however many holders request it.
//
// A token orders holders but does not authenticate them. A client that presents a huge forged token locks out every
// real holder after it, so put the guard behind the store's authentication.
//
// The package imports only the standard library, so a service that checks
// tokens need not link the lock cluster.
package fencing
