// Package certmagiclock lets all replicas of an application manage the same certificates with
// github.com/caddyserver/certmagic, and obtain each of them once.
//
//	certmagic.Default.Storage = certmagiclock.NewStorage(node, shared) // set first: certificate renewals use Default
//	config := certmagic.NewDefault()
//	err := config.ManageAsync(ctx, []string{"app.example.com"})
//
// The certificates stay in a certmagic.Storage that all replicas share, such as a database, a bucket or a network file
// system. This package replaces only the locks, so that storage needs no working locks of its own.
//
// A replica that finds no certificate waits for the lock, and then finds the certificate that another replica has
// obtained. Certificate renewals work the same way.
//
// # Failure handling
//
//   - ctx ends while waiting for the lock: certmagic gets an error that matches ctx's error, and the replica leaves the
//     queue.
//   - The process dies: another replica gets the lock within the session's TTL, and obtains the certificate.
//   - The lock is lost because this replica was partitioned: certmagic cannot be notified, and finishes its operation.
//     Another replica may obtain the same certificate meanwhile. Both are valid, and the one that is stored last
//     remains. The extra order counts against the certificate authority's rate limit.
//
// # Keys and certificates match
//
// certmagic stores a private key and its certificate as two files, and likewise an ACME account and its key. After a
// lock is lost, the writes of two replicas may interleave. So after a replica has written the second file of a pair, it
// reads the first file back. If another replica has replaced that file, it writes the pair again. Once the replicas
// have finished, the files match. This needs no quorum, only a storage whose Load returns the latest Store, as
// certmagic requires.
//
// # Limitations
//
// A certmagic.Storage cannot write two files atomically. A reader that loads them between the writes gets an error, as
// during any certificate renewal. If a replica dies or loses access to the storage between the writes, the files may
// stay mismatched: delete the site's directory, and certmagic obtains a new certificate. An account may also stay
// mismatched if two goroutines of one process register it through the same [Storage] of this package, one of them after
// it has lost the lock. To write a pair again, that wrapper keeps a copy of the pair's first file in memory. It keeps
// only the latest account file, and so may pair that file with the other goroutine's key.
package certmagiclock
