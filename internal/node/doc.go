// Package node assembles a node, which is either a replica or a client, routes each acquire to the strict or the fast
// tier, and orders the steps of a shutdown. Package quorumlock wraps it and documents its methods. Strict locks are
// replicated through Raft. The names of fast locks are partitioned into slots, each of which one replica owns and
// serves from memory.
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
package node
