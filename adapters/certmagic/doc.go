// Package certmagiclock lets all replicas of an application manage the same certificates with
// github.com/caddyserver/certmagic, and obtain each of them once.
//
//	certmagic.Default.Storage = certmagiclock.NewStorage(node, shared) // first: renewals take it from there
//	config := certmagic.NewDefault()
//	err := config.ManageAsync(ctx, []string{"app.example.com"})
//
// The certificates stay where they were: in a certmagic.Storage that all replicas share, such as a database, a
// bucket or a network file system. Only its locks are replaced. A storage needs none of its own for that.
//
// A replica that finds no certificate waits for the lock, and then finds the one that another has obtained. The
// same goes for renewals.
//
// # What happens when
//
//   - ctx ends in the wait queue: certmagic gets an error that matches ctx's, and nothing is left behind.
//   - The process dies: another replica gets the lock within the session's TTL, and obtains the certificate.
//   - The lock is lost, because this replica was cut off: certmagic has no way to be told, and finishes what it
//     does. Another replica may obtain the same certificate meanwhile. Both are valid, and the one that is stored
//     last remains. It costs one more of the orders that the certificate authority allows.
//
// # Keys and certificates match
//
// certmagic stores a private key and its certificate as two files, and likewise an ACME account and its key. After
// a loss, the writes of two replicas may interleave. So each replica reads its first file back after the second,
// and writes both again if it was replaced. Once both replicas have finished, the files match. That needs no quorum,
// only a storage whose Load returns the latest Store, as certmagic requires.
//
// # What is not promised
//
// A certmagic.Storage cannot write two files at once. Whoever loads them between the writes gets an error, as during
// any renewal. If a replica dies or loses the storage between them, they may stay mismatched: delete the site's
// directory, and certmagic obtains a new certificate. An account may also stay mismatched if the former holder and
// the next one register it through the same Storage value.
package certmagiclock
