// Package fast implements the fast tier, which grants locks from the memory of one replica instead of through Raft.
//
// Fast lock names are hashed into slots. The owner of a slot is the replica that holds the slot's lock in the strict
// (Raft-replicated) tier. It runs a lock table and a server on top of an in-memory log (owned_slot.go), and every
// process that uses the slot is a client of that server.
//
// Every process accesses the fast tier through a Tier, which manages its slot clients. A replica has a ReplicaTier,
// which extends Tier: it also acquires and serves slots, and hands them over to other replicas (handover.go). The
// safety argument is in docs/design/fast-tier.md.
package fast
