// Package local maintains the lock state machines that run in this process. Each replica has a copy of the state that
// Raft replicates. The same code also runs the unreplicated, in-memory state of each slot (a partition of the locks of
// the fast tier) that the replica owns.
//
// It dispatches the effects (state machine outputs) of applied entries in log order, bootstraps a new cluster, expires
// leases and timers while it is the leader (expiry.go), and serves reads and watches. State implements session.Backend
// for the process's session manager. Package server registers an Observer to relay changes to other processes.
package local
