// Package client implements the client side of a link, the connection over which a process uses a replicated log that
// runs elsewhere. A Client links a process without a replica to the cluster. A SlotClient links any process to the
// owner of one slot (partition) of the in-memory fast tier.
//
// Both are built on Conn, which is the Backend of a session manager. It connects and reconnects (conn.go,
// handshake.go), fails over from faulty replicas before the client's lease expires (failover.go), and sends reads to
// the server (queries.go). A Client also skips replicas of other clusters (cluster_binding.go). See
// docs/design/clients.md for the safety argument.
package client
