// Package local maintains the lock state machines that run in this process. Each replica has a copy of the state that
// Raft replicates. The same code also runs the fast tier, whose locks are kept in memory and are not replicated. That
// tier is divided into slots (shards), and a replica has a state machine for each slot that it owns.
//
// It dispatches the effects (state machine outputs) of applied entries in log order, bootstraps a new cluster, expires
// leases and timers while it is the leader (expiry.go), and serves reads and watches. State implements session.Backend
// for the process's session manager. Package server registers an Observer to relay changes to other processes.
package local
