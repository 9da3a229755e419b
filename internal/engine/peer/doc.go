// Package peer carries messages between the replicas of one cluster over TCP.
//
// Every connection starts with a handshake, in which each side sends a hello with its identity: its cluster, replica
// ID, initial members and disk ID (a random ID of its data directory). A replica persists what it learns about its
// peers in a Store. From then on it rejects a peer that returns under a used replica ID with a different disk, or with
// an older copy of the same disk. Such a peer has forgotten its votes and the entries that it acknowledged, and could
// help to commit two different entries at one index.
//
// A replica of another cluster is rejected before any of these checks: see cluster.go.
//
// With Config.Auth, a TLS handshake comes first: see tls_handshake.go. In it each side proves that it knows a shared
// secret (secret.go), or presents a certificate, which must match the replica ID in its hello (tls.go).
//
// Messages are framed, bounded in size and protected by a CRC. They may be lost when a connection fails, but are never
// altered. No input on the port can crash the process or make it allocate much more than was actually sent.
package peer
