// Package client owns the link of a process without a replica, or of a process to the owner of a slot of the
// fast tier.
//
// An Uplink connects, and reconnects after a failure (reconnect.go), gets past ill replicas in time
// (failover.go), stays with its own cluster (home.go), and sends reads to the replica. It is the Backend of
// the process's holder. The argument is in docs/design/clients.md.
package client
