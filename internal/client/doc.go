// Package client implements the client side of a link: the connection over which a process sends its lock commands to
// a server, and receives their results. A Client links a process without a replica to a replica, which commits the
// commands through Raft. A SlotClient links any process to the owner of one slot (partition) of the fast tier, which
// applies the commands in memory, without replication.
//
// Both are built on Conn, through which a session.Manager, which tracks a process's sessions and locks, submits its
// commands. Conn connects and reconnects (conn.go, handshake.go), fails over from faulty replicas before the client's
// lease expires (failover.go), and sends reads to the server (queries.go). A Client also skips replicas of other
// clusters (cluster_binding.go). See docs/design/clients.md for the safety argument.
package client
