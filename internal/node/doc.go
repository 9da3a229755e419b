// Package node assembles a node, routes each acquire to the strict or the fast tier, and orders the steps of a shutdown.
// A node has one of three roles: replica, client or instance. Package quorumlock wraps it and documents its methods.
// Strict locks are replicated through Raft. The names of fast locks are partitioned into slots, each of which one
// replica owns and serves from memory.
//
// A replica (replica.go) is assembled from:
//
//   - the Raft engine (raft.Host), which replicates the log;
//   - local.Replica, the replicated state, with the session.Manager for this process's own locks;
//   - server.Replica, which serves the Go clients described below;
//   - lockservice.Replica, which backs the lock service, an API for programs in other languages;
//   - tenant.Registry, which tracks the quota usage of those Go clients and programs;
//   - members.Roster and members.Monitor, which manage membership and report health;
//   - fast.ReplicaTier, which serves the slots that this replica owns, and acquires this process's fast locks in any slot.
//
// A client (client.go) is assembled from:
//
//   - client.Client, the connection to a replica, with the session.Manager for this process's locks;
//   - fast.Tier, which connects to the owner of each slot in which this process uses locks.
//
// An instance (instance.go) is a node with Options.Discover. It is assembled from:
//
//   - a client as above, which takes all of this process's locks;
//   - discovery.Instance, which finds the other instances, bootstraps or joins a cluster, and starts and stops the
//     hosted replica;
//   - at times a hosted replica (hosted.go), which is a node of its own and takes no locks for the program;
//   - formerHolds, which tells a new cluster about the locks that this process held in earlier clusters.
package node
